import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Kafka's producers, behind the lines that `Piped` in conditional_clients.py describes. */
public class Writers {
    public static void main(String[] arguments) {
        var producers = new HashMap<String, KafkaProducer<String, String>>();
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            String[] words = input.nextLine().split(" ");
            var producer = producers.computeIfAbsent(words[0], writer -> new KafkaProducer<>(
                Map.<String, Object>of(
                    "bootstrap.servers", arguments[0],
                    "enable.idempotence", arguments[1],
                    "batch.size", arguments[2],
                    "compression.type", words[1],
                    "linger.ms", 0),
                new StringSerializer(), new StringSerializer()));
            var record = new ProducerRecord<>(words[2], words[3], words[4]);
            for (int at = 5; at < words.length; at += 2) {
                record.headers().add(words[at], words[at + 1].getBytes());
            }
            producer.send(record, (done, error) ->
                System.out.println(record.value() + " " + (error == null ? done.offset() : error)));
        }
    }
}
