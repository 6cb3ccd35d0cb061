import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A producer and a consumer. clients.py describes the arguments and the output. */
public class JavaClient {
    public static void main(String[] arguments) throws Exception {
        String name = arguments[0], bootstrap = arguments[1], topic = arguments[2];
        int partitions = Integer.parseInt(arguments[3]);
        boolean isSerial = arguments[4].equals("serial");
        var producerSettings = parse(bootstrap, arguments[5]);
        var consumerSettings = parse(bootstrap, arguments[6]);
        consumerSettings.putAll(Map.of("group.id", name, "auto.offset.reset", "earliest"));
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        new Thread(() -> consume(consumerSettings, topic)).start();
        try (var producer = new KafkaProducer<>(producerSettings, new StringSerializer(), new StringSerializer())) {
            for (int count = 0; ; count++) {
                int partition = count % partitions;
                String value = name + " " + partition + " " + count / partitions + " " + nowMicros();
                var sent = producer.send(new ProducerRecord<>(topic, partition, null, value), (metadata, error) -> {
                    if (error != null) {
                        fail(error);
                    }
                    report("producer", value);
                });
                if (isSerial) {
                    sent.get();
                }
                Thread.sleep(10);
            }
        }
    }

    private static Map<String, Object> parse(String bootstrap, String text) {
        Map<String, Object> settings = new HashMap<>();
        for (String setting : ("bootstrap.servers=" + bootstrap + " " + text).split(" ")) {
            String[] parts = setting.split("=");
            settings.put(parts[0], parts[1]);
        }
        return settings;
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        System.exit(1);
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
