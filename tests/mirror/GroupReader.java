import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Reads committed records as the group `java`, prints where each one was, and commits its position with the leader epoch.
 * Arguments: bootstrap servers, the number of records, the topics.
 */
public class GroupReader {
    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", arguments[0],
                "auto.offset.reset", "earliest",
                "group.id", "java",
                "isolation.level", "read_committed",
                "enable.auto.commit", false,
                "max.partition.fetch.bytes", 4096,
                "max.poll.records", 7);
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(arguments).subList(2, arguments.length));
            for (int left = Integer.parseInt(arguments[1]); left > 0; ) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println(record.topic() + " " + record.partition() + " " + record.offset());
                    left--;
                }
            }
            consumer.commitSync();
        }
    }
}
