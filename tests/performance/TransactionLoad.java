import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Commits transactions of ten 100-byte records until it is killed, and exits if one fails.
 * Arguments: bootstrap servers, topic, its partitions, producers. Prints `producer nanoTime` for each commit.
 */
public class TransactionLoad {
    public static void main(String[] arguments) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        for (int index = 0; index < Integer.parseInt(arguments[3]); index++) {
            int producer = index;
            new Thread(() -> commit(arguments[0], arguments[1], Integer.parseInt(arguments[2]), producer)).start();
        }
    }

    private static void commit(String bootstrap, String topic, int partitions, int index) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", "load-" + index);
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        byte[] value = new byte[100];
        producer.initTransactions();
        while (true) {
            producer.beginTransaction();
            for (int record = 0; record < 10; record++) {
                producer.send(new ProducerRecord<>(topic, record % partitions, null, value));
            }
            producer.commitTransaction();
            System.out.println(index + " " + System.nanoTime());
        }
    }
}
