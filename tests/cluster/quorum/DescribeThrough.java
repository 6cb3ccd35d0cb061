import java.util.HashMap;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;

/** Each argument is an admin client's settings, separated by "|". Prints metadata.version and the nodes, or its error. */
public class DescribeThrough {
    public static void main(String[] arguments) throws Exception {
        for (String argument : arguments) {
            var settings = new HashMap<String, Object>();
            for (String setting : argument.split("\\|")) {
                String[] parts = setting.split("=", 2);
                settings.put(parts[0], parts[1]);
            }
            try (var admin = Admin.create(settings)) {
                admin.describeMetadataQuorum().quorumInfo().get();
                var features = admin.describeFeatures().featureMetadata().get().finalizedFeatures();
                System.out.println(features.get("metadata.version") + " " + admin.describeCluster().nodes().get());
            } catch (ExecutionException failure) {
                System.out.println(failure.getCause());
            }
        }
    }
}
