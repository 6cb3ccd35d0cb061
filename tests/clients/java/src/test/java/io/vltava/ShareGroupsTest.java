package io.vltava;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.SharePartitionOffsetInfo;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.GroupNotEmptyException;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** Share groups (KIP-932) with the Java client. */
class ShareGroupsTest extends ClientFixture {
    private TopicPartition partition;

    /** The configs are set first, so every broker that knows the topic has them. */
    @BeforeEach
    void createQueue() throws Exception {
        var configs = List.of(set("share.auto.offset.reset", "earliest"), set("share.isolation.level", "read_committed"));
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, id), configs)).all().get();
        partition = new TopicPartition(createTopic(1), 0);
    }

    @Test
    void membersShareOneBatchAndAcknowledgeEachRecord() throws Exception {
        Map<String, Object> settings = Map.of(
                "share.acknowledgement.mode", "explicit", "share.acquire.mode", "record_limit", "max.poll.records", 2);
        send("a", "b", "c", "d");
        var first = member(settings);
        var second = member(settings);
        var ofFirst = expect(first, "a:1", "b:1");
        var ofSecond = expect(second, "c:1", "d:1");
        commit(first, ofFirst, AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE);
        commit(second, ofSecond, AcknowledgeType.REJECT, AcknowledgeType.ACCEPT);
        assertEquals(Optional.of(1L), offsets().get(partition).lag());
        commit(second, expect(second, "b:2"), AcknowledgeType.RENEW);
        commit(second, expect(second, "b:2"), AcknowledgeType.ACCEPT);
        assertEquals(Optional.of(0L), offsets().get(partition).lag());
    }

    @Test
    void abortedRecordsAndMarkersAreSkipped() throws Exception {
        var producer = producer(Map.of("transactional.id", id));
        producer.initTransactions();
        for (String value : List.of("first", "aborted", "last")) {
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(partition.topic(), value)).get();
            if (value.equals("aborted")) {
                producer.abortTransaction();
            } else {
                producer.commitTransaction();
            }
        }
        var member = member(Map.of());
        expect(member, "first:1", "last:1");
        waitFor("a lag of 0", () -> {
            assertEquals(0, member.poll(POLL).count());
            return offsets().get(partition).lag().equals(Optional.of(0L));
        });
    }

    @Test
    void anEmptyGroupIsResetAndDeleted() throws Exception {
        send("a", "b");
        try (var member = member(Map.of())) {
            commit(member, expect(member, "a:1", "b:1"));
            var described = admin.describeShareGroups(List.of(id)).all().get().get(id);
            assertEquals(Set.of(partition), described.members().iterator().next().assignment().topicPartitions());
            var refusal = assertThrows(ExecutionException.class, admin.deleteShareGroups(List.of(id)).all()::get);
            assertInstanceOf(GroupNotEmptyException.class, refusal.getCause());
        }
        admin.alterShareGroupOffsets(id, Map.of(partition, 1L)).all().get();
        try (var member = member(Map.of())) {
            expect(member, "b:1");
        }
        admin.deleteShareGroupOffsets(id, Set.of(partition.topic())).all().get();
        assertEquals(Map.of(), offsets());
        admin.deleteShareGroups(List.of(id)).all().get();
    }

    private KafkaShareConsumer<String, String> member(Map<String, Object> settings) {
        var member = shareConsumer(settings);
        member.subscribe(List.of(partition.topic()));
        return member;
    }

    private void send(String... values) {
        var producer = producer(Map.of("linger.ms", 60_000, "compression.type", "gzip"));
        for (String value : values) {
            producer.send(new ProducerRecord<>(partition.topic(), value));
        }
        producer.flush();
    }

    private Map<TopicPartition, SharePartitionOffsetInfo> offsets() throws Exception {
        return admin.listShareGroupOffsets(Map.of(id, new ListShareGroupOffsetsSpec())).all().get().get(id);
    }

    /** A delivery is a value and its delivery count. */
    private static List<ConsumerRecord<String, String>> expect(
            KafkaShareConsumer<String, String> member, String... deliveries) throws Exception {
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        waitFor("records", () -> {
            // A poll that begins while a response arrives can make the client acquire further records.
            member.poll(Duration.ofSeconds(10)).forEach(records::add);
            return records.size() >= deliveries.length;
        });
        var found = records.stream().map(record -> record.value() + ":" + record.deliveryCount().orElseThrow());
        assertEquals(List.of(deliveries), found.toList());
        return records;
    }

    private static void commit(KafkaShareConsumer<String, String> member, List<ConsumerRecord<String, String>> records,
            AcknowledgeType... types) {
        for (int index = 0; index < types.length; index++) {
            member.acknowledge(records.get(index), types[index]);
        }
        assertEquals(List.of(Optional.empty()), List.copyOf(member.commitSync().values()));
    }

    private static AlterConfigOp set(String name, String value) {
        return new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
    }
}
