import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import io.vltava.cluster.Cluster;
import io.vltava.cluster.ClusterException;
import io.vltava.cluster.VltavaTest;
import java.net.URI;
import java.nio.file.Files;
import java.util.List;
import org.apache.kafka.clients.admin.Admin;
import org.junit.jupiter.api.MethodOrderer.OrderAnnotation;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestMethodOrder;

@TestMethodOrder(OrderAnnotation.class)
class OptionsTest {
    static Cluster own;
    static Cluster shared;

    static {
        // As in a JVM that is killed, File.deleteOnExit then has no effect.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> Runtime.getRuntime().halt(0)));
    }

    @Test
    @Order(1)
    @VltavaTest(topics = "orders")
    void theSingleRegistryUrlSurvivesAKill(Cluster cluster) throws Exception {
        own = cluster;
        cluster.brokers().get(0).kill();
        try (var subjects = URI.create(cluster.singleRegistryUrl() + "/subjects").toURL().openStream()) {
            assertEquals("[]", new String(subjects.readAllBytes()));
        }
        var error = assertThrows(ClusterException.class, () -> cluster.createTopic("orders", 2));
        assertTrue(error.getMessage().contains("a partition count of 1"), error.getMessage());
    }

    @Test
    @Order(2)
    @VltavaTest(shared = true, secure = true, apply = "cluster.yaml", topics = "orders", partitions = 2)
    void aClusterThatIsNotSharedHasEnded(Cluster cluster) {
        assertNotSame(own, cluster);
        assertFalse(Files.exists(own.brokers().get(0).logFile()));
        shared = cluster;
        cluster.brokers().get(0).kill();
    }

    @Test
    @Order(3)
    @VltavaTest(shared = true, secure = true, apply = "cluster.yaml", topics = "payments", partitions = 3)
    void theNextTestGetsTheRecoveredCluster(Cluster cluster) throws Exception {
        assertSame(shared, cluster);
        assertEquals(3, cluster.logs().lines().filter(line -> line.endsWith("(running) ---")).count());
        try (var admin = Admin.create(cluster.clientConfig())) {
            var names = List.of("orders", "payments", "applied");
            var topics = admin.describeTopics(names).allTopicNames().get();
            assertEquals(List.of(2, 3, 4), names.stream().map(name -> topics.get(name).partitions().size()).toList());
        }
    }

    @Test
    @VltavaTest(brokers = 1)
    void failsOnPurpose(Cluster cluster) {
        cluster.brokers().get(0).kill();
        fail("on purpose");
    }

    @Test
    @VltavaTest(settings = "vltava.unknown=1")
    void failsToStart() {}
}
