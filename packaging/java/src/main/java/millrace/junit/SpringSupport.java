package millrace.junit;

import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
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
 * Gives a Spring context its brokers. Spring finds this class in META-INF/spring.factories.
 *
 * <p>Spring keeps a context for later test classes, and its clients keep their addresses. So the brokers start and stop
 * with the context, not with a test class.
 */
final class SpringSupport implements ContextCustomizerFactory {
    private static final String NAME = "millrace";

    @Override
    public ContextCustomizer createContextCustomizer(Class<?> test, List<ContextConfigurationAttributes> attributes) {
        MillraceTest options = TestContextAnnotationUtils.findMergedAnnotation(test, MillraceTest.class);
        return options == null ? null : new Customizer(options);
    }

    /** The equality of this record is part of the key in Spring's cache of contexts. */
    private record Customizer(MillraceTest options) implements ContextCustomizer {
        @Override
        public void customizeContext(ConfigurableApplicationContext context, MergedContextConfiguration merged) {
            // The contexts of a hierarchy share the brokers of the first, and inherit its properties.
            if (context.getParent() != null && context.getParent().containsBean(NAME)) {
                return;
            }
            Millrace millrace = Millrace.start(options);
            Map<String, Object> properties = Map.of(
                    "spring.kafka.bootstrap-servers", millrace.bootstrap(),
                    "millrace.bootstrap", millrace.bootstrap(),
                    "millrace.registry", millrace.registry());
            context.getEnvironment().getPropertySources().addFirst(new MapPropertySource(NAME, properties));
            var beans = (DefaultSingletonBeanRegistry) context.getBeanFactory();
            beans.registerSingleton(NAME, millrace);
            // Spring destroys the first bean last, so the application's clients close while the brokers still run.
            beans.registerDisposableBean(NAME, () -> MillraceExtension.stop(millrace));
        }
    }

    static boolean resolves(ParameterContext parameter, ExtensionContext context) {
        return new SpringExtension().supportsParameter(parameter, context);
    }

    static Millrace brokers(ExtensionContext context) {
        return SpringExtension.getApplicationContext(context).getBean(NAME, Millrace.class);
    }
}
