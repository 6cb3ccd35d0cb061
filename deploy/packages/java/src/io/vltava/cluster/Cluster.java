package io.vltava.cluster;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Properties;
import java.util.Set;
import java.util.stream.Collectors;

/** A real, temporary Vltava cluster. It speaks the Kafka protocol, and its brokers can be killed. */
public final class Cluster {
    /** The administrator of a secured cluster. Clients use SASL_SSL, and trust the PEM file {@code caFile}. */
    public record Login(String mechanism, String username, String password, String caFile) {}

    /** By their arguments. They end with this JVM. */
    private static final Map<Set<String>, Cluster> SHARED = new HashMap<>();

    private final Supervisor supervisor;
    private final Map<?, ?> ready;
    private final List<Broker> brokers;

    Cluster(VltavaTest options) {
        supervisor = new Supervisor(arguments(options));
        ready = supervisor.read();
        ((List<?>) ready.get("warnings")).forEach(warning -> System.err.println("vltava: " + warning));
        brokers = ((List<?>) ready.get("brokers")).stream().map(it -> new Broker(supervisor, (Map<?, ?>) it)).toList();
    }

    /** The brokers' addresses, separated by commas. */
    public String bootstrapServers() {
        return (String) ready.get("bootstrap_servers");
    }

    /** The registries of all brokers, separated by commas. */
    public String schemaRegistryUrl() {
        return brokers.stream().map(Broker::schemaRegistryUrl).filter(Objects::nonNull).collect(Collectors.joining(","));
    }

    /** One URL that leads to the registry of a broker that is neither killed nor paused. */
    public String singleRegistryUrl() {
        return (String) ready.get("single_registry_url");
    }

    /** Null unless the cluster is secured. */
    public Login login() {
        if (!(ready.get("login") instanceof Map<?, ?> login)) {
            return null;
        }
        return new Login((String) login.get("mechanism"), (String) login.get("username"),
                (String) login.get("password"), (String) login.get("ca_file"));
    }

    /** A new map with what Kafka's clients need to connect, as the administrator if the cluster is secured. */
    public Map<String, Object> clientConfig() {
        var config = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrapServers()));
        if (ready.get("client_properties") instanceof String file) {
            var properties = new Properties();
            try (InputStream input = Files.newInputStream(Path.of(file))) {
                properties.load(input);
            } catch (IOException error) {
                throw new ClusterException("cannot read " + file, error);
            }
            properties.forEach((name, value) -> config.put((String) name, value));
        }
        return config;
    }

    public List<Broker> brokers() {
        return brokers;
    }

    /** Creates the topic, unless it exists with this partition count. */
    public void createTopic(String name, int partitions) {
        supervisor.call("create " + name + " " + partitions);
    }

    /** Waits until a broker that is neither killed nor paused leads the partition. */
    public Broker leader(String topic, int partition) {
        return brokers.get(((Number) supervisor.call("leader " + topic + " " + partition).get("node_id")).intValue() - 1);
    }

    /** Brings back all killed and paused brokers, and waits until their replicas are in sync. */
    public void recover() {
        supervisor.call("recover");
    }

    /** The end of each broker's log. */
    public String logs() {
        return (String) supervisor.call("logs").get("logs");
    }

    static synchronized Cluster shared(VltavaTest options) {
        return SHARED.compute(Set.copyOf(arguments(options)),
                (key, old) -> old != null && old.isRunning() ? old : new Cluster(options));
    }

    void createTopics(VltavaTest options) {
        for (String topic : options.topics()) {
            createTopic(topic, options.partitions());
        }
    }

    boolean isRunning() {
        return supervisor.isRunning();
    }

    void stop() {
        supervisor.stop();
    }

    private static List<String> arguments(VltavaTest options) {
        var arguments = new ArrayList<String>();
        arguments.add("--brokers=" + options.brokers());
        arguments.add("--start-timeout=" + options.timeoutSeconds());
        for (String setting : options.settings()) {
            arguments.add("--override=" + setting);
        }
        if (options.secure()) {
            arguments.add("--secure");
        }
        if (!options.apply().isEmpty()) {
            arguments.add("--apply=" + options.apply());
        }
        return arguments;
    }
}
