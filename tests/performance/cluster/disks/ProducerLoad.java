import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Runs a new producer with default settings at full speed for each line of input, and reports as the load program does.
 * A line has: bootstrap servers, topic, bytes of a record, seconds of warm-up, measured seconds, most bytes to send.
 */
public class ProducerLoad {
    private static final long TIMEOUT_MS = 45_000;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            String[] words = line.split(" ");
            byte[] value = new byte[Integer.parseInt(words[2])];
            new Random(0).nextBytes(value);
            Map<String, Object> settings = Map.of("bootstrap.servers", words[0]);
            try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
                run(producer, new ProducerRecord<>(words[1], value), Double.parseDouble(words[3]),
                    Double.parseDouble(words[4]), Long.parseLong(words[5]) / value.length);
            }
        }
    }

    private static void run(KafkaProducer<byte[], byte[]> producer, ProducerRecord<byte[], byte[]> record,
                            double warmUpSeconds, double measuredSeconds, long mostRecords) throws Exception {
        var acknowledged = new AtomicLong();
        var limit = new AtomicLong(mostRecords);
        Callback count = (metadata, error) -> {
            if (error != null) fail(error);
            acknowledged.incrementAndGet();
        };
        producer.send(record, count).get();
        var sender = new Thread(() -> {
            for (long sent = 0; sent < limit.get(); sent++) producer.send(record, count);
            producer.flush();
        });
        sender.start();

        Thread.sleep((long) (warmUpSeconds * 1000));
        long began = System.nanoTime(), before = acknowledged.get();
        report("start", Map.of());
        sender.join(Math.max(1, (long) (measuredSeconds * 1000)));
        double seconds = (System.nanoTime() - began) / 1e9, records = acknowledged.get() - before;
        limit.set(0);
        report("end", Map.of());

        sender.join(TIMEOUT_MS);
        if (sender.isAlive() || records == 0) throw new IllegalStateException("the records were not acknowledged in time");
        double bytes = metric(producer, "byte-total"), batchBytes = metric(producer, "batch-size-avg");
        report("result", Map.of(
            "seconds", seconds, "records", records, "records_per_second", records / seconds, "bytes_sent", bytes,
            "batches", bytes / batchBytes * records / acknowledged.get(), "mean_batch_bytes", batchBytes));
    }

    private static double metric(KafkaProducer<?, ?> producer, String name) {
        return (double) producer.metrics().values().stream()
            .filter(metric -> metric.metricName().name().equals(name)).findFirst().orElseThrow().metricValue();
    }

    private static void report(String event, Map<String, Double> figures) {
        var fields = figures.entrySet().stream().map(each -> "\"" + each.getKey() + "\": " + each.getValue()).toList();
        System.out.println("{\"event\": \"" + event + "\", \"figures\": {" + String.join(", ", fields) + "}}");
    }

    private static void fail(Throwable error) {
        System.err.println(error);
        Runtime.getRuntime().halt(1);
    }
}
