import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java counterpart of round_trips.py. Each round trip includes a commit. */
public class RoundTrips {
    private static final int TIMEOUT_MS = 300_000;

    public static void main(String[] arguments) throws Exception {
        String topic = arguments[1];
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", arguments[0],
                "group.id", topic,
                "auto.offset.reset", "earliest",
                "request.timeout.ms", TIMEOUT_MS,
                "session.timeout.ms", TIMEOUT_MS,
                "default.api.timeout.ms", TIMEOUT_MS,
                "delivery.timeout.ms", 2 * TIMEOUT_MS);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            producer.send(new ProducerRecord<>(topic, "record")).get();
            if (consumer.poll(Duration.ofMillis(TIMEOUT_MS)).count() != 1) {
                throw new AssertionError("the record did not arrive exactly once");
            }
            consumer.commitSync();
            System.out.println(System.nanoTime());
            Thread.sleep(50);
        }
    }
}
