// A Kafka Streams application with exactly_once_v2, for exactly_once.py. It emits a running count for each key.

import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.KeyValueStore;

final class Counter {
    /** Returns when the application has failed. The system properties are input, output, directory, protocol and session. */
    static void run(ClientTest t) throws Exception {
        t.admin.close();
        String output = System.getProperty("output");
        String protocol = System.getProperty("protocol");
        // The changelog is compacted all the time, so restores read cleaned transactions.
        var store = Materialized.<String, Long, KeyValueStore<Bytes, byte[]>>as("counts").withCachingDisabled()
                .withLoggingEnabled(Map.of("max.compaction.lag.ms", "2000"));
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream(System.getProperty("input")).repartition().groupByKey().count(store)
                .toStream().mapValues(count -> count.toString()).to(output);
        Properties settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", t.bootstrap, "application.id", output,
                "processing.guarantee", "exactly_once_v2", "state.dir", System.getProperty("directory"),
                "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class,
                "group.protocol", protocol, "retry.backoff.max.ms", 200));
        // In a streams group, these are settings of the group.
        if (protocol.equals("classic")) {
            settings.putAll(Map.of("session.timeout.ms", Integer.getInteger("session"), "heartbeat.interval.ms", 200));
        }
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.start();
        while (streams.state().isRunningOrRebalancing()) Thread.sleep(100);
    }
}
