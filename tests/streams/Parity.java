import static java.time.Duration.ofSeconds;

import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.SessionWindows;
import org.apache.kafka.streams.kstream.Suppressed;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.kstream.Windowed;
import org.apache.kafka.streams.state.SessionStore;

/** The `parity` workload on Kafka Streams. Arguments: bootstrap servers, state directory. */
public class Parity {
    public static void main(String[] arguments) {
        var builder = new StreamsBuilder();
        var events = builder.<String, String>stream("events").groupByKey(Grouped.with(Serdes.String(), Serdes.String()));
        var tumbling = events.windowedBy(TimeWindows.ofSizeAndGrace(ofSeconds(10), ofSeconds(3))).count();
        var hopping = events.windowedBy(TimeWindows.ofSizeAndGrace(ofSeconds(10), ofSeconds(2)).advanceBy(ofSeconds(4)))
                .reduce(String::concat);
        // With the default retention, the store forgets a session one millisecond before the session closes.
        var store = Materialized.<String, String, SessionStore<Bytes, byte[]>>as("sessions")
                .withRetention(ofSeconds(5).plusMillis(1));
        var sessions = events.windowedBy(SessionWindows.ofInactivityGapAndGrace(ofSeconds(3), ofSeconds(2)))
                .aggregate(() -> "", (key, value, all) -> all + value, (key, one, other) -> one + other, store);
        write(tumbling, "java-tumbling-changes");
        write(hopping, "java-hopping-changes");
        write(sessions, "java-session-changes");
        write(tumbling.suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded())), "java-tumbling-final");
        write(hopping.suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded())), "java-hopping-final");

        var windows = JoinWindows.ofTimeDifferenceAndGrace(ofSeconds(4), ofSeconds(3)).before(ofSeconds(2));
        builder.<String, String>stream("left")
                .join(builder.<String, String>stream("right"), (left, right) -> left + right, windows)
                .to("java-join");
        var clicks = builder.<String, String>stream("clicks");
        var profiles = builder.<String, String>table("profiles");
        clicks.join(profiles, (click, profile) -> click + profile).to("java-table-join");
        clicks.leftJoin(profiles, (click, profile) -> click + (profile == null ? "?" : profile)).to("java-left-join");

        var settings = new Properties();
        settings.putAll(Map.of(
                "application.id", "java",
                "bootstrap.servers", arguments[0],
                "state.dir", arguments[1],
                "default.key.serde", Serdes.StringSerde.class,
                "default.value.serde", Serdes.StringSerde.class,
                "statestore.cache.max.bytes", 0,
                "commit.interval.ms", 1_000));
        var streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
            return null;
        });
        streams.start();
    }

    static <V> void write(KTable<Windowed<String>, V> table, String topic) {
        table.toStream()
                .map((key, value) -> KeyValue.pair(key.key() + "@" + key.window().start() + "-" + key.window().end(),
                        value == null ? null : value.toString()))
                .to(topic);
    }
}
