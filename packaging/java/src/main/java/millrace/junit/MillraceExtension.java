package millrace.junit;

import java.util.Arrays;
import java.util.Optional;
import java.util.regex.Pattern;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeTestExecutionCallback;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolutionException;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

/** Starts the brokers of {@link MillraceTest} when a parameter first asks for them, and stops them. */
final class MillraceExtension
        implements ParameterResolver, BeforeTestExecutionCallback, AfterEachCallback, AfterAllCallback {
    private static final Namespace NAMESPACE = Namespace.create(MillraceExtension.class);
    private static final Pattern DIFFERENCE = Pattern.compile("Unlike Millrace, .*? follows Kafka\\.");
    private static final String SPRING = "org.springframework.test.context.junit.jupiter.SpringExtension";

    /** Keeps the store from closing the brokers. Only some versions of JUnit would do so. */
    private record Started(Millrace millrace) {}

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        // Spring resolves a parameter with @Autowired, and JUnit refuses a second resolver.
        return parameter.getParameter().getType() == Millrace.class
                && !(usesSpring(context) && SpringSupport.resolves(parameter, context));
    }

    @Override
    public Millrace resolveParameter(ParameterContext parameter, ExtensionContext context) {
        if (usesSpring(context)) {
            return SpringSupport.brokers(context);
        }
        ExtensionContext annotated = annotated(context);
        MillraceTest options = options(annotated).orElseThrow();
        if (!options.shared() && context.getTestMethod().isEmpty()) {
            throw new ParameterResolutionException(
                    "each test has its own brokers: take them in @BeforeEach, or use @MillraceTest(shared = true)");
        }
        ExtensionContext owner = options.shared() ? annotated : context;
        return owner.getStore(NAMESPACE)
                .getOrComputeIfAbsent(owner.getUniqueId(), id -> new Started(Millrace.start(options)), Started.class)
                .millrace();
    }

    @Override
    public void beforeTestExecution(ExtensionContext context) {
        // After the test, @DirtiesContext may have closed the context, and asking for it would start another.
        if (usesSpring(context)) {
            context.getStore(NAMESPACE).put(SPRING, new Started(SpringSupport.brokers(context)));
        }
    }

    @Override
    public void afterEach(ExtensionContext context) {
        boolean failed = context.getExecutionException().isPresent();
        Millrace shared = started(context, usesSpring(context) ? SPRING : annotated(context).getUniqueId());
        Millrace millrace = shared == null ? started(context, context.getUniqueId()) : shared;
        if (millrace != null && failed) {
            System.err.print("The log of millrace dev:\n" + millrace.log());
        }
        if (shared != null && shared.isRunning()) {
            shared.clearFaults();
        }
        afterAll(context);
    }

    @Override
    public void afterAll(ExtensionContext context) {
        Millrace millrace = started(context, context.getUniqueId());
        if (millrace != null) {
            stop(millrace);
        }
    }

    /** Stops the brokers, and prints their warnings of differences from Kafka. */
    static void stop(Millrace millrace) {
        millrace.close();
        DIFFERENCE.matcher(millrace.log()).results().forEach(warning -> System.err.println(warning.group()));
    }

    private static Millrace started(ExtensionContext context, String key) {
        Started started = context.getStore(NAMESPACE).get(key, Started.class);
        return started == null ? null : started.millrace();
    }

    /** Returns the context of the closest class with the annotation, which encloses a {@code @Nested} one. */
    private static ExtensionContext annotated(ExtensionContext context) {
        return options(context).isPresent() ? context : annotated(context.getParent().orElseThrow());
    }

    private static Optional<MillraceTest> options(ExtensionContext context) {
        return AnnotationSupport.findAnnotation(context.getElement(), MillraceTest.class);
    }

    /** Compares names, since Spring may be missing from the class path. */
    private static boolean usesSpring(ExtensionContext context) {
        return AnnotationSupport.findRepeatableAnnotations(context.getElement(), ExtendWith.class).stream()
                        .flatMap(annotation -> Arrays.stream(annotation.value()))
                        .anyMatch(extension -> extension.getName().equals(SPRING))
                || context.getParent().map(MillraceExtension::usesSpring).orElse(false);
    }
}
