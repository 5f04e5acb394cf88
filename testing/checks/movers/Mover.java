import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Kafka's clients with their defaults, as `adoption_move.py` describes them. */
public class Mover {
    static String bootstrap, topic;
    static volatile boolean writes = true;

    static KafkaProducer<String, String> producer(Map<String, Object> settings) {
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    static void pause() {
        java.util.concurrent.locks.LockSupport.parkNanos(50_000_000);
    }

    static void produce() {
        try (var producer = producer(Map.of("bootstrap.servers", bootstrap))) {
            for (int number = 0; writes; number++, pause()) {
                String value = "p" + number;
                producer.send(new ProducerRecord<>(topic, number % 3, null, value), (done, error) ->
                    System.out.println(error == null ? "acked " + value : "failed " + error));
            }
        }
    }

    static void transact() {
        for (int number = 0; writes; number++) {
            var producer = producer(Map.of("bootstrap.servers", bootstrap, "transactional.id", topic));
            try {
                producer.initTransactions();
                for (; writes; pause()) {
                    try {
                        producer.beginTransaction();
                        producer.send(new ProducerRecord<>(topic, 0, null, "t" + number + "a"));
                        producer.send(new ProducerRecord<>(topic, 1, null, "t" + number + "b"));
                        producer.commitTransaction();
                        System.out.println("committed t" + number++);
                    } catch (KafkaException error) {
                        System.out.println("error " + error + " " + error.getCause());
                        producer.abortTransaction();
                    }
                }
            } catch (KafkaException | IllegalStateException error) {
                System.out.println("fatal " + error);
            }
            producer.close(Duration.ZERO);
        }
    }

    static void consume() {
        var settings = Map.<String, Object>of(
            "bootstrap.servers", bootstrap, "group.id", topic,
            "auto.offset.reset", "latest", "isolation.level", "read_committed");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println("read " + record.value()));
        }
    }

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        topic = arguments[1];
        var writers = List.of(new Thread(Mover::produce), new Thread(Mover::transact));
        writers.forEach(Thread::start);
        new Thread(Mover::consume).start();
        System.in.read();
        writes = false;
        for (var writer : writers) {
            writer.join();
        }
        System.out.println("done");
    }
}
