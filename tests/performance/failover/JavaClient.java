import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** JavaClient GROUP BOOTSTRAP TOPIC: like python_client.py. */
public class JavaClient {
    public static void main(String[] arguments) throws Exception {
        String group = arguments[0], bootstrap = arguments[1], topic = arguments[2];
        Thread reader = new Thread(() -> consume(Map.of("bootstrap.servers", bootstrap, "group.id", group), topic));
        reader.setDaemon(true);
        reader.start();
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            while (true) {
                String value = Long.toString(nowMicros());
                producer.send(new ProducerRecord<>(topic, 0, null, value)).get();
                report("producer", value);
                Thread.sleep(10);
            }
        }
    }

    private static void consume(Map<String, Object> settings, String topic) {
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> report("consumer", record.value()));
            }
        }
    }

    private static void report(String role, String value) {
        System.out.println(role + " " + value + " " + nowMicros());
    }

    private static long nowMicros() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }
}
