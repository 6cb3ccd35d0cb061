import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.StringReader;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.JaasContext;

/**
 * Prints the PLAIN users that Kafka finds for each listener, as JSON.
 *
 * <p>The argument maps listeners to the values of their JAAS variables, which pass through a properties file as in
 * Kafka's image. A listener whose value is null uses the JVM's JAAS file.
 */
public class JaasUsers {
    public static void main(String[] arguments) throws Exception {
        var json = new ObjectMapper();
        var users = new TreeMap<String, Map<String, Object>>();
        for (var listener : json.readTree(arguments[0]).properties()) {
            Map<String, Password> settings = Map.of();
            if (!listener.getValue().isNull()) {
                var file = new Properties();
                file.load(new StringReader("value=" + listener.getValue().asText()));
                settings = Map.of("plain.sasl.jaas.config", new Password(file.getProperty("value")));
            }
            var found = users.computeIfAbsent(listener.getKey(), name -> new TreeMap<>());
            var context = JaasContext.loadServerContext(new ListenerName(listener.getKey()), "PLAIN", settings);
            for (var entry : context.configurationEntries()) {
                entry.getOptions().forEach((name, value) -> {
                    if (entry.getLoginModuleName().endsWith(".PlainLoginModule") && name.startsWith("user_")) {
                        found.putIfAbsent(name.substring("user_".length()), value);
                    }
                });
            }
        }
        System.out.println(json.writeValueAsString(users));
    }
}
