package shop;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.fail;

import io.vltava.cluster.Cluster;
import io.vltava.cluster.VltavaTest;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.annotation.Import;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;

/** The cluster overrides the application's own addresses and security protocol. */
@SpringBootTest(properties = {
    "spring.kafka.producer.bootstrap-servers=127.0.0.1:0",
    "spring.kafka.consumer.security.protocol=PLAINTEXT",
    "spring.kafka.consumer.auto-offset-reset=earliest",
})
@Import(ListenerTest.Listener.class)
@VltavaTest(shared = true, secure = true, topics = "payments")
class ListenerTest {
    static class Listener {
        final BlockingQueue<String> received = new LinkedBlockingQueue<>();

        @KafkaListener(topics = "payments", groupId = "shop")
        void receive(String payment) {
            received.add(payment);
        }
    }

    @Autowired Cluster cluster;
    @Autowired Listener listener;
    @Autowired KafkaTemplate<String, String> kafka;

    @Test
    void aListenerReadsFromASecuredCluster() throws Exception {
        kafka.send("payments", "paid").get();
        assertEquals("paid", listener.received.poll(60, TimeUnit.SECONDS));
        var producer = kafka.getProducerFactory().getConfigurationProperties();
        assertEquals(cluster.singleRegistryUrl(), producer.get("schema.registry.url"));
    }

    @Test
    void failsOnPurpose() {
        fail("on purpose");
    }

    @Nested
    @VltavaTest(shared = true, secure = true, topics = "refunds")
    class WithAnotherContext {
        @Test
        void theClusterIsTheSame(@Autowired Cluster other) {
            assertSame(cluster, other);
            other.leader("refunds", 0);
        }
    }
}
