package suite;

import java.io.*;
import java.lang.reflect.Method;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.regex.Pattern;
import java.util.stream.*;
import org.apache.kafka.connect.integration.RuntimeHandles;
import org.junit.jupiter.api.extension.*;
import org.junit.platform.engine.*;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.*;
import org.junit.platform.launcher.core.*;

/**
 * Runs the listed test classes, and appends a line for each test to OUT/raw.tsv. Several of these processes share the
 * work: each claims a test method by creating a file in OUT/claims. Arguments: the list, the filter, and a file of
 * tests to leave out.
 */
public class Runner implements TestExecutionListener, ExecutionCondition, InvocationInterceptor {
    static final Path OUT = Path.of(System.getProperty("suite.out"));
    static final long LIMIT = Long.getLong("suite.seconds", 120) * 1000;
    static final Set<String> NOTES = new ConcurrentSkipListSet<>();
    static final Set<String> LEFT_OUT = new HashSet<>();
    static final Map<String, Boolean> IS_COMBINED = new HashMap<>();
    /** The classes in which a test starts a cluster that later tests use too. */
    static final Set<String> SHARING_CLUSTERS =
            Set.of("ConnectorRestartApiIntegrationTest", "OffsetsApiIntegrationTest");

    static volatile boolean isTearingDown;
    static volatile long since = System.currentTimeMillis();
    static volatile String current;
    static volatile Class<?> testClass;
    static Set<String> clustersOfClass = Set.of();

    static class NotApplicable extends Error {
        NotApplicable(String what) {
            super(what);
        }
    }

    static NotApplicable internals(String what) {
        note("internals " + what);
        return new NotApplicable(what);
    }

    static void note(String text) {
        NOTES.add(text);
    }

