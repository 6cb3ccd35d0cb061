import java.time.Duration;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.Suppressed;
import org.apache.kafka.streams.kstream.TimeWindows;

/**
 * The `windowed-count` workload on Kafka Streams. Arguments are `name=value` settings, with `input`, `output` and
 * `records`. Prints the seconds from the first record to the commit of the last.
 */
public class WindowedCount {
    public static void main(String[] arguments) throws InterruptedException {
        var settings = new Properties();
        settings.putAll(Map.of(
                "default.key.serde", Serdes.StringSerde.class,
                "default.value.serde", Serdes.StringSerde.class));
        for (var argument : arguments) {
            var pair = argument.split("=", 2);
            settings.put(pair[0], pair[1]);
        }
        var remaining = new CountDownLatch(Integer.parseInt((String) settings.remove("records")));
        var started = new AtomicLong();
        var builder = new StreamsBuilder();
        builder.<String, String>stream((String) settings.remove("input"))
                .peek((key, value) -> {
                    if (started.get() == 0) {
                        started.set(System.nanoTime());
                    }
                    remaining.countDown();
                })
                .groupByKey(Grouped.with(Serdes.String(), Serdes.String()))
                .windowedBy(TimeWindows.ofSizeAndGrace(Duration.ofSeconds(60), Duration.ofSeconds(1)))
                .count()
                .suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded()))
                .toStream()
                .map((key, count) -> KeyValue.pair(key.key() + "@" + key.window().start(), count))
                .to((String) settings.remove("output"), Produced.valueSerde(Serdes.Long()));
        var streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
            return null;
        });
        streams.start();
        remaining.await();
        streams.close();
        System.out.println((System.nanoTime() - started.get()) / 1e9);
    }
}
