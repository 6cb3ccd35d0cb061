package io.vltava;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Transactions with the Java client, which uses transaction version 2 (KIP-890). */
class TransactionsTest extends ClientFixture {
    @Test
    void commitAndAbortAcrossTopics() throws Exception {
        String[] topics = {createTopic(1), createTopic(1)};
        var producer = transactional(60_000);
        for (String value : List.of("first", "aborted", "last")) {
            begin(producer, value, topics);
            end(producer, !value.equals("aborted"));
        }
        for (String topic : topics) {
            expectValues(reader(topic, "read_committed"), "first", "last");
            expectValues(reader(topic, "read_uncommitted"), "first", "aborted", "last");
        }
    }

    @Test
    void anOpenTransactionIsListedAndHoldsBackLaterRecords() throws Exception {
        String topic = createTopic(1);
        var partition = new TopicPartition(topic, 0);
        var producer = transactional(60_000);
        begin(producer, "open", topic);
        producer(Map.of()).send(new ProducerRecord<>(topic, "later")).get();
        var consumer = reader(topic, "read_committed");
        assertEquals(Map.of(partition, 0L), consumer.endOffsets(Set.of(partition)));
        assertTrue(consumer.poll(POLL.multipliedBy(6)).isEmpty());
        var described = admin.describeTransactions(List.of(id)).description(id).get();
        assertEquals(TransactionState.ONGOING, described.state());
        assertEquals(Set.of(partition), described.topicPartitions());
        assertTrue(admin.listTransactions().all().get().stream().anyMatch(found -> found.transactionalId().equals(id)));
        producer.commitTransaction();
        expectValues(consumer, "open", "later");
    }

    @Test
    void anAbandonedTransactionTimesOut() throws Exception {
        String topic = createTopic(1);
        begin(transactional(2_000), "abandoned", topic);
        producer(Map.of()).send(new ProducerRecord<>(topic, "later")).get();
        expectValues(reader(topic, "read_committed"), "later");
    }

    @Test
    void theTransactionOfAFencedProducerIsAborted() throws Exception {
        String topic = createTopic(1);
        var zombie = transactional(60_000);
        begin(zombie, "zombie", topic);
        var successor = transactional(60_000);
        begin(successor, "successor", topic);
        assertThrows(ProducerFencedException.class, zombie::commitTransaction);
        successor.commitTransaction();
        expectValues(reader(topic, "read_committed"), "successor");
    }

    @ParameterizedTest
    @ValueSource(strings = {"classic", "consumer"})
    void consumeTransformProduce(String protocol) throws Exception {
        var input = new TopicPartition(createTopic(1), 0);
        String output = createTopic(1);
        var source = producer(Map.of());
        for (String value : List.of("a", "b", "c")) {
            source.send(new ProducerRecord<>(input.topic(), value)).get();
        }
        var producer = transactional(60_000);
        var consumer = consumer(Map.of("group.id", id, "group.protocol", protocol, "max.poll.records", 1));
        consumer.subscribe(List.of(input.topic()));
        for (boolean commit : List.of(true, false, true, true)) {
            begin(producer, read(consumer, 1).get(0).toUpperCase(), output);
            var offsets = Map.of(input, new OffsetAndMetadata(consumer.position(input)));
            producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
            end(producer, commit);
            consumer.seek(input, consumer.committed(Set.of(input)).get(input));
        }
        assertEquals(3, consumer.position(input));
        expectValues(reader(output, "read_committed"), "A", "B", "C");
    }

    private KafkaProducer<String, String> transactional(int timeoutMs) {
        var producer = producer(Map.of("transactional.id", id, "transaction.timeout.ms", timeoutMs));
        producer.initTransactions();
        return producer;
    }

    private KafkaConsumer<String, String> reader(String topic, String isolation) {
        var consumer = consumer(Map.of("isolation.level", isolation));
        consumer.assign(List.of(new TopicPartition(topic, 0)));
        return consumer;
    }

    /** Opens a transaction and waits until the value is in each topic. */
    private static void begin(KafkaProducer<String, String> producer, String value, String... topics) throws Exception {
        producer.beginTransaction();
        for (String topic : topics) {
            producer.send(new ProducerRecord<>(topic, value)).get();
        }
    }

    private static void end(KafkaProducer<String, String> producer, boolean commit) {
        if (commit) {
            producer.commitTransaction();
        } else {
            producer.abortTransaction();
        }
    }
}
