// A Kafka Streams application loses its local state, and restores it from a compacted changelog.

import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.QueryableStoreTypes;

final class Restore {
    private static final String STORE = "sums";
    private static final String DELETE = "delete";
    private static final Map<String, String> CHANGELOG =
            Map.of("max.compaction.lag.ms", "60000", "delete.retention.ms", "0", "min.cleanable.dirty.ratio", "0");

    /** The system properties are directory and against. */
    static void run(ClientTest t) throws Exception {
        String input = t.topic(1);
        String application = t.unique("app");
        Map<String, String> expected = new HashMap<>();
        var producer = t.producer();
        // The last ten records delete keys, so the changelog loses its end.
        for (int n = 0; n < 1010; n++) {
            var record = new ProducerRecord<>(input, 0, ClientTest.STAMP, "k" + n % 50, n < 1000 ? "" + n : DELETE);
            producer.send(record);
            expected.merge(record.key(), record.value(), Restore::add);
        }
        try (KafkaStreams streams = start(t, application, input, "first")) {
            ClientTest.eventually("the input is processed", () -> state(streams).equals(expected));
        }
        String changelog = application + "-" + STORE + "-changelog";
        var reader = t.reader(changelog, 1, "fetch.max.wait.ms", 50);
        ClientTest.eventually("the changelog is compacted", () -> {
            if (System.getProperty("against").equals("kafka")) {
                // Kafka rolls a segment, and removes tombstones, only after an append.
                long timestamp = ClientTest.STAMP + expected.size() * 61_000L;
                producer.send(new ProducerRecord<>(changelog, 0, timestamp, "late" + timestamp, "1")).get();
                expected.put("late" + timestamp, "1");
            }
            return Compacted.readToEnd(reader).size() == expected.size();
        });

        KafkaStreams restored = start(t, application, input, "second");
        ClientTest.same("the restored state", expected, state(restored));
        for (String key : new String[] {"k0", "k49"}) {
            ClientTest.send(producer, input, key, "7");
            expected.merge(key, "7", Restore::add);
        }
        ClientTest.eventually("the sums continue", () -> state(restored).equals(expected));
    }

    private static String add(String sum, String value) {
        return value.equals(DELETE) ? null : String.valueOf(Long.parseLong(sum) + Long.parseLong(value));
    }

    private static KafkaStreams start(ClientTest t, String application, String input, String directory) throws Exception {
        StreamsBuilder builder = new StreamsBuilder();
        var store = Materialized.<String, String, KeyValueStore<Bytes, byte[]>>as(STORE);
        builder.<String, String>stream(input).groupByKey()
                .reduce(Restore::add, store.withCachingDisabled().withLoggingEnabled(CHANGELOG));
        Properties settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", t.bootstrap, "application.id", application,
                "state.dir", System.getProperty("directory") + "/" + directory, "fetch.max.wait.ms", 50,
                "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class));
        // Streams does not leave its group. A static member replaces its predecessor without waiting for a timeout.
        settings.put("group.instance.id", "only");
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.start();
        ClientTest.eventually("the application runs", () -> streams.state() == KafkaStreams.State.RUNNING);
        return streams;
    }

    private static Map<String, String> state(KafkaStreams streams) {
        Map<String, String> state = new HashMap<>();
        var query = StoreQueryParameters.fromNameAndType(STORE, QueryableStoreTypes.<String, String>keyValueStore());
        try (var all = streams.store(query).all()) {
            all.forEachRemaining(entry -> state.put(entry.key, entry.value));
        }
        return state;
    }
}
