package millrace.junit;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/** A rule that hits the requests that match all its conditions. Each method returns a changed copy. */
public final class Fault {
    /** The state of a fault at the time of the call. */
    public record State(int id, long hits, long remaining) {}

    final Map<String, Object> fields;

    private Fault(Map<String, Object> fields) {
        this.fields = fields;
    }

    /** Responds with the error of this name in Kafka, such as {@code REQUEST_TIMED_OUT}. */
    public static Fault error(String name) {
        return new Fault(Map.of("action", "error", "error", name));
    }

    /** Waits before it handles the request. */
    public static Fault delay(Duration delay) {
        return new Fault(Map.of("action", "delay", "delay_ms", delay.toMillis()));
    }

    /** Closes the connection, and does not carry out the request. */
    public static Fault disconnectBefore() {
        return new Fault(Map.of("action", "disconnect-before"));
    }

    /** Carries out the request, and closes the connection instead of responding. */
    public static Fault disconnectAfter() {
        return new Fault(Map.of("action", "disconnect-after"));
    }

    /** Only requests of this name in Kafka, such as {@code Produce}. */
    public Fault api(String name) {
        return with("api", name);
    }

    /** Only requests for this topic. */
    public Fault topic(String name) {
        return with("topic", name);
    }

    /** Only requests for this partition of the {@link #topic}. */
    public Fault partition(int number) {
        return with("partition", number);
    }

    /** Only requests for this group. */
    public Fault group(String id) {
        return with("group", id);
    }

    /** Only requests with this transactional id. */
    public Fault transactionalId(String id) {
        return with("transactional_id", id);
    }

    /** Only requests with this {@code client.id}. */
    public Fault client(String id) {
        return with("client", id);
    }

    /** Only requests to this broker. */
    public Fault broker(int id) {
        return with("broker", id);
    }

    /** The number of requests to hit, or -1 for all. The default is 1. */
    public Fault count(int count) {
        return with("count", count);
    }

    private Fault with(String name, Object value) {
        Map<String, Object> changed = new HashMap<>(fields);
        changed.put(name, value);
        return new Fault(Map.copyOf(changed));
    }
}
