package millrace.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.net.HttpURLConnection;
import java.net.Proxy;
import java.net.URI;
import java.net.URLEncoder;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/**
 * Brokers with temporary data on free loopback ports. They end with {@link #close} or with this process. A call that
 * fails throws {@link MillraceException}.
 */
public final class Millrace implements AutoCloseable {
    /** A broker, with its address for Kafka clients and the URL of its HTTP interface. */
    public record Broker(int id, String kafka, String admin) {}

    private final DevProcess process;
    private final Duration timeout;
    private final Map<?, ?> ready;

    private Millrace(String binary, List<String> flags, Duration timeout) {
        this.timeout = timeout;
        process = new DevProcess(binary.isEmpty() ? Binary.path().toString() : binary, flags, timeout);
        ready = process.awaitReady();
    }

    /**
     * Starts brokers without JUnit, and returns when they are ready and the topics exist.
     *
     * @param flags those of {@code millrace dev}, such as {@code "--topic=orders:3"}
     */
    public static Millrace start(String... flags) {
        return new Millrace("", List.of(flags), Duration.ofMinutes(1));
    }

    static Millrace start(MillraceTest options) {
        List<String> flags = new ArrayList<>(List.of("--brokers=" + options.brokers()));
        for (String topic : options.topics()) {
            flags.add("--topic=" + topic);
        }
        for (String setting : options.settings()) {
            flags.add("--set=" + setting);
        }
        if (options.strict()) {
            flags.add("--strict");
        }
        return new Millrace(options.binary(), flags, Duration.ofSeconds(options.timeoutSeconds()));
    }

    /** The value for {@code bootstrap.servers}. */
    public String bootstrap() {
        return (String) ready.get("bootstrap");
    }

    /** The URL of the console and the HTTP interface. */
    public String admin() {
        return (String) ready.get("admin");
    }

    /** The URL of the schema registry. */
    public String registry() {
        return (String) ready.get("registry");
    }

    /** The URL of the routes for faults. */
    public String control() {
        return (String) ready.get("control");
    }

    public Path dataDir() {
        return Path.of((String) ready.get("data_dir"));
    }

    public long pid() {
        return (Long) ready.get("pid");
    }

    public List<Broker> brokers() {
        return ((List<?>) ready.get("brokers")).stream().map(Millrace::broker).toList();
    }

    public Fault.State addFault(Fault fault) {
        return state(call("POST", "/faults", fault.fields));
    }

    /** Returns the faults, with their hits so far. */
    public List<Fault.State> faults() {
        return ((List<?>) call("GET", "/faults", Map.of())).stream().map(Millrace::state).toList();
    }

    /** Returns the fault when it has hit so many requests, or throws after the timeout. */
    public Fault.State waitForFault(int id, int hits, Duration timeout) {
        return state(call("POST", "/faults/" + id + "/wait", Map.of("hits", hits, "timeout_ms", timeout.toMillis())));
    }

    public void removeFault(int id) {
        call("DELETE", "/faults/" + id, Map.of());
    }

    public void clearFaults() {
        call("DELETE", "/faults", Map.of());
    }

    /** Returns when the group is stable, or throws after the timeout. */
    public void waitForGroup(String id, Duration timeout) {
        call("POST", "/groups/" + encode(id) + "/wait", Map.of("timeout_ms", timeout.toMillis()));
    }

    /** Returns when the group is stable with exactly so many members, or throws after the timeout. */
    public void waitForGroup(String id, int members, Duration timeout) {
        call("POST", "/groups/" + encode(id) + "/wait", Map.of("members", members, "timeout_ms", timeout.toMillis()));
    }

    /** Moves the leadership to another in-sync replica, and returns the new leader's id. */
    public int moveLeader(String topic, int partition) {
        return moveLeader(topic, partition, Map.of());
    }

    /** Moves the leadership to this broker, and returns its id. */
    public int moveLeader(String topic, int partition, int broker) {
        return moveLeader(topic, partition, Map.of("broker", broker));
    }

    private int moveLeader(String topic, int partition, Map<String, ?> body) {
        String route = "/topics/" + encode(topic) + "/partitions/" + partition + "/leader";
        return (int) number(call("POST", route, body), "leader");
    }

    /** Returns when the broker has stopped. It keeps its ports and its data. */
    public void stopBroker(int id) {
        call("POST", "/brokers/" + id + "/stop", Map.of());
    }

    /** Returns when the broker runs again. */
    public void startBroker(int id) {
        call("POST", "/brokers/" + id + "/start", Map.of());
    }

    /** Ends the broker as a crash does. {@link #startBroker} brings it back. */
    public void killBroker(int id) {
        call("POST", "/brokers/" + id + "/kill", Map.of());
    }

    /** The broker keeps its connections, and answers nothing until {@link #resumeBroker}. */
    public void pauseBroker(int id) {
        call("POST", "/brokers/" + id + "/pause", Map.of());
    }

    /** Lets a paused broker go on. */
    public void resumeBroker(int id) {
        call("POST", "/brokers/" + id + "/resume", Map.of());
    }

    /** Returns the end of the brokers' log. */
    public String log() {
        return process.log();
    }

    /** Stops the brokers, and removes their data. A second call does nothing. */
    @Override
    public void close() {
        process.stop();
    }

    boolean isRunning() {
        return process.isRunning();
    }

    // Java 17 cannot close an HttpClient, whose thread would outlive the test.
    private Object call(String method, String route, Map<String, ?> body) {
        long wait = body.get("timeout_ms") instanceof Long millis ? millis : 0;
        try {
            var connection = (HttpURLConnection) URI.create(control() + route).toURL().openConnection(Proxy.NO_PROXY);
            connection.setRequestMethod(method);
            connection.setRequestProperty("Content-Type", "application/json");
            connection.setRequestProperty("Connection", "close");
            connection.setReadTimeout((int) Math.min(timeout.toMillis() + wait, Integer.MAX_VALUE));
            if (method.equals("POST")) {
                connection.setDoOutput(true);
                connection.getOutputStream().write(Json.write(body).getBytes(UTF_8));
            }
            int status = connection.getResponseCode();
            try (InputStream stream = status < 400 ? connection.getInputStream() : connection.getErrorStream()) {
                String answer = stream == null ? "" : new String(stream.readAllBytes(), UTF_8);
                if (status >= 400) {
                    throw new MillraceException(method + " " + route + ": " + status + " " + answer, null);
                }
                return Json.read(answer);
            }
        } catch (IOException error) {
            throw new MillraceException("millrace dev does not answer: " + error + "\n" + log(), error);
        }
    }

    private static String encode(String name) {
        return URLEncoder.encode(name, UTF_8).replace("+", "%20");
    }

    private static Broker broker(Object object) {
        Map<?, ?> fields = (Map<?, ?>) object;
        return new Broker((int) number(fields, "id"), (String) fields.get("kafka"), (String) fields.get("admin"));
    }

    private static Fault.State state(Object object) {
        return new Fault.State((int) number(object, "id"), number(object, "hits"), number(object, "remaining"));
    }

    private static long number(Object object, String field) {
        return (Long) ((Map<?, ?>) object).get(field);
    }
}
