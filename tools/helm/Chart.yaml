apiVersion: v2
name: ringlog
description: A durable message broker that speaks the Apache Kafka protocol
version: 0.6.0
appVersion: 0.6.0
