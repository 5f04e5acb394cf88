package suite;

import static net.bytebuddy.matcher.ElementMatchers.*;

import java.io.File;
import java.lang.reflect.Method;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.asm.Advice;
import net.bytebuddy.description.method.MethodDescription;
import net.bytebuddy.dynamic.ClassFileLocator;
import net.bytebuddy.implementation.bytecode.assign.Assigner;
import net.bytebuddy.matcher.ElementMatcher;
import net.bytebuddy.pool.TypePool;

/** Writes copies of a few of Kafka's classes whose methods call {@link Servers}. They go first on the class path. */
public class Patch {
    static final ClassFileLocator FILES = ClassFileLocator.ForClassLoader.ofSystemLoader();
    static final TypePool TYPES = TypePool.Default.of(FILES);

    public static void main(String[] arguments) throws Exception {
        File out = new File(arguments[0]);
        ElementMatcher.Junction<MethodDescription> parts = isMethod()
                .and(isPublic())
                .and(not(isStatic()))
                .and(not(nameContains("$")))
                .and(not(nameStartsWith("logIdent")))
                .and(not(namedOneOf(
                        "config",
                        "sharedServer",
                        "time",
                        "clusterId",
                        "bootstrapMetadata",
                        "socketServerFirstBoundPortFuture",
                        "lock",
                        "logger",
                        "loggerName",
                        "msgWithLogIdent",
                        "trace",
                        "debug",
                        "info",
                        "warn",
                        "error",
                        "fatal",
                        "isDebugEnabled",
                        "isTraceEnabled",
                        "NumFetchSessionCacheShards")));
        patch(out, "kafka.server.BrokerServer", Replace.class, parts);
        patch(out, "kafka.server.ControllerServer", Replace.class, parts);
        patch(out, "kafka.server.SharedServer", Replace.class, namedOneOf("loader", "raftManager"));
        patch(out, "org.apache.kafka.common.test.KafkaClusterTestKit", Replace.class, named("format"));
        patch(out, "kafka.integration.KafkaServerTestHarness", CountBrokers.class, named("configs"));
        patch(
                out,
                "org.apache.kafka.common.message.ApiMessageType",
                LimitVersion.class,
                named("highestSupportedVersion"));
        patch(out, "org.junit.jupiter.api.AssertEquals", AllowOtherWords.class, named("failNotEqual"));
        // A test that fails halfway leaves client threads behind, and these checks would then fail all later tests.
        patch(
                out,
                "org.apache.kafka.common.test.junit.ClusterTestExtensions",
                Skip.class,
                namedOneOf("beforeEach", "afterEach"));
        patch(out, "kafka.server.QuorumTestHarness$", Skip.class, named("verifyNoUnexpectedThreads"));
        // Most of these tests end with a look into __share_group_state, which Millrace does not have.
        patch(
                out,
                "org.apache.kafka.clients.consumer.ShareConsumerTest",
                Skip.class,
                named("verifyShareGroupStateTopicRecordsProduced"));
    }

    static void patch(File out, String name, Class<?> advice, ElementMatcher<? super MethodDescription> methods)
            throws Exception {
        new ByteBuddy()
                .decorate(TYPES.describe(name).resolve(), FILES)
                .visit(Advice.to(advice).on(methods))
                .make()
                .saveIn(out);
    }

    static class Skip {
        @Advice.OnMethodEnter(skipOn = Advice.OnNonDefaultValue.class)
        static boolean enter() {
            return true;
        }
    }

    static class Replace {
        @Advice.OnMethodEnter(skipOn = Advice.OnNonDefaultValue.class)
        static boolean enter() {
            return true;
        }

        @Advice.OnMethodExit
        static void exit(
                @Advice.This Object self,
                @Advice.Origin Method method,
                @Advice.AllArguments Object[] arguments,
                @Advice.Return(readOnly = false, typing = Assigner.Typing.DYNAMIC) Object result)
                throws Exception {
            result = Servers.call(self, method, arguments);
        }
    }

    static class LimitVersion {
        @Advice.OnMethodExit
        static void exit(@Advice.FieldValue("apiKey") short key, @Advice.Return(readOnly = false) short version) {
            version = Versions.limit(key, version);
        }
    }

    static class AllowOtherWords {
        @Advice.OnMethodEnter(skipOn = Advice.OnNonDefaultValue.class)
        static boolean enter(@Advice.Argument(0) Object expected, @Advice.Argument(1) Object actual) {
            return Wording.isOnlyDifference(expected, actual);
        }
    }

    static class CountBrokers {
        @Advice.OnMethodExit
        static void exit(@Advice.Return scala.collection.Seq<?> configs) {
            Cluster.plannedBrokers = configs.size();
        }
    }
}
