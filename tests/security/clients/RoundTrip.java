import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes and reads one record for each login. See ../test_clients.py. */
public class RoundTrip {
    public static void main(String[] arguments) throws Exception {
        ObjectMapper json = new ObjectMapper();
        for (JsonNode login : json.readTree(System.in)) {
            Properties settings = json.convertValue(login.get("properties"), Properties.class);
            TopicPartition partition = new TopicPartition(login.get("topic").asText(), 0);
            long offset;
            try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
                var record = new ProducerRecord<>(partition.topic(), 0, "", login.get("name").asText());
                offset = producer.send(record).get().offset();
            }
            settings.put("fetch.max.wait.ms", "10");
            try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
                consumer.assign(List.of(partition));
                consumer.seek(partition, offset);
                System.out.println(consumer.poll(Duration.ofSeconds(60)).iterator().next().value());
            }
        }
    }
}
