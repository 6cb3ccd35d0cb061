import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** For each line "WRITER tab READER", prints Java's verdict, a tab, and the writer's schema as Java writes it. */
public class AvroOracle {
    public static void main(String[] arguments) {
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
            String[] texts = line.split("\t");
            // As in Confluent's client. Avro cannot validate the default of a type that is defined later.
            Schema writer = new Schema.Parser().setValidateDefaults(false).parse(texts[0]);
            System.out.println(verdict(texts[1], writer) + "\t" + writer);
        });
    }

    private static String verdict(String readerText, Schema writer) {
        Schema reader;
        try {
            reader = new Schema.Parser().parse(readerText);
        } catch (RuntimeException invalid) {
            return "INVALID";
        }
        return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType().name();
    }
}
