package io.vltava;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Timeout;

/** Clients of the cluster that BOOTSTRAP_SERVERS names. They are closed after each test. */
@Timeout(120)
abstract class ClientFixture {
    private static final String BOOTSTRAP = System.getenv().getOrDefault("BOOTSTRAP_SERVERS", "localhost:9092");
    static final Duration POLL = Duration.ofMillis(50);

    /** The test's group id and transactional id. */
    final String id = UUID.randomUUID().toString();
    final Admin admin = Admin.create(Map.of("bootstrap.servers", BOOTSTRAP));
    private final List<AutoCloseable> clients = new ArrayList<>(List.of(admin));

    @AfterEach
    void closeClients() throws Exception {
        for (AutoCloseable client : clients) {
            client.close();
        }
    }

    String createTopic(int partitions) throws Exception {
        String topic = UUID.randomUUID().toString();
        admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 3))).all().get();
        return topic;
    }

    KafkaProducer<String, String> producer(Map<String, Object> settings) {
        Map<String, Object> all = new HashMap<>(settings);
        all.put("bootstrap.servers", BOOTSTRAP);
        var producer = new KafkaProducer<>(all, new StringSerializer(), new StringSerializer());
        clients.add(producer);
        return producer;
    }

    KafkaConsumer<String, String> consumer(Map<String, Object> settings) {
        Map<String, Object> all = new HashMap<>(settings);
        all.putAll(Map.of("bootstrap.servers", BOOTSTRAP, "auto.offset.reset", "earliest",
                "enable.auto.commit", false, "fetch.max.wait.ms", 100));
        var consumer = new KafkaConsumer<>(all, new StringDeserializer(), new StringDeserializer());
        clients.add(consumer);
        return consumer;
    }

    KafkaShareConsumer<String, String> shareConsumer(Map<String, Object> settings) {
        Map<String, Object> all = new HashMap<>(settings);
        all.putAll(Map.of("bootstrap.servers", BOOTSTRAP, "group.id", id, "fetch.max.wait.ms", 100));
        var consumer = new KafkaShareConsumer<>(all, new StringDeserializer(), new StringDeserializer());
        clients.add(consumer);
        return consumer;
    }

    static List<String> read(KafkaConsumer<String, String> consumer, int count) throws Exception {
        List<String> values = new ArrayList<>();
        waitFor(count + " records", () -> {
            consumer.poll(POLL).forEach(record -> values.add(record.value()));
            return values.size() >= count;
        });
        return values;
    }

    static void expectValues(KafkaConsumer<String, String> consumer, String... values) throws Exception {
        assertEquals(List.of(values), read(consumer, values.length));
    }

    static void waitFor(String what, Callable<Boolean> condition) throws Exception {
        Instant deadline = Instant.now().plusSeconds(60);
        while (!condition.call()) {
            assertTrue(Instant.now().isBefore(deadline), "timed out waiting for " + what);
            Thread.sleep(20);
        }
    }
}
