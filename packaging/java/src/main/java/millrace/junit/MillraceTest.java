package millrace.junit;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Gives each test of this class new brokers, as a parameter of the type {@link Millrace}.
 *
 * <p>In a Spring test, the brokers belong to the application context, and {@code spring.kafka.bootstrap-servers} names
 * them. Classes share a cached context only if their annotations are equal.
 */
@Documented
@Inherited
@Target(ElementType.TYPE)
@Retention(RetentionPolicy.RUNTIME)
@ExtendWith(MillraceExtension.class)
public @interface MillraceTest {
    /** 1 or 3. */
    int brokers() default 1;

    /** Each topic as {@code NAME[:PARTITIONS[:compact]]}. */
    String[] topics() default {};

    /** Configuration keys of the brokers, each as {@code KEY=VALUE}. */
    String[] settings() default {};

    /** Whether the brokers have Kafka's limits, defaults and delays. */
    boolean strict() default false;

    /** Whether the tests of the class share their brokers. The faults are removed after each test. */
    boolean shared() default false;

    /** Another program than that of the jar. */
    String binary() default "";

    /** The limit for the start and for each call. */
    int timeoutSeconds() default 60;
}
