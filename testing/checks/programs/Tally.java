import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.FileReader;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.StreamsGroupMemberAssignment.TaskIds;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;

/**
 * A Kafka Streams application that counts the numbers in `in` by their remainder. For each number it writes
 * "NUMBER COUNT" to `out`. Its arguments are `count` and a file of properties. With `watch` instead, it prints a
 * description of the application's group twice a second.
 */
public class Tally {
    private static final String GROUP = "tally";
    private static final int KEYS = 20;

    public static void main(String[] args) throws Exception {
        var properties = new Properties();
        try (var reader = new FileReader(args[1])) {
            properties.load(reader);
        }
        if (args[0].equals("watch")) watch(Admin.create(properties));
        else count(properties);
    }

    private static void count(Properties properties) {
        var text = Serdes.String();
        var builder = new StreamsBuilder();
        builder.stream("in", Consumed.with(text, text))
            .groupBy((key, number) -> String.valueOf(Integer.parseInt(number) % KEYS), Grouped.with("keys", text, text))
            .aggregate(() -> "none 0", (key, number, last) -> number + " " + (Long.parseLong(last.split(" ")[1]) + 1),
                Materialized.as("counts"))
            .toStream().to("out");
        properties.put("default.key.serde", text.getClass());
        properties.put("default.value.serde", text.getClass());
        var streams = new KafkaStreams(builder.build(), properties);
        // A replaced thread would hide an answer that the client takes for fatal.
        streams.setUncaughtExceptionHandler(failure -> {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
            return null;
        });
        streams.start();
    }

    private static void watch(Admin admin) throws Exception {
        var json = new ObjectMapper();
        while (true) {
            try {
                var group = admin.describeStreamsGroups(List.of(GROUP)).all().get().get(GROUP);
                var types = admin.listGroups().valid().get().stream().filter(listed -> listed.groupId().equals(GROUP))
                    .map(listed -> listed.type().orElseThrow().toString());
                var members = group.members().stream().map(member -> Map.of("client", member.clientId(),
                    "active", names(member.assignment().activeTasks()),
                    "standby", names(member.assignment().standbyTasks())));
                System.out.println(json.writeValueAsString(Map.of("types", types.toList(), "members", members.toList(),
                    "state", group.groupState().toString(), "coordinator", group.coordinator().id())));
            } catch (ExecutionException failure) {
                System.out.println(failure.getCause());
            }
            Thread.sleep(500);
        }
    }

    private static List<String> names(List<TaskIds> tasks) {
        return tasks.stream().flatMap(ids -> ids.partitions().stream().map(at -> ids.subtopologyId() + "_" + at)).toList();
    }
}
