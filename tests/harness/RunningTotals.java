import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/**
 * Sums the amounts of `payments` (values `account:amount`) by account and writes every running total to `totals`.
 * Arguments: bootstrap servers, state directory. Prints each state that it enters, and exits on a fatal error.
 */
public class RunningTotals {
    public static void main(String[] arguments) {
        var settings = new Properties();
        settings.putAll(Map.of(
                "application.id", "totals",
                "bootstrap.servers", arguments[0],
                "state.dir", arguments[1],
                "processing.guarantee", "exactly_once_v2",
                "default.key.serde", Serdes.StringSerde.class,
                "default.value.serde", Serdes.StringSerde.class,
                "statestore.cache.max.bytes", 0,
                "repartition.purge.interval.ms", 1_000,
                "session.timeout.ms", 6_000,
                "heartbeat.interval.ms", 500));
        var builder = new StreamsBuilder();
        builder.<String, String>stream("payments")
                .selectKey((key, payment) -> payment.split(":")[0])
                .mapValues(payment -> payment.split(":")[1])
                .groupByKey()
                .reduce((total, amount) -> Long.toString(Long.parseLong(total) + Long.parseLong(amount)))
                .toStream()
                .to("totals");
        var streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((state, previous) -> System.out.println(state));
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
            return null;
        });
        streams.start();
    }
}
