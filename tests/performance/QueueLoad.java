import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Produces a backlog of 100-byte records, which one share group after another accepts.
 * Arguments: bootstrap servers, topic, its partitions, records, consumers, max.poll.records, share.acquire.mode,
 * fetch.max.bytes.
 *
 * The input `start GROUP MS` replaces the group; its consumers rest MS milliseconds after each delivery.
 * Each line of input is answered with the group's confirmed accepts, its failed accepts and, if MS is not 0, the
 * nanoTime of partition 0's last delivery, and the longest time between two of those.
 */
public class QueueLoad {
    /** Longer than a heartbeat interval, after which every member has its final assignment. */
    private static final long SETTLING_MS = 600;

    private final AtomicLong accepted = new AtomicLong();
    private final AtomicLong failed = new AtomicLong();
    private final AtomicLong lastDelivery = new AtomicLong();
    private final AtomicLong longestPause = new AtomicLong();
    private final List<Thread> threads = new ArrayList<>();
    private final Set<Thread> served = ConcurrentHashMap.newKeySet();
    /** While the group forms, consumers are slow. If they stopped, their prefetched records could use up the locks. */
    private volatile long restMs = 100;
    private volatile boolean stopping;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        Map<String, Object> bootstrap = Map.of("bootstrap.servers", arguments[0]);
        String topic = arguments[1];
        int partitions = Integer.parseInt(arguments[2]);
        produce(bootstrap, topic, partitions, Integer.parseInt(arguments[3]));
        var offsets = IntStream.range(0, partitions).boxed()
                .collect(Collectors.toMap(index -> new TopicPartition(topic, index), index -> 0L));
        var admin = Admin.create(bootstrap);
        var input = new BufferedReader(new InputStreamReader(System.in));
        var load = new QueueLoad();
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            if (words[0].equals("start")) {
                load.stop();
                admin.alterShareGroupOffsets(words[1], offsets).all().get();
                Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "group.id", words[1],
                        "max.poll.records", arguments[5], "share.acquire.mode", arguments[6],
                        "fetch.max.bytes", arguments[7]);
                load = new QueueLoad();
                load.start(settings, topic, Integer.parseInt(arguments[4]), Long.parseLong(words[2]));
            }
            System.out.println(load.accepted + " " + load.failed + " " + load.lastDelivery + " " + load.longestPause);
        }
        Runtime.getRuntime().halt(0);
    }

    private static void produce(Map<String, Object> settings, String topic, int partitions, int records) {
        byte[] value = new byte[100];
        Callback check = (metadata, error) -> {
            if (error != null) {
                fail(error);
            }
        };
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int index = 0; index < records; index++) {
                producer.send(new ProducerRecord<>(topic, index % partitions, null, value), check);
                // A leader that is still starting could refuse the first batch and take the second.
                if (index == partitions - 1) {
                    producer.flush();
                }
            }
        }
    }

    private void start(Map<String, Object> settings, String topic, int consumers, long restMs) throws Exception {
        for (int index = 0; index < consumers; index++) {
            threads.add(new Thread(() -> consume(settings, topic)));
        }
        threads.forEach(Thread::start);
        for (long waitedMs = 0; served.size() < consumers; waitedMs += 10) {
            if (waitedMs > 120_000) {
                throw new IllegalStateException("only " + served.size() + " consumers have received records");
            }
            Thread.sleep(10);
        }
        Thread.sleep(SETTLING_MS);
        this.restMs = restMs;
        threads.forEach(LockSupport::unpark);
        lastDelivery.set(System.nanoTime());
        longestPause.set(0);
    }

    private void stop() throws InterruptedException {
        stopping = true;
        for (Thread thread : threads) {
            thread.join();
        }
    }

    private void consume(Map<String, Object> settings, String topic) {
        var watched = new TopicPartition(topic, 0);
        try (var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.setAcknowledgementCommitCallback((offsets, error) ->
                    offsets.values().forEach(each -> (error == null ? accepted : failed).addAndGet(each.size())));
            consumer.subscribe(List.of(topic));
            while (!stopping) {
                var records = consumer.poll(Duration.ofMillis(100));
                if (restMs > 0 && !records.isEmpty()) {
                    served.add(Thread.currentThread());
                    if (records.partitions().contains(watched)) {
                        long now = System.nanoTime();
                        longestPause.accumulateAndGet(now - lastDelivery.getAndSet(now), Math::max);
                    }
                    LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(restMs));
                }
            }
        }
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
