# Three brokers on one host, for trying out a cluster:
#
#   docker compose -f tools/compose/compose.yaml up --build --detach
#   ringlog cluster status --bootstrap localhost:19091,localhost:19092,localhost:19093
#
# A rolling restart or upgrade. Each step returns once that broker has caught up:
#
#   for n in 1 2 3; do
#     docker compose -f tools/compose/compose.yaml up --build --force-recreate --wait ringlog-$n || break
#   done
#
# Each broker has two client listeners. Clients on the host use the published port 1909N, whose listener is named
# PLAINTEXT. Clients in other containers use ringlog-N:9092, the listener INSIDE.
#
# No port is encrypted or authenticated, so only localhost can reach them, and the peer port 7000 is not published.
# docs/operating/security.md shows how to secure them. For three hosts, run one of these services on each and use the hosts' addresses.
name: ringlog

x-broker: &broker
  build:
    context: ../..
    dockerfile: tools/compose/Dockerfile
  image: ringlog
  restart: unless-stopped
  # SIGTERM starts a graceful shutdown.
  stop_grace_period: 2m
  # Optional: Docker's default seccomp profile blocks io_uring. This one adds only its three system calls.
  security_opt:
    - seccomp=./seccomp.json
    - no-new-privileges
  cap_drop:
    - ALL
  read_only: true
  ulimits:
    # io_uring rings count as locked memory.
    memlock: -1
    nofile: 1048576
  healthcheck:
    # Healthy once the broker has caught up after its start.
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:9640/health/synced"]
    interval: 5s
    timeout: 5s
    # Failures in this period do not count: `up --wait` goes on waiting.
    start_period: 1h

services:
  ringlog-1:
    <<: *broker
    command:
      - start
      - --data-dir=/var/lib/ringlog
      - --node-id=1
      - --shards=1
      - --listen=0.0.0.0:19091
      - --advertise=localhost:19091
      - --listen=INSIDE://0.0.0.0:9092
      - --advertise=INSIDE://ringlog-1:9092
      - --set=listener.security.protocol.map=INSIDE:PLAINTEXT
      - --http=0.0.0.0:9640
      - --peer-listen=0.0.0.0:7000
      - --voters=1@ringlog-1:7000,2@ringlog-2:7000,3@ringlog-3:7000
    ports:
      - 127.0.0.1:19091:19091
      - 127.0.0.1:19641:9640
    volumes:
      - data-1:/var/lib/ringlog

  ringlog-2:
    <<: *broker
    command:
      - start
      - --data-dir=/var/lib/ringlog
      - --node-id=2
      - --shards=1
      - --listen=0.0.0.0:19092
      - --advertise=localhost:19092
      - --listen=INSIDE://0.0.0.0:9092
      - --advertise=INSIDE://ringlog-2:9092
      - --set=listener.security.protocol.map=INSIDE:PLAINTEXT
      - --http=0.0.0.0:9640
      - --peer-listen=0.0.0.0:7000
      - --voters=1@ringlog-1:7000,2@ringlog-2:7000,3@ringlog-3:7000
    ports:
      - 127.0.0.1:19092:19092
      - 127.0.0.1:19642:9640
    volumes:
      - data-2:/var/lib/ringlog

  ringlog-3:
    <<: *broker
    command:
      - start
      - --data-dir=/var/lib/ringlog
      - --node-id=3
      - --shards=1
      - --listen=0.0.0.0:19093
      - --advertise=localhost:19093
      - --listen=INSIDE://0.0.0.0:9092
      - --advertise=INSIDE://ringlog-3:9092
      - --set=listener.security.protocol.map=INSIDE:PLAINTEXT
      - --http=0.0.0.0:9640
      - --peer-listen=0.0.0.0:7000
      - --voters=1@ringlog-1:7000,2@ringlog-2:7000,3@ringlog-3:7000
    ports:
      - 127.0.0.1:19093:19093
      - 127.0.0.1:19643:9640
    volumes:
      - data-3:/var/lib/ringlog

volumes:
  data-1:
  data-2:
  data-3:
