import com.github.dockerjava.api.command.InspectContainerResponse;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.Map;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.Network;
import org.testcontainers.images.builder.Transferable;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts a container for each scenario on standard input. See drivers.py for the protocol. */
@SuppressWarnings("deprecation")
public class Driver {
    static final DockerImageName IMAGE = DockerImageName.parse("vltava-shell:8.0.0");
    static final DockerImageName APACHE = IMAGE.asCompatibleSubstituteFor("apache/kafka");
    static final DockerImageName CONFLUENT = IMAGE.asCompatibleSubstituteFor("confluentinc/cp-kafka");
    static final String MODULES = "org.apache.kafka.common.security.";
    static final String SECURED = "PLAINTEXT:SASL_PLAINTEXT,BROKER:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT";
    static final String USERS = MODULES + "plain.PlainLoginModule required username=\"node\" password=\"node-secret\" "
        + "user_node=\"node-secret\" user_alice=\"alice-secret\";";
    static final Map<String, String> PLAIN = Map.of(
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", SECURED,
        "KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "PLAIN",
        "KAFKA_LISTENER_NAME_PLAINTEXT_SASL_ENABLED_MECHANISMS", "PLAIN",
        "KAFKA_LISTENER_NAME_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG", USERS,
        "KAFKA_LISTENER_NAME_BROKER_SASL_ENABLED_MECHANISMS", "PLAIN",
        "KAFKA_LISTENER_NAME_BROKER_PLAIN_SASL_JAAS_CONFIG", USERS);

    public static void main(String[] arguments) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String scenario; (scenario = input.readLine()) != null; ) {
            try (var network = Network.newNetwork(); var container = create(scenario, network)) {
                container.start();
                System.out.println(container.getContainerId() + " " + bootstrapServers(container));
                input.readLine();
            }
        }
    }

    static GenericContainer<?> create(String scenario, Network network) {
        return switch (scenario) {
            case "apache" -> new KafkaContainer(APACHE);
            case "apache-listener" -> new KafkaContainer(APACHE).withListener("kafka:19092").withNetwork(network);
            case "apache-plain" -> new KafkaContainer(APACHE).withEnv(PLAIN);
            case "confluent" -> new ConfluentKafkaContainer(CONFLUENT);
            case "confluent-listener" -> new ConfluentKafkaContainer(CONFLUENT).withListener("kafka:19092").withNetwork(network);
            case "confluent-scram" -> withScramUser();
            case "legacy" -> legacy();
            case "legacy-kraft" -> legacy().withKraft();
            case "legacy-external-zookeeper" -> legacy().withExternalZookeeper("zookeeper:2181");
            case "legacy-listener" -> legacy().withListener(() -> "kafka:19092").withNetwork(network);
            case "legacy-plain" -> legacy().withEnv(PLAIN);
            default -> throw new IllegalArgumentException(scenario);
        };
    }

    static org.testcontainers.containers.KafkaContainer legacy() {
        return new org.testcontainers.containers.KafkaContainer(CONFLUENT);
    }

    /** The module has no option for SCRAM, so users add a format step to the image's script. */
    static ConfluentKafkaContainer withScramUser() {
        var container = new ConfluentKafkaContainer(CONFLUENT) {
            @Override
            protected void containerIsStarting(InspectContainerResponse information) {
                var format = "kafka-storage format -g -t $CLUSTER_ID -c /etc/kafka/kafka.properties "
                    + "--add-scram SCRAM-SHA-512=[name=alice,password=alice-secret]";
                try {
                    execInContainer("bash", "-c", "echo '" + format + "' >> /etc/confluent/docker/configure");
                } catch (IOException | InterruptedException failure) {
                    throw new IllegalStateException(failure);
                }
                super.containerIsStarting(information);
            }
        };
        var jaas = "KafkaServer { " + MODULES + "scram.ScramLoginModule required username=alice password=alice-secret; };";
        return container
            .withCopyToContainer(Transferable.of(jaas), "/etc/kafka/secrets/jaas.conf")
            .withEnv("KAFKA_OPTS", "-Djava.security.auth.login.config=/etc/kafka/secrets/jaas.conf")
            .withEnv("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", SECURED)
            .withEnv("KAFKA_SASL_ENABLED_MECHANISMS", "SCRAM-SHA-512")
            .withEnv("KAFKA_SASL_MECHANISM_INTER_BROKER_PROTOCOL", "SCRAM-SHA-512");
    }

    static String bootstrapServers(GenericContainer<?> container) {
        if (container instanceof KafkaContainer apache) {
            return apache.getBootstrapServers();
        }
        if (container instanceof ConfluentKafkaContainer confluent) {
            return confluent.getBootstrapServers();
        }
        return ((org.testcontainers.containers.KafkaContainer) container).getBootstrapServers();
    }
}
