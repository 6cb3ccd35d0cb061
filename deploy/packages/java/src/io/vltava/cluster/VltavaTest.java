package io.vltava.cluster;

import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Gives a test class or a test method a {@link Cluster}, which its methods take as a parameter.
 *
 * <p>After a failed test, the brokers' logs are printed. After every test, the cluster recovers. In a Spring test, the
 * cluster is a bean of the application context, and sets the properties {@code spring.kafka.*}.
 */
@Target({ElementType.TYPE, ElementType.METHOD})
@Retention(RetentionPolicy.RUNTIME)
@Inherited
@ExtendWith(VltavaExtension.class)
public @interface VltavaTest {
    int brokers() default 3;

    /** Broker properties, each as {@code name=value}. */
    String[] settings() default {};

    /** Limits the start and each later wait. */
    int timeoutSeconds() default 60;

    /** The topics to create. */
    String[] topics() default {};

    /** The partition count of each of {@link #topics}. */
    int partitions() default 1;

    /** Requires TLS, a login and ACLs. */
    boolean secure() default false;

    /** The path of a file for {@code vltava apply}. */
    String apply() default "";

    /**
     * Gives all classes and methods with the same options, except for the topics, the same cluster. Spring tests also
     * share a cluster whenever they share their application context.
     */
    boolean shared() default false;
}
