// Times instances of a stateful application with group.protocol=streams, from start() until they run their active tasks.
// The arguments are the brokers, the input topic and a state directory. Each line of input names a round.

import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

public class Instances {
    /** A join waits for the first instance's next heartbeat. So a round averages joins that are spread over its interval. */
    private static final int APPLICATIONS = 5;
    private static final int HEARTBEAT_MS = 5000;
    private static final ConcurrentLinkedQueue<KafkaStreams> RUNNING = new ConcurrentLinkedQueue<>();

    public static void main(String[] args) {
        try (Scanner rounds = new Scanner(System.in)) {
            while (rounds.hasNextLine()) round(args, rounds.nextLine());
        } catch (Exception error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    private static void round(String[] args, String name) throws Exception {
        List<FutureTask<double[]>> results = new ArrayList<>();
        for (int n = 0; n < APPLICATIONS; n++) {
            String application = name + "-" + n;
            long pauseMs = (2 * n + 1) * HEARTBEAT_MS / (2 * APPLICATIONS);
            results.add(new FutureTask<>(() -> {
                double first = start(args, application, "first");
                Thread.sleep(pauseMs);
                return new double[] {first, start(args, application, "second")};
            }));
            new Thread(results.get(n)).start();
        }
        double first = 0, second = 0;
        for (FutureTask<double[]> result : results) {
            double[] seconds = result.get(3, TimeUnit.MINUTES);
            first += seconds[0] / APPLICATIONS;
            second += seconds[1] / APPLICATIONS;
        }
        RUNNING.forEach(instance -> new Thread(instance::close).start());
        for (KafkaStreams instance; (instance = RUNNING.poll()) != null; ) {
            instance.close();
            instance.cleanUp();
        }
        System.out.printf(Locale.ROOT, "{\"streams-first\": %f, \"streams-second\": %f}%n", first, second);
    }

    /** Returns the seconds until the new instance runs tasks. */
    private static double start(String[] args, String application, String instance) throws InterruptedException {
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(args[1], Consumed.with(Serdes.String(), Serdes.String())).groupByKey()
                .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")));
        KafkaStreams streams = new KafkaStreams(builder.build(), new StreamsConfig(Map.of("bootstrap.servers", args[0],
                "application.id", application, "group.protocol", "streams", "state.dir", args[2] + "/" + application + instance)));
        RUNNING.add(streams);
        long began = System.nanoTime();
        streams.start();
        while (streams.state() != KafkaStreams.State.RUNNING
                || streams.metadataForLocalThreads().stream().allMatch(thread -> thread.activeTasks().isEmpty())) {
            if (!streams.state().isRunningOrRebalancing()) throw new IllegalStateException(application + " has failed");
            Thread.sleep(10);
        }
        return (System.nanoTime() - began) / 1e9;
    }
}
