// The Java client against a secured broker, configured only by properties files.
//
//   java Logins VALUE REAUTHENTICATING.properties TOPIC.properties...
//
// Produces VALUE to the topic that each file is named after, and consumes it in a group. The first file's listener ends
// sessions quickly, so its producer has to authenticate again.
// What worked is printed on stderr, because the client logs to stdout.

import java.io.FileReader;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class Logins {
    public static void main(String[] args) {
        try {
            var reauthentication = new FutureTask<Void>(() -> reauthenticate(args[1]));
            new Thread(reauthentication).start();
            for (String file : List.of(args).subList(2, args.length)) {
                roundTrip(file, args[0]);
            }
            if (load(args[1]).getProperty("sasl.jaas.config").contains("password=")) {
                wrongPassword(args[1]);
            }
            reauthentication.get();
        } catch (Throwable e) {
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0);
    }

    static String topic(String file) {
        return Path.of(file).getFileName().toString().replace(".properties", "");
    }

    static Properties load(String file) throws Exception {
        var properties = new Properties();
        try (var reader = new FileReader(file)) {
            properties.load(reader);
        }
        return properties;
    }

    static KafkaProducer<String, String> producer(Properties properties) {
        return new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer());
    }

    static void roundTrip(String file, String value) throws Exception {
        String topic = topic(file);
        Properties properties = load(file);
        try (var producer = producer(properties)) {
            producer.send(new ProducerRecord<>(topic, value)).get();
            refused(producer, "forbidden", TopicAuthorizationException.class);
        }
        properties.put("group.id", topic + "-" + value);
        properties.put("auto.offset.reset", "earliest");
        properties.put("fetch.max.wait.ms", "100");
        try (var consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            for (boolean found = false; !found; ) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    found |= value.equals(record.value());
                }
            }
        }
        System.err.println(topic);
    }

    static void wrongPassword(String file) throws Exception {
        Properties properties = load(file);
        properties.compute("sasl.jaas.config", (name, jaas) -> jaas.toString().replace("password=\"", "password=\"x"));
        try (var producer = producer(properties)) {
            refused(producer, topic(file), SaslAuthenticationException.class);
        }
    }

    static void refused(KafkaProducer<String, String> producer, String topic, Class<?> expected) throws Exception {
        try {
            producer.send(new ProducerRecord<>(topic, "refused")).get();
        } catch (ExecutionException e) {
            if (expected.isInstance(e.getCause())) {
                return;
            }
            throw e;
        }
        throw new AssertionError("no " + expected.getSimpleName() + " from " + topic);
    }

    /** KIP-368: the producer renews its session on the open connection, twice, while it keeps sending. */
    static Void reauthenticate(String file) throws Exception {
        try (var producer = producer(load(file))) {
            while (metric(producer, "successful-reauthentication-total") < 2) {
                producer.send(new ProducerRecord<>(topic(file), "renewed")).get();
                if (metric(producer, "failed-reauthentication-total") > 0) {
                    throw new AssertionError("a re-authentication failed");
                }
                Thread.sleep(50);
            }
        }
        System.err.println("reauthenticated");
        return null;
    }

    static double metric(KafkaProducer<String, String> producer, String name) {
        var found = producer.metrics().values().stream().filter(metric -> metric.metricName().name().equals(name));
        return (Double) found.findFirst().orElseThrow().metricValue();
    }
}
