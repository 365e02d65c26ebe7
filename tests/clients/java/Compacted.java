// The Java client on a compacted log, for test_compaction.py.

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;

final class Compacted {
    /** Prints all records. The system properties are topic, partitions and bytes. */
    static void print(ClientTest t) throws Exception {
        var reader = t.reader(System.getProperty("topic"), Integer.getInteger("partitions"),
                "max.partition.fetch.bytes", Integer.getInteger("bytes"), "fetch.max.wait.ms", 50);
        for (var r : readToEnd(reader)) {
            System.out.printf("%d %d %d %s %s n=%s%n", r.partition(), r.offset(), r.timestamp(), r.key(), r.value(),
                    new String(r.headers().lastHeader("n").value()));
        }
    }

    /** Reads from the beginning until the position in each partition is its end offset. */
    static List<ConsumerRecord<String, String>> readToEnd(KafkaConsumer<String, String> reader) throws Exception {
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        var ends = reader.endOffsets(reader.assignment());
        reader.seekToBeginning(ends.keySet());
        ClientTest.eventually("the positions are " + ends, () -> {
            reader.poll(Duration.ofMillis(100)).forEach(records::add);
            return ends.keySet().stream().allMatch(partition -> reader.position(partition) >= ends.get(partition));
        });
        return records;
    }
}
