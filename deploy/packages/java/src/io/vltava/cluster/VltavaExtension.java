package io.vltava.cluster;

import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.ExtensionConfigurationException;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;
import org.junit.jupiter.api.extension.ExtensionContext.Store;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.jupiter.api.extension.TestExecutionExceptionHandler;
import org.junit.platform.commons.support.AnnotationSupport;
import org.opentest4j.TestAbortedException;

/** Carries out {@link VltavaTest}. */
final class VltavaExtension
        implements BeforeEachCallback, AfterEachCallback, TestExecutionExceptionHandler, ParameterResolver {
    private static final Namespace NAMESPACE = Namespace.create(VltavaExtension.class);
    private static final String SPRING = "org.springframework.test.context.junit.jupiter.SpringExtension";

    /** JUnit closes it with its store. Versions from 5.13 on look for the second interface. */
    private record Running(Cluster cluster) implements Store.CloseableResource, AutoCloseable {
        @Override
        public void close() {
            cluster.stop();
        }
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        context.getStore(NAMESPACE).put(Cluster.class, cluster(context));
    }

    /** Prints the logs at once, because Spring may stop the cluster before {@link #afterEach}. */
    @Override
    public void handleTestExecutionException(ExtensionContext context, Throwable error) throws Throwable {
        printLogs(context, error);
        throw error;
    }

    @Override
    public void afterEach(ExtensionContext context) {
        context.getExecutionException().ifPresent(error -> printLogs(context, error));
        if (options(context) == null || options(context).shared()) {
            running(context).ifPresent(VltavaExtension::recoverOrStop);
        }
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        boolean isPlain = parameter.getDeclaringExecutable() instanceof Method
                && parameter.getParameter().getAnnotations().length == 0;
        // JUnit fails if Spring also resolves the parameter.
        return parameter.getParameter().getType() == Cluster.class && (isPlain || !usesSpring(context));
    }

    @Override
    public Cluster resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return cluster(context);
    }

    /** Once for each test. */
    private static void printLogs(ExtensionContext context, Throwable error) {
        Store store = context.getStore(NAMESPACE);
        if (!(error instanceof TestAbortedException) && store.get("printed") == null) {
            store.put("printed", true);
            running(context).ifPresent(cluster -> System.err.println(cluster.logs()));
        }
    }

    private static Optional<Cluster> running(ExtensionContext context) {
        return Optional.ofNullable(context.getStore(NAMESPACE).get(Cluster.class, Cluster.class)).filter(Cluster::isRunning);
    }

    /** The cluster of the nearest annotation. */
    private static Cluster cluster(ExtensionContext context) {
        // A test may have stopped brokers since its start, and creating topics would then wait for them.
        Cluster known = context.getStore(NAMESPACE).get(Cluster.class, Cluster.class);
        if (known != null) {
            return known;
        }
        ExtensionContext owner = upwards(context).filter(it -> options(it) != null).findFirst().orElseThrow();
        if (usesSpring(context)) {
            if (owner.getTestMethod().isPresent()) {
                throw new ExtensionConfigurationException("in a Spring test, put @VltavaTest on the class");
            }
            return SpringSupport.cluster(context);
        }
        VltavaTest options = options(owner);
        Cluster cluster = options.shared() ? Cluster.shared(options) : ownedBy(owner);
        cluster.createTopics(options);
        return cluster;
    }

    /** A store also finds the values of its ancestors, so the key names the owner. */
    private static Cluster ownedBy(ExtensionContext owner) {
        return owner.getStore(NAMESPACE)
                .getOrComputeIfAbsent(owner.getUniqueId(), key -> new Running(new Cluster(options(owner))), Running.class)
                .cluster();
    }

    /** The next test gets a new shared cluster instead of one that does not recover. */
    private static void recoverOrStop(Cluster cluster) {
        try {
            cluster.recover();
        } catch (ClusterException error) {
            cluster.stop();
            throw error;
        }
    }

    private static VltavaTest options(ExtensionContext context) {
        return AnnotationSupport.findAnnotation(context.getElement(), VltavaTest.class).orElse(null);
    }

    private static boolean usesSpring(ExtensionContext context) {
        Stream<AnnotatedElement> elements = upwards(context).flatMap(it -> it.getElement().stream());
        return elements.flatMap(it -> AnnotationSupport.findRepeatableAnnotations(it, ExtendWith.class).stream())
                .flatMap(it -> Arrays.stream(it.value()))
                .anyMatch(it -> it.getName().equals(SPRING));
    }

    private static Stream<ExtensionContext> upwards(ExtensionContext context) {
        return Stream.iterate(context, Objects::nonNull, it -> it.getParent().orElse(null));
    }
}
