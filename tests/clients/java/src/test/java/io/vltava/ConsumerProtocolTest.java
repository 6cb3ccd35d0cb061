package io.vltava;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.errors.UnreleasedInstanceIdException;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** KIP-848 groups with the Java client. */
class ConsumerProtocolTest extends ClientFixture {
    private String topic;

    @BeforeEach
    void fillTopic() throws Exception {
        topic = createTopic(2);
        sendToBothPartitions("old");
    }

    @Test
    void membersSharePartitionsAndResume() throws Exception {
        Map<String, Object> settings =
                Map.of("group.id", id, "group.protocol", "consumer", "group.remote.assignor", "range");
        var first = firstMember(settings);
        var second = consumer(settings);
        second.subscribe(new SubscriptionPattern(topic + ".*"));
        waitUntilShared(first, second);
        assertEquals("range", describe().partitionAssignor());
        first.close();
        sendToBothPartitions("new");
        expectValues(second, "new", "new");
    }

    @Test
    void aLiveGroupMigratesFromClassicAndBack() throws Exception {
        var classic = firstMember(Map.of("group.id", id, "group.protocol", "classic", "heartbeat.interval.ms", 200));
        var modern = member(Map.of("group.id", id, "group.protocol", "consumer"));
        waitUntilShared(classic, modern);
        assertEquals(GroupType.CONSUMER, describe().type());
        modern.close();
        waitFor("both partitions", () -> classic.poll(POLL).isEmpty() && classic.assignment().size() == 2);
        sendToBothPartitions("new");
        expectValues(classic, "new", "new");
        assertEquals(GroupType.CLASSIC, describe().type());
    }

    @Test
    void aStaticMemberReturnsWithoutARebalance() throws Exception {
        Map<String, Object> settings = Map.of("group.id", id, "group.protocol", "consumer", "group.instance.id", "one");
        var first = firstMember(settings);
        var epoch = describe().groupEpoch();
        assertThrows(UnreleasedInstanceIdException.class, () -> read(member(settings), 1));
        first.close();
        sendToBothPartitions("new");
        expectValues(member(settings), "new", "new");
        assertEquals(epoch, describe().groupEpoch());
    }

    private KafkaConsumer<String, String> member(Map<String, Object> settings) {
        var consumer = consumer(settings);
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    /** A member that has read and committed both partitions. */
    private KafkaConsumer<String, String> firstMember(Map<String, Object> settings) throws Exception {
        var consumer = member(settings);
        expectValues(consumer, "old", "old");
        consumer.commitSync();
        return consumer;
    }

    private static void waitUntilShared(KafkaConsumer<?, ?> first, KafkaConsumer<?, ?> second) throws Exception {
        waitFor("one partition for each member", () -> {
            assertEquals(0, first.poll(POLL).count() + second.poll(POLL).count(), "records delivered again");
            return first.assignment().size() == 1 && second.assignment().size() == 1;
        });
        assertNotEquals(first.assignment(), second.assignment());
    }

    private void sendToBothPartitions(String value) throws Exception {
        var producer = producer(Map.of());
        for (int partition = 0; partition < 2; partition++) {
            producer.send(new ProducerRecord<>(topic, partition, null, value)).get();
        }
    }

    private ConsumerGroupDescription describe() throws Exception {
        return admin.describeConsumerGroups(List.of(id)).all().get().get(id);
    }
}
