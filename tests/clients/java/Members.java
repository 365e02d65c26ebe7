// Members of consumer and share groups. members.py describes the commands and the events.
//
//   java Members CLIENT.properties

import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Properties;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

public final class Members extends Thread implements ConsumerRebalanceListener {
    private static final Duration POLL = Duration.ofMillis(100);

    private final String[] words;
    private final Properties settings;
    private volatile boolean isClosing;

    private Members(String[] words, Properties settings) {
        this.words = words;
        this.settings = settings;
    }

    public static void main(String[] args) throws Exception {
        setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        var members = new HashMap<String, Members>();
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
            String[] words = lines.nextLine().split(" ");
            if (words[0].equals("close")) {
                members.remove(words[1]).isClosing = true;
            } else {
                members.put(words[1], new Members(words, Logins.load(args[0])));
                members.get(words[1]).start();
            }
        }
        Runtime.getRuntime().halt(0);
    }

    @Override
    public void run() {
        settings.put("client.id", words[1]);
        settings.put("group.id", words[2]);
        settings.put("fetch.max.wait.ms", "100");
        if (words[0].equals("share")) {
            share(words[3]);
        } else {
            consume(words[0], words[3], words[4], words[5]);
        }
        report("closed");
    }

    private void consume(String protocol, String topic, String assignor, String instance) {
        settings.put("group.protocol", protocol);
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", "false");
        if (protocol.equals("classic")) {
            var strategy = assignor.equals("range") ? RangeAssignor.class : CooperativeStickyAssignor.class;
            settings.put("partition.assignment.strategy", strategy.getName());
            settings.put("heartbeat.interval.ms", "200");
        } else {
            settings.put("group.remote.assignor", assignor);
        }
        if (!instance.equals("-")) settings.put("group.instance.id", instance);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            if (topic.startsWith("^")) {
                consumer.subscribe(new SubscriptionPattern(topic), this);
            } else {
                consumer.subscribe(List.of(topic), this);
            }
            while (!isClosing) {
                var records = consumer.poll(POLL);
                records.forEach(record -> report("delivered " + record.value() + " 1"));
                try {
                    if (!records.isEmpty()) consumer.commitSync(records.nextOffsets());
                } catch (KafkaException error) {
                    report("error " + error);
                }
            }
        }
    }

    private void share(String topic) {
        settings.put("share.acknowledgement.mode", "explicit");
        var renewed = new HashSet<String>();
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (!isClosing) {
                // One commit per partition. If a commit goes to several brokers and the last response has no renewal,
                // the client of Kafka 4.4.0 misses the renewals in the others, and never returns a record again.
                var records = consumer.poll(POLL);
                records.partitions().forEach(partition -> acknowledge(consumer, records.records(partition), renewed));
            }
        }
    }

    private void acknowledge(
            KafkaShareConsumer<String, String> consumer, List<ConsumerRecord<String, String>> records, HashSet<String> renewed) {
        var accepted = new HashMap<String, Integer>();
        for (var record : records) {
            int count = record.deliveryCount().orElseThrow();
            String delivery = record.value() + " " + count;
            // A later poll returns a renewed record again.
            if (!renewed.contains(delivery)) report("delivered " + delivery);
            var type = switch (record.value().split("-")[0]) {
                case "reject" -> AcknowledgeType.REJECT;
                case "release" -> AcknowledgeType.RELEASE;
                case "retry" -> count == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
                case "renew" -> renewed.add(delivery) ? AcknowledgeType.RENEW : AcknowledgeType.ACCEPT;
                default -> AcknowledgeType.ACCEPT;
            };
            consumer.acknowledge(record, type);
            if (type == AcknowledgeType.ACCEPT) accepted.put(record.value(), record.partition());
        }
        consumer.commitSync().forEach((partition, error) -> {
            error.ifPresent(cause -> report("error " + cause));
            accepted.forEach((value, index) -> {
                if (error.isEmpty() && index == partition.partition()) report("accepted " + value);
            });
        });
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        report("assigned", partitions);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        report("revoked", partitions);
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        report("lost", partitions);
    }

    private void report(String event, Collection<TopicPartition> partitions) {
        partitions.forEach(partition -> report(event + " " + partition.topic() + " " + partition.partition()));
    }

    private void report(String event) {
        System.out.print("event " + words[1] + " " + event + "\n");
    }
}
