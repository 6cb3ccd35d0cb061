import java.time.Duration;
import java.util.Base64;
import java.util.Map;
import java.util.Random;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Writes random records, or reads all committed ones. Prints the partition, offset and value of each.
 * Arguments: bootstrap servers, the topic, and for writing the number of records.
 */
public class Records {
    public static void main(String[] arguments) {
        if (arguments.length > 2) {
            write(arguments[0], arguments[1], Integer.parseInt(arguments[2]));
        } else {
            read(arguments[0], arguments[1]);
        }
    }

    static void write(String servers, String topic, int count) {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "compression.type", "lz4", "batch.size", 100_000);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            var random = new Random(1);
            for (int index = 0; index < count; index++) {
                var value = new byte[10_000];
                random.nextBytes(value);
                producer.send(new ProducerRecord<>(topic, value), (at, error) -> {
                    if (error == null) {
                        print(at.partition(), at.offset(), value);
                    }
                });
            }
        }
    }

    static void read(String servers, String topic) {
        Map<String, Object> settings =
                Map.of("bootstrap.servers", servers, "auto.offset.reset", "none", "isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partitions = consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            var ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
                consumer.poll(Duration.ofMillis(200)).forEach(it -> print(it.partition(), it.offset(), it.value()));
            }
        }
    }

    static void print(int partition, long offset, byte[] value) {
        System.out.println(partition + " " + offset + " " + Base64.getEncoder().encodeToString(value));
    }
}
