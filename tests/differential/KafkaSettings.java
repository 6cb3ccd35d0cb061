import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.storage.internals.log.CleanerConfig;
import org.apache.kafka.storage.internals.log.LogConfig;

/**
 * Runs Apache Kafka's own validation of settings without starting a broker.
 *
 * <p>Prints the definitions of all settings as one JSON line, then answers one JSON request per line:
 * {"broker": settings}, {"broker": settings, "topic": overrides} or {"file": path}.
 */
public class KafkaSettings {
    public static void main(String[] arguments) throws Exception {
        var json = new ObjectMapper();
        System.out.println(json.writeValueAsString(Map.of(
            "broker", definitions(KafkaConfig.configDef().configKeys()),
            "topic", definitions(LogConfig.configKeys()))));
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            Object answer;
            try {
                answer = Map.of("values", validate(json.readTree(line)));
            } catch (RuntimeException refusal) {
                answer = Map.of("error", refusal.toString());
            }
            System.out.println(json.writeValueAsString(answer));
        }
    }

    /** Returns the settings that a topic would have. */
    static Map<String, String> validate(JsonNode request) throws Exception {
        var properties = request.has("file") ? Utils.loadProps(request.get("file").asText()) : new Properties();
        properties.putAll(strings(request.path("broker")));
        var broker = KafkaConfig.fromProps(properties, false);
        // The log manager runs these checks when a broker starts.
        var defaults = broker.extractLogConfigMap();
        LogConfig.validateBrokerLogConfigValues(defaults, false);
        new CleanerConfig(broker);
        var topic = new HashMap<String, Object>(defaults);
        if (request.has("topic")) {
            var overrides = strings(request.get("topic"));
            LogConfig.validate(Map.of(), overrides, defaults, false);
            topic.putAll(overrides);
        }
        return values(new LogConfig(topic));
    }

    static Map<String, String> strings(JsonNode object) {
        var strings = new HashMap<String, String>();
        object.properties().forEach(field -> strings.put(field.getKey(), field.getValue().asText()));
        return strings;
    }

    static Map<String, String> values(AbstractConfig config) {
        var values = new TreeMap<String, String>();
        config.values().forEach((name, value) -> values.put(name, ConfigDef.convertToString(value, config.typeOf(name))));
        return values;
    }

    static Map<String, Object> definitions(Map<String, ConfigDef.ConfigKey> keys) {
        var definitions = new TreeMap<String, Object>();
        keys.forEach((name, key) -> {
            var definition = new HashMap<String, Object>();
            definition.put("type", key.type.name());
            definition.put("default", key.hasDefault() ? ConfigDef.convertToString(key.defaultValue, key.type) : null);
            definition.put("valid", key.validator == null ? "" : key.validator.toString());
            definition.put("internal", key.internalConfig);
            definitions.put(name, definition);
        });
        return definitions;
    }
}
