import java.io.File;
import java.io.FileReader;
import java.util.Properties;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.ConfigurationUtils;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * A Flink job that copies `in` to `out` exactly once. Its arguments are the properties of Flink and of the clients.
 * The file `fail` fails a task, and `stop` ends the job with a savepoint.
 */
public class Copy {
    public static void main(String[] args) throws Exception {
        Properties flink = load(args[0]), client = load(args[1]);
        var source = KafkaSource.<String>builder().setProperties(client).setTopics("in").setGroupId("copy")
            .setValueOnlyDeserializer(new SimpleStringSchema()).build();
        var sink = KafkaSink.<String>builder().setKafkaProducerConfig(client).setTransactionalIdPrefix("copy")
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE).setProperty("transaction.timeout.ms", "900000")
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder().setTopic("out")
                .setValueSerializationSchema(new SimpleStringSchema()).build());
        if (flink.get("copy.naming") instanceof String naming) {
            // Connectors before 4.0 lack this class.
            Class<?> kind = Class.forName("org.apache.flink.connector.kafka.sink.TransactionNamingStrategy");
            sink.getClass().getMethod("setTransactionNamingStrategy", kind).invoke(sink, kind.getField(naming).get(null));
        }
        var environment = StreamExecutionEnvironment.createLocalEnvironment(2, ConfigurationUtils.createConfiguration(flink));
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "in").uid("in").map(value -> {
            if (new File("fail").delete()) throw new IllegalStateException("a planned failure");
            return value;
        }).sinkTo(sink.build()).uid("out");
        var job = environment.executeAsync();
        var result = job.getJobExecutionResult();
        try {
            while (!result.isDone() && !new File("stop").delete()) Thread.sleep(100);
            if (result.isDone()) result.get();
            job.stopWithSavepoint(false, new File("savepoints").toURI().toString(), SavepointFormatType.CANONICAL).get();
        } catch (Exception failure) {
            failure.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    private static Properties load(String file) throws Exception {
        var properties = new Properties();
        try (var reader = new FileReader(file)) {
            properties.load(reader);
        }
        return properties;
    }
}
