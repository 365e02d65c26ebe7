// The load of `--tailing`: one producer at a fixed rate, and one consumer at the end of all partitions.
//
// Each line of standard input is `BOOTSTRAP TOPIC HAS_KEYS IS_LOCKSTEP RECORDS_PER_S WARMUP_MS MEASURED_MS`. The program
// prints `measuring` after the warm-up, and a line of JSON when the last record has arrived. One JVM serves all clusters,
// so it is equally warm for each. Any failure ends the process.

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.ByteBufferDeserializer;

public final class Tail {
    private static final int RECORD_BYTES = 1024;
    private static final Duration TIMEOUT = Duration.ofSeconds(120);

    private final KafkaProducer<byte[], byte[]> producer;
    private final KafkaConsumer<ByteBuffer, ByteBuffer> consumer;
    private final String topic;
    private boolean hasKeys;
    /** A record is sent only when the last one has arrived, so that a busy machine cannot batch them. */
    private boolean isLockstep;
    private long rate;

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exitOn(error));
        // Each cluster keeps its clients: new ones take code paths that a warm JVM has not compiled.
        Map<String, Tail> clients = new HashMap<>();
        for (Scanner input = new Scanner(System.in); input.hasNext(); ) {
            String bootstrap = input.next(), topic = input.next();
            Tail tail = clients.computeIfAbsent(bootstrap, it -> new Tail(it, topic));
            tail.hasKeys = input.nextBoolean();
            tail.isLockstep = input.nextBoolean();
            tail.rate = input.nextLong();
            tail.run(input.nextLong());
            tail.measure(input.nextLong());
        }
    }

    private Tail(String bootstrap, String topic) {
        this.topic = topic;
        producer = new KafkaProducer<>(Map.of("bootstrap.servers", bootstrap, "acks", "all", "linger.ms", 1),
                new ByteArraySerializer(), new ByteArraySerializer());
        consumer = new KafkaConsumer<>(Map.of("bootstrap.servers", bootstrap),
                new ByteBufferDeserializer(), new ByteBufferDeserializer());
        consumer.assign(producer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList());
        consumer.assignment().forEach(consumer::position);
    }

    private void measure(long durationMs) throws InterruptedException {
        double produces = requests(producer.metrics());
        double fetches = requests(consumer.metrics());
        System.out.println("measuring");
        long beganNs = System.nanoTime();
        long[] latencies = run(durationMs);
        double seconds = (System.nanoTime() - beganNs) / 1e9;
        Arrays.sort(latencies);
        System.out.println("""
                {"records": %s, "records_per_s": %s, "produces_per_s": %s, "fetches_per_s": %s, \
                "p50_us": %s, "p99_us": %s, "p999_us": %s}""".formatted(
                latencies.length, latencies.length / seconds,
                (requests(producer.metrics()) - produces) / seconds, (requests(consumer.metrics()) - fetches) / seconds,
                quantileUs(latencies, 0.5), quantileUs(latencies, 0.99), quantileUs(latencies, 0.999)));
    }

    /** Returns the nanoseconds from each record's scheduled send time until its arrival, so stalls are not omitted. */
    private long[] run(long durationMs) throws InterruptedException {
        long[] latencies = new long[Math.toIntExact(Math.max(1, rate * durationMs / 1000))];
        Semaphore arrived = new Semaphore(1);
        Thread sender = new Thread(() -> send(latencies.length, arrived));
        sender.start();
        for (int received = 0; received < latencies.length; ) {
            var records = consumer.poll(TIMEOUT);
            long nowNs = System.nanoTime();
            if (records.isEmpty()) throw new IllegalStateException((latencies.length - received) + " records have not arrived");
            for (var record : records) latencies[received++] = nowNs - record.value().getLong();
            arrived.release(records.count());
        }
        sender.join();
        return latencies;
    }

    private void send(int count, Semaphore arrived) {
        Random random = new Random(1);
        byte[] value = new byte[RECORD_BYTES];
        random.nextBytes(value);
        long beganNs = System.nanoTime();
        for (long n = 0; n < count; n++) {
            long dueNs = beganNs + n * 1_000_000_000 / rate;
            if (isLockstep) {
                arrived.acquireUninterruptibly();
                dueNs = Math.max(dueNs, System.nanoTime());
            }
            for (long waitNs; (waitNs = dueNs - System.nanoTime()) > 0; ) LockSupport.parkNanos(waitNs);
            // The producer copies the value before `send` returns.
            ByteBuffer.wrap(value).putLong(dueNs);
            byte[] key = hasKeys ? ByteBuffer.allocate(8).putLong(random.nextLong()).array() : null;
            producer.send(new ProducerRecord<>(topic, key, value), (metadata, error) -> exitOn(error));
        }
    }

    /** The requests that a client has sent to all brokers. */
    private static double requests(Map<MetricName, ? extends Metric> metrics) {
        return metrics.values().stream()
                .filter(it -> it.metricName().name().equals("request-total") && !it.metricName().tags().containsKey("node-id"))
                .mapToDouble(it -> (double) it.metricValue()).sum();
    }

    private static long quantileUs(long[] sortedNs, double quantile) {
        return sortedNs[(int) (quantile * sortedNs.length)] / 1000;
    }

    private static void exitOn(Throwable error) {
        if (error == null) return;
        error.printStackTrace();
        System.exit(1);
    }
}
