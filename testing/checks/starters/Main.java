import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts an image with Testcontainers, writes a record, and prints what a group reads. Usage: IMAGE [confluent] */
public class Main {
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(arguments[0]);
        if (List.of(arguments).contains("confluent")) {
            try (var kafka = new ConfluentKafkaContainer(image.asCompatibleSubstituteFor("confluentinc/cp-kafka"))) {
                kafka.start();
                roundTrip(kafka.getBootstrapServers());
            }
        } else {
            try (var kafka = new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka"))) {
                kafka.start();
                roundTrip(kafka.getBootstrapServers());
            }
        }
    }

    static void roundTrip(String bootstrap) throws Exception {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", bootstrap, "group.id", "java", "auto.offset.reset", "earliest");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            producer.send(new ProducerRecord<>("checked", "a record")).get();
            consumer.subscribe(List.of("checked"));
            consumer.poll(Duration.ofSeconds(60)).forEach(record -> System.out.println("read: " + record.value()));
        }
    }
}
