package io.vltava.cluster;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.springframework.beans.factory.support.DefaultSingletonBeanRegistry;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.test.context.TestContextAnnotationUtils;
import org.springframework.test.context.junit.jupiter.SpringExtension;

/**
 * Gives the application context of a test with {@link VltavaTest} a cluster. Spring caches contexts beyond their test
 * classes, so a cluster that is not shared ends with the context. Only Spring tests load this class.
 */
final class SpringSupport implements ContextCustomizerFactory {
    private static final String BEAN = "vltavaCluster";

    @Override
    public ContextCustomizer createContextCustomizer(Class<?> test, List<ContextConfigurationAttributes> attributes) {
        VltavaTest options = TestContextAnnotationUtils.findMergedAnnotation(test, VltavaTest.class);
        return options == null ? null : new Customizer(options);
    }

    static Cluster cluster(ExtensionContext context) {
        return SpringExtension.getApplicationContext(context).getBean(Cluster.class);
    }

    /** It is part of the key of Spring's cache. */
    private record Customizer(VltavaTest options) implements ContextCustomizer {
        @Override
        public void customizeContext(ConfigurableApplicationContext context, MergedContextConfiguration configuration) {
            Cluster cluster = options.shared() ? Cluster.shared(options) : new Cluster(options);
            Runnable release = options.shared() ? () -> {} : cluster::stop;
            try {
                cluster.createTopics(options);
            } catch (ClusterException error) {
                release.run();
                throw error;
            }
            var beans = (DefaultSingletonBeanRegistry) context.getBeanFactory();
            beans.registerSingleton(BEAN, cluster);
            // The first to be registered is destroyed last, after the application's clients.
            beans.registerDisposableBean(BEAN, release::run);
            context.getEnvironment().getPropertySources().addFirst(new MapPropertySource(BEAN, properties(cluster)));
        }
    }

    private static Map<String, Object> properties(Cluster cluster) {
        Map<String, Object> config = cluster.clientConfig();
        Object servers = config.remove("bootstrap.servers");
        config.putIfAbsent("security.protocol", "PLAINTEXT");
        if (cluster.singleRegistryUrl() != null) {
            config.put("schema.registry.url", cluster.singleRegistryUrl());
        }
        Cluster.Login login = cluster.login();
        if (login != null) {
            config.put("basic.auth.credentials.source", "USER_INFO");
            config.put("basic.auth.user.info", login.username() + ":" + login.password());
            config.put("schema.registry.ssl.truststore.type", "PEM");
            config.put("schema.registry.ssl.truststore.location", login.caFile());
        }
        var properties = new HashMap<String, Object>();
        // The application's settings for one kind of client would override the common ones, and lead to another cluster.
        for (String client : List.of("", "admin.", "consumer.", "producer.", "streams.")) {
            String prefix = "spring.kafka." + client;
            properties.put(prefix + "bootstrap-servers", servers);
            properties.put(prefix + "security.protocol", config.get("security.protocol"));
            config.forEach((name, value) -> properties.put(prefix + "properties." + name, value));
        }
        return properties;
    }
}
