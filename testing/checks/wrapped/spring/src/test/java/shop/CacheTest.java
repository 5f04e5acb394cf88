package shop;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;

import java.nio.file.Files;
import java.util.List;
import millrace.junit.Fault;
import millrace.junit.Millrace;
import millrace.junit.MillraceTest;
import org.junit.jupiter.api.ClassOrderer;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestClassOrder;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.test.annotation.DirtiesContext;

/** The brokers follow Spring's cache of contexts, from class to class. */
@TestClassOrder(ClassOrderer.OrderAnnotation.class)
class CacheTest {
    static Millrace first;

    @Nested
    @Order(1)
    @SpringBootTest(properties = "spring.kafka.bootstrap-servers=replaced.invalid:1")
    @MillraceTest(topics = "a")
    class First {
        @Test
        void getsBrokers(Millrace millrace, @Value("${spring.kafka.bootstrap-servers}") String bootstrap) {
            assertEquals(millrace.bootstrap(), bootstrap);
            millrace.addFault(Fault.disconnectBefore().client("nobody"));
            first = millrace;
        }
    }

    @Nested
    @Order(2)
    @SpringBootTest(properties = "spring.kafka.bootstrap-servers=replaced.invalid:1")
    @MillraceTest(topics = "b")
    class OtherOptions {
        @Test
        void getsOtherBrokers(@Autowired Millrace millrace) {
            assertNotSame(first, millrace);
        }
    }

    @Nested
    @Order(3)
    @SpringBootTest(properties = "spring.kafka.bootstrap-servers=replaced.invalid:1")
    @MillraceTest(topics = "a")
    class EqualOptions {
        @Test
        @DirtiesContext
        void getsTheRunningBrokersWithoutTheFault(Millrace millrace) {
            assertSame(first, millrace);
            assertEquals(List.of(), millrace.faults());
        }
    }

    @Nested
    @Order(4)
    class Afterwards {
        @Test
        void theBrokersHaveEndedWithTheirContext() {
            assertFalse(Files.exists(first.dataDir()));
        }
    }
}
