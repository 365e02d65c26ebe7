// The loads of `--transactions`: `java Loads.java BOOTSTRAP TOPIC`.
//
// Each line of standard input is `rate PRODUCERS MILLISECONDS` or `latency PARTITIONS MILLISECONDS`, and gets a line of
// JSON. The JVM and the producers stay for the next line, so they are warm. Any failure ends the process.

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class Loads {
    private static final String VALUE = "x".repeat(100);
    private static final ExecutorService THREADS = Executors.newCachedThreadPool();
    private static final List<KafkaProducer<String, String>> PRODUCERS = new ArrayList<>();
    private static String bootstrap;
    private static String topic;

    public static void main(String[] args) {
        bootstrap = args[0];
        topic = args[1];
        try {
            for (Scanner input = new Scanner(System.in); input.hasNext(); ) {
                boolean isRate = input.next().equals("rate");
                int count = input.nextInt();
                long durationNs = input.nextLong() * 1_000_000;
                System.out.println(isRate ? rate(count, durationNs) : latency(count, durationNs));
            }
        } catch (Throwable e) {
            e.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    private static List<KafkaProducer<String, String>> producers(int count) throws Exception {
        List<Callable<Object>> inits = new ArrayList<>();
        while (PRODUCERS.size() < count) {
            Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", topic + PRODUCERS.size());
            var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
            PRODUCERS.add(producer);
            inits.add(Executors.callable(() -> producer.initTransactions()));
        }
        for (var init : THREADS.invokeAll(inits)) init.get();
        return PRODUCERS.subList(0, count);
    }

    /** Each producer commits one record after the other. It rotates over the partitions, so no placement is favored. */
    private static String rate(int count, long durationNs) throws Exception {
        int partitions = producers(count).get(0).partitionsFor(topic).size();
        List<Callable<Integer>> loops = new ArrayList<>();
        long beganNs = System.nanoTime();
        for (var producer : producers(count)) {
            int first = loops.size();
            loops.add(() -> {
                int commits = 0;
                for (; System.nanoTime() - beganNs < durationNs; commits++) {
                    producer.beginTransaction();
                    producer.send(new ProducerRecord<>(topic, (first + commits) % partitions, null, VALUE));
                    // Without this, the client can send EndTxn before the record: see docs/operating/transactions.md.
                    producer.flush();
                    producer.commitTransaction();
                }
                return commits;
            });
        }
        long commits = 0;
        for (var loop : THREADS.invokeAll(loops)) commits += loop.get();
        return "{\"per_s\": " + commits * 1e9 / (System.nanoTime() - beganNs) + "}";
    }

    /** One transaction at a time, with a record in each partition. The first one is not measured. */
    private static String latency(int width, long durationNs) throws Exception {
        var producer = producers(1).get(0);
        var partitions = IntStream.range(0, width).mapToObj(n -> new TopicPartition(topic, n)).toList();
        List<Long> committed = new ArrayList<>();
        List<Long> visible = new ArrayList<>();
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(partitions);
            partitions.forEach(consumer::position);
            for (long endNs = System.nanoTime() + durationNs; System.nanoTime() < endNs || visible.size() < 2; ) {
                String key = String.valueOf(System.nanoTime());
                var arrival = THREADS.submit(() -> receive(consumer, key, width));
                producer.beginTransaction();
                for (int n = 0; n < width; n++) producer.send(new ProducerRecord<>(topic, n, key, VALUE));
                producer.flush();
                long beganNs = System.nanoTime();
                producer.commitTransaction();
                committed.add(System.nanoTime() - beganNs);
                visible.add(arrival.get() - beganNs);
            }
        }
        return "{\"samples\": %s, \"commit_p50_ms\": %s, \"visible_p50_ms\": %s, \"visible_p99_ms\": %s}".formatted(
                visible.size() - 1, quantileMs(committed, 0.5), quantileMs(visible, 0.5), quantileMs(visible, 0.99));
    }

    /** Returns the time at which the last record with this key has arrived. */
    private static long receive(KafkaConsumer<String, String> consumer, String key, int count) {
        for (long endNs = System.nanoTime() + 60_000_000_000L; System.nanoTime() < endNs; ) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                if (key.equals(record.key()) && --count == 0) return System.nanoTime();
            }
        }
        throw new IllegalStateException(count + " committed records have not arrived");
    }

    private static double quantileMs(List<Long> samples, double quantile) {
        var sorted = samples.stream().skip(1).sorted().toList();
        return sorted.get((int) (quantile * sorted.size())) / 1e6;
    }
}
