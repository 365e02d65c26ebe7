// The Java client: transactions, and their administration.

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.Scanner;
import java.util.Set;
import org.apache.kafka.clients.admin.ListTransactionsOptions;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.TransactionalIdNotFoundException;

final class Transactions {
    private static final Map<String, KafkaProducer<String, String>> PRODUCERS = new HashMap<>();

    /** Carries out the commands of test_transactions.py. */
    static void serve(ClientTest t) {
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
            try {
                System.out.println("ok " + run(t, lines.nextLine().split(" ")));
            } catch (Exception e) {
                System.out.println("error " + e + ", caused by " + e.getCause());
            }
        }
    }

    private static String run(ClientTest t, String[] words) throws Exception {
        var producer = PRODUCERS.get(words[1]);
        switch (words[0]) {
            case "init" -> {
                PRODUCERS.put(words[1], t.producer("transactional.id", words[2], "transaction.timeout.ms", words[3]));
                PRODUCERS.get(words[1]).initTransactions();
            }
            case "begin" -> producer.beginTransaction();
            case "send" -> ClientTest.send(producer, words[2], null, words[3]);
            case "offset" -> producer.sendOffsetsToTransaction(
                    Map.of(new TopicPartition(words[3], 0), new OffsetAndMetadata(Long.parseLong(words[4]))),
                    t.consumer("group.id", words[2]).groupMetadata());
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            default -> {
                var records = ClientTest.read(t.reader(words[2], 1, "isolation.level", words[1]), Integer.parseInt(words[3]));
                return String.join(" ", records.stream().map(record -> record.value()).toList());
            }
        }
        return "";
    }

    /** listTransactions, describeTransactions, describeProducers and fenceProducers. */
    static void admin(ClientTest t) throws Exception {
        var partition = new TopicPartition(t.topic(1), 0);
        String id = t.unique("txn");
        var producer = t.producer("transactional.id", id, "transaction.timeout.ms", 123_000);
        producer.initTransactions();
        producer.beginTransaction();
        ClientTest.send(producer, partition.topic(), null, "open");

        var described = t.admin.describeTransactions(List.of(id)).description(id).get();
        ClientTest.same("description", List.of(TransactionState.ONGOING, 123_000L, Set.of(partition), true),
                List.of(described.state(), described.transactionTimeoutMs(), described.topicPartitions(),
                        described.transactionStartTimeMs().isPresent()));
        var filter = new ListTransactionsOptions().filterProducerIds(List.of(described.producerId()))
                .filterStates(List.of(TransactionState.ONGOING));
        ClientTest.same("listed", List.of(id),
                t.admin.listTransactions(filter).all().get().stream().map(found -> found.transactionalId()).toList());
        ClientTest.same("first offset", OptionalLong.of(0), openSince(t, partition));
        ClientTest.fails(TransactionalIdNotFoundException.class,
                () -> t.admin.describeTransactions(List.of(t.unique("txn"))).all().get());

        ClientTest.same("fenced", described.producerId(), t.admin.fenceProducers(List.of(id)).producerId(id).get());
        ClientTest.fails(ProducerFencedException.class, () -> {
            producer.commitTransaction();
            return null;
        });
        ClientTest.eventually("the transaction is aborted", () -> openSince(t, partition).isEmpty());
        ClientTest.same("listed afterwards", 0, t.admin.listTransactions(filter).all().get().size());
    }

    private static OptionalLong openSince(ClientTest t, TopicPartition partition) throws Exception {
        var producers = t.admin.describeProducers(List.of(partition)).partitionResult(partition).get().activeProducers();
        ClientTest.same("producers", 1, producers.size());
        return producers.get(0).currentTransactionStartOffset();
    }
}
