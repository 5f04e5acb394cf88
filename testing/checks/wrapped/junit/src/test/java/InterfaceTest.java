import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import millrace.junit.Fault;
import millrace.junit.Millrace;
import millrace.junit.MillraceException;
import millrace.junit.MillraceTest;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.function.Executable;

/** Tests the installed jar beyond the manual's example. wrappers.py runs a copy outside the checkout. */
@MillraceTest(topics = "orders")
class InterfaceTest {
    static final Duration LONG = Duration.ofSeconds(60);
    static final Duration SHORT = Duration.ofMillis(50);
    static final List<Millrace> STARTED = new ArrayList<>();

    static void assertFails(String cause, Executable call) {
        String message = assertThrows(MillraceException.class, call).getMessage();
        assertTrue(message.contains(cause), message);
    }

    @AfterAll
    static void allHaveStopped() {
        STARTED.forEach(millrace -> assertFalse(Files.exists(millrace.dataDir())));
    }

    @Nested
    class ForEachTest {
        @BeforeEach
        void areNew(Millrace millrace) {
            assertFalse(STARTED.contains(millrace));
            STARTED.add(millrace);
        }

        @RepeatedTest(2)
        void areThoseOfTheSetUp(Millrace millrace) {
            assertSame(STARTED.get(STARTED.size() - 1), millrace);
            assertTrue(Files.exists(millrace.dataDir()));
        }
    }

    @Nested
    @TestInstance(TestInstance.Lifecycle.PER_CLASS)
    @MillraceTest(shared = true)
    class Shared {
        Millrace shared;

        @BeforeAll
        void start(Millrace millrace) {
            shared = millrace;
            STARTED.add(millrace);
        }

        @RepeatedTest(2)
        void loseTheirFaults(Millrace millrace) {
            assertSame(shared, millrace);
            assertEquals(List.of(), millrace.faults());
            millrace.addFault(Fault.disconnectBefore().client("nobody"));
        }
    }

    @Nested
    @MillraceTest(brokers = 3, topics = "orders:1", settings = "node.id=0")
    class ThreeBrokers {
        @Test
        void aLeaderMovesOnlyToARunningBroker(Millrace millrace) {
            assertEquals(List.of(0, 1, 2), millrace.brokers().stream().map(Millrace.Broker::id).toList());
            assertEquals(0, millrace.moveLeader("orders", 0, 0));
            assertNotEquals(0, millrace.moveLeader("orders", 0));
            millrace.pauseBroker(0);
            millrace.resumeBroker(0);
            millrace.killBroker(0);
            assertFails("/leader", () -> millrace.moveLeader("orders", 0, 0));
            millrace.startBroker(0);
            millrace.stopBroker(0);
            assertFails("/brokers/3/pause", () -> millrace.pauseBroker(3));
        }
    }

    @Test
    void faultsAreListedRemovedAndRefused(Millrace millrace) {
        var first = millrace.addFault(Fault.delay(SHORT).client("\"a\\\né").transactionalId("t").broker(1));
        var second = millrace.addFault(Fault.disconnectAfter().api("Produce").topic("orders").partition(0).count(2));
        assertFails("504", () -> millrace.waitForFault(first.id(), 1, SHORT));
        millrace.removeFault(first.id());
        assertEquals(List.of(new Fault.State(second.id(), 0, 2)), millrace.faults());
        assertFails("Prodcue", () -> millrace.addFault(Fault.disconnectAfter().api("Prodcue")));
        millrace.close();
        assertFails("does not answer", millrace::faults);
    }

    @Test
    void waitsEndWithTheirEvents(Millrace millrace) {
        String group = "a b/c";
        var fault = millrace.addFault(Fault.delay(SHORT).api("JoinGroup").group(group));
        var config = Map.<String, Object>of("bootstrap.servers", millrace.bootstrap(), "group.id", group);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            for (int polls = 0; polls < 1200 && consumer.assignment().isEmpty(); polls++) {
                consumer.poll(SHORT);
            }
            assertEquals(1, millrace.waitForFault(fault.id(), 1, LONG).hits());
            millrace.waitForGroup(group, LONG);
            millrace.waitForGroup(group, 1, LONG);
            assertFails("504", () -> millrace.waitForGroup(group, 2, SHORT));
        }
    }

    @Test
    void aFailedStartNamesItsCause() {
        assertFails("num.partitions", () -> Millrace.start("--set=num.partitions=x"));
    }
}
