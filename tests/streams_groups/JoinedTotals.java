import java.util.Map;
import java.util.Properties;
import java.util.TreeSet;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

/**
 * Joins `payments` (values `account:amount`) with the table `accounts`, and writes every running total to `totals`.
 * Arguments: bootstrap servers, state directory, endpoint. Prints where each account's total can be queried whenever that
 * changes, and exits on a fatal error.
 */
public class JoinedTotals {
    public static void main(String[] arguments) throws InterruptedException {
        var settings = new Properties();
        settings.putAll(Map.of(
                "application.id", "totals",
                "group.protocol", "streams",
                "bootstrap.servers", arguments[0],
                "state.dir", arguments[1],
                "application.server", arguments[2],
                "processing.guarantee", "exactly_once_v2",
                "default.key.serde", Serdes.StringSerde.class,
                "default.value.serde", Serdes.StringSerde.class,
                "statestore.cache.max.bytes", 0,
                "commit.interval.ms", 300));
        // The default of 10 s is too short for a busy test machine.
        settings.put("transaction.timeout.ms", 30_000);
        var builder = new StreamsBuilder();
        builder.<String, String>stream("payments")
                .selectKey((key, payment) -> payment.split(":")[0])
                .join(builder.<String, String>table("accounts"), (payment, account) -> payment.split(":")[1])
                .groupByKey()
                .reduce((total, amount) -> Long.toString(Long.parseLong(total) + Long.parseLong(amount)),
                        Materialized.as(Stores.inMemoryKeyValueStore("sums")))
                .toStream()
                .to("totals");
        var streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
            return null;
        });
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
        for (var last = ""; streams.state().isRunningOrRebalancing(); Thread.sleep(200)) {
            var hosts = hosts(streams);
            if (!hosts.equals(last)) {
                System.out.println(last = hosts);
            }
        }
    }

    /** Such as `sums-0 active a`, for each copy of each partition of the store. */
    private static String hosts(KafkaStreams streams) {
        var copies = new TreeSet<String>();
        for (var instance : streams.streamsMetadataForStore("sums")) {
            instance.topicPartitions().stream().filter(it -> it.topic().equals("accounts"))
                    .forEach(it -> copies.add("sums-" + it.partition() + " active " + instance.host()));
            instance.standbyTopicPartitions().stream().filter(it -> it.topic().equals("accounts"))
                    .forEach(it -> copies.add("sums-" + it.partition() + " standby " + instance.host()));
        }
        return String.join(",", copies);
    }
}
