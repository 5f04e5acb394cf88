import java.io.File;
import java.io.FileReader;
import java.net.InetSocketAddress;
import java.util.Properties;
import kafka.server.KafkaConfig;
import kafka.server.KafkaServer;
import org.apache.kafka.common.utils.Time;
import org.apache.zookeeper.server.ServerCnxnFactory;
import org.apache.zookeeper.server.ZooKeeperServer;

/** `OldKafka FOLDER PORT FILE...` runs ZooKeeper, and a broker of Kafka 2.8 to 3.9 for each file of settings. */
public class OldKafka {
    public static void main(String[] arguments) throws Exception {
        var folder = new File(arguments[0]);
        var address = new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[1]));
        ServerCnxnFactory.createFactory(address, 0).startup(new ZooKeeperServer(folder, folder, 3000));
        for (int at = 2; at < arguments.length; at++) {
            var settings = new Properties();
            settings.load(new FileReader(arguments[at]));
            new KafkaServer(new KafkaConfig(settings), Time.SYSTEM, scala.Option.empty(), false).startup();
        }
        System.out.println("all brokers run");
    }
}
