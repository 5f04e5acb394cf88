package shop;

import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.beans.factory.annotation.*;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.*;
import org.springframework.kafka.config.TopicBuilder;
import org.springframework.kafka.core.*;
import org.springframework.stereotype.Component;

/** Declares topics, copies `in` to `out` in transactions of which some roll back, and retries `jobs` through topics. */
@SpringBootApplication
public class Shop {
    public static void main(String[] args) {
        SpringApplication.run(Shop.class, args);
    }

    @Bean
    KafkaAdmin.NewTopics topics() {
        return new KafkaAdmin.NewTopics(TopicBuilder.name("in").partitions(4).config("retention.ms", "86400000").build(),
            TopicBuilder.name("out").partitions(3).replicas(3).config("compression.type", "zstd")
                .config("min.insync.replicas", "2").build());
    }

    @Component
    static class Listeners {
        @Autowired KafkaTemplate<String, String> template;
        final Set<String> failed = ConcurrentHashMap.newKeySet();

        @KafkaListener(topics = "in", groupId = "copy", concurrency = "2", batch = "true", properties = "group.protocol=consumer")
        void copy(List<String> values) {
            values.forEach(value -> template.send("out", value, value));
            if (values.stream().anyMatch(value -> value.endsWith("01") && failed.add(value))) {
                // The broker must have the records, or it would have nothing to abort.
                template.flush();
                throw new IllegalStateException("a planned rollback");
            }
        }

        @RetryableTopic(attempts = "3")
        @KafkaListener(topics = "jobs", groupId = "jobs")
        void work(String value) {
            if (value.endsWith("3")) throw new IllegalArgumentException("a planned failure");
        }
    }
}