    public static void main(String[] arguments) throws Exception {
        Pattern filter = Pattern.compile(arguments[1]);
        LEFT_OUT.addAll(Files.readAllLines(Path.of(arguments[2])));
        watch(Thread.currentThread());
        Launcher launcher = LauncherFactory.create(LauncherConfig.builder()
                .enablePostDiscoveryFilterAutoRegistration(false)
                .build());
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            if (line.isBlank() || line.startsWith("#")) {
                continue;
            }
            String name = line.split("\t")[1];
            try {
                run(launcher, name, filter);
            } catch (Exception | LinkageError unloadable) {
                record(name + ".(class)", "failed", unloadable.toString());
            }
            clustersOfClass = Set.of();
            clean();
            // ConnectorClientPolicyIntegrationTest leaves this handle behind. A later class would get it in place of
            // its own, and count no records, also on Kafka.
            RuntimeHandles.get().deleteConnector("simple-conn");
        }
        Runtime.getRuntime().halt(0);
    }

    static void run(Launcher launcher, String name, Pattern filter) throws Exception {
        since = System.currentTimeMillis();
        testClass = Class.forName(name, false, Runner.class.getClassLoader());
        PostDiscoveryFilter wanted =
                test -> FilterResult.includedIf(test.getSource().orElse(null) instanceof MethodSource method
                        && filter.matcher(name + "." + method.getMethodName()).find()
                        && !Files.exists(claim(method.getMethodName())));
        launcher.execute(
                LauncherDiscoveryRequestBuilder.request()
                        .selectors(DiscoverySelectors.selectClass(testClass))
                        .filters(wanted)
                        .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
                        .configurationParameter("junit.jupiter.execution.timeout.mode", "disabled")
                        .configurationParameter(
                                "junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}")
                        .build(),
                new Runner());
    }

    static Path claim(String method) {
        return OUT.resolve("claims").resolve(testClass.getName() + "." + method.replace('/', '_'));
    }

    static String name(String method, String id, String displayName) {
        var number = Pattern.compile("invocation:#(\\d+)").matcher(id);
        if (!number.find()) {
            return testClass.getName() + "." + method;
        }
        var variant = Pattern.compile("groupProtocol=\"?\\w+").matcher(displayName);
        return testClass.getName() + "." + method + "[" + number.group(1)
                + (variant.find() ? " " + variant.group().replace("\"", "") : "") + "]";
    }

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        if (context.getTestMethod().isEmpty()) {
            return ConditionEvaluationResult.enabled(null);
        }
        String method = context.getRequiredTestMethod().getName();
        String name = name(method, context.getUniqueId(), context.getDisplayName());
        if (!context.getUniqueId().contains("invocation:#")) {
            try {
                Files.createFile(claim(method));
            } catch (IOException claimed) {
                return ConditionEvaluationResult.disabled("");
            }
        }
        // Kafka runs most tests twice, with controllers apart from the brokers and within them. For Millrace that is
        // the same.
        boolean isCombined = context.getDisplayName().contains("Type=Raft-Combined");
        if (context.getDisplayName().contains("Type=Raft-")
                && IS_COMBINED.computeIfAbsent(testClass + method, key -> isCombined) != isCombined) {
            return ConditionEvaluationResult.disabled("");
        }
        if (!LEFT_OUT.contains(name)) {
            return ConditionEvaluationResult.enabled(null);
        }
        record(name, "left out", "");
        return ConditionEvaluationResult.disabled("");
    }

    @Override
    public void interceptTestMethod(
            Invocation<Void> body, ReflectiveInvocationContext<Method> call, ExtensionContext context)
            throws Throwable {
        try {
            body.proceed();
        } finally {
            isTearingDown = true;
        }
    }

    @Override
    public void interceptTestTemplateMethod(
            Invocation<Void> body, ReflectiveInvocationContext<Method> call, ExtensionContext context)
            throws Throwable {
        interceptTestMethod(body, call, context);
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        since = System.currentTimeMillis();
        isTearingDown = false;
        if (!test.isTest()) {
            return;
        }
        clustersOfClass = Set.copyOf(Cluster.ALL.keySet());
        NOTES.clear();
        current = name(test);
    }

    static String name(TestIdentifier test) {
        return test.getSource().orElse(null) instanceof MethodSource method
                ? name(method.getMethodName(), test.getUniqueId(), test.getDisplayName())
                : testClass.getName() + ".(class)";
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        Thread.interrupted();
        boolean failed = result.getStatus() == TestExecutionResult.Status.FAILED;
        if (!test.isTest() && !failed) {
            return;
        }
        List<Broker> brokers = Cluster.ALL.values().stream()
                .flatMap(cluster -> cluster.processes().stream())
                .toList();
        brokers.forEach(Broker::noteDeath);
        boolean isMillrace = !System.getProperty("suite.binary").equals("kafka");
        String verdict = "passed";
        if (failed) {
            verdict = "failed";
        } else if (result.getStatus() == TestExecutionResult.Status.ABORTED) {
            verdict = "aborted";
        } else if (isMillrace && brokers.stream().allMatch(broker -> broker.process == null)) {
            verdict = "no broker";
        }
        String said = "";
        for (Throwable error = result.getThrowable().orElse(null);
                error != null && said.length() < 600;
                error = error.getCause()) {
            said += error.getClass().getSimpleName() + ": " + error.getMessage() + " < ";
        }
        if (failed) {
            explain(name(test), test.getDisplayName(), result.getThrowable().orElseThrow(), brokers);
        }
        record(name(test), verdict, said);
        current = null;
        since = System.currentTimeMillis();
        if (test.isTest() && !SHARING_CLUSTERS.contains(testClass.getSimpleName())) {
            clean();
        }
    }

    static void explain(String name, String displayName, Throwable error, List<Broker> brokers) {
        try (var file = new PrintWriter(OUT.resolve("failures")
                .resolve(name.replaceAll("[^\\w.]+", "_") + ".txt")
                .toFile())) {
            var trace = new StringWriter();
            error.printStackTrace(new PrintWriter(trace));
            file.println(displayName + " " + NOTES);
            trace.toString()
                    .lines()
                    .filter(line -> !line.matches("\\s*at (org\\.junit|java\\.base).*"))
                    .forEach(file::println);
            for (Broker broker : brokers) {
                file.println("\n--- broker " + broker.id + "\n" + broker.log());
            }
        } catch (IOException unwritable) {
            throw new UncheckedIOException(unwritable);
        }
    }

    static synchronized void record(String name, String verdict, String said) {
        String line = Stream.of(
                        name, verdict, "" + (System.currentTimeMillis() - since) / 1000, String.join("; ", NOTES), said)
                .map(field -> field.substring(0, Math.min(600, field.length())).replaceAll("[\\s\\p{Cntrl}]+", " "))
                .collect(Collectors.joining("\t", "", "\n"));
        try (var file = new FileOutputStream(OUT.resolve("raw.tsv").toFile(), true)) {
            file.write(line.getBytes());
        } catch (IOException unwritable) {
            throw new UncheckedIOException(unwritable);
        }
        NOTES.clear();
    }

    /** Ends the clusters of the last test, but not one that belongs to its whole class. */
    static void clean() {
        for (Cluster cluster : List.copyOf(Cluster.ALL.values())) {
            if (clustersOfClass.contains(cluster.id)) {
                continue;
            }
            Cluster.ALL.remove(cluster.id);
            cluster.kill();
            cluster.processes().stream()
                    .flatMap(broker -> Stream.of(broker.home, broker.data))
                    .filter(Objects::nonNull)
                    .forEach(path -> {
                        try {
                            org.apache.kafka.common.utils.Utils.delete(path.toFile());
                        } catch (IOException busy) {
                            return;
                        }
                    });
        }
    }

    /**
     * Interrupts a test that is over its time. If that does not end it, the process ends with code 3, and
     * `kafka_suite.py` starts another.
     */
    static void watch(Thread tests) {
        var timer = Executors.newSingleThreadScheduledExecutor();
        timer.scheduleWithFixedDelay(() -> interruptIfLate(tests), 5, 5, TimeUnit.SECONDS);
    }

    static void interruptIfLate(Thread tests) {
        long over = System.currentTimeMillis() - since - LIMIT;
        if (over < 0) {
            return;
        }
        var stuck = new TimeoutException("over the time limit");
        stuck.setStackTrace(tests.getStackTrace());
        if (NOTES.stream().noneMatch(note -> note.startsWith("timeout"))) {
            note("timeout at "
                    + Stream.of(stuck.getStackTrace())
                            .filter(frame -> frame.getClassName().contains("Test"))
                            .limit(3)
                            .map(frame -> frame.getFileName() + ":" + frame.getLineNumber())
                            .toList());
        }
        tests.interrupt();
        if (over < 30_000) {
            return;
        }
        String name = current != null ? current : testClass.getName() + ".(class)";
        explain(
                name,
                "",
                stuck,
                Cluster.ALL.values().stream()
                        .flatMap(cluster -> cluster.processes().stream())
                        .toList());
        record(name, "failed", stuck.toString());
        Runtime.getRuntime().halt(3);
    }
}
