// A worker of the check of queues, with Kafka's share consumer. `queues.py` describes it.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.Socket;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

public class Worker {
  static AcknowledgeType run(int port, String job) {
    try (var database = new Socket("127.0.0.1", port)) {
      database.getOutputStream().write(("java " + job + "\n").getBytes());
      var answer = new BufferedReader(new InputStreamReader(database.getInputStream())).readLine();
      return "0".equals(answer) ? AcknowledgeType.ACCEPT : "65".equals(answer) ? AcknowledgeType.REJECT : AcknowledgeType.RELEASE;
    } catch (IOException outage) {
      return AcknowledgeType.RELEASE;
    }
  }

  public static void main(String[] args) {
    boolean hasDefaults = args.length > 3;
    Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", args[0], "group.id", args[1]));
    if (!hasDefaults) {
      config.putAll(Map.of("share.acknowledgement.mode", "explicit", "max.poll.records", 10));
    }
    try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of(args[1]));
      while (true) {
        for (var job : consumer.poll(Duration.ofSeconds(1))) {
          var outcome = run(Integer.parseInt(args[2]), job.value());
          if (!hasDefaults) {
            consumer.acknowledge(job, outcome);
          }
        }
      }
    }
  }
}
