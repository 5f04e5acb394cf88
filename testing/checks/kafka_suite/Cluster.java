package suite;

import java.util.*;
import java.util.concurrent.*;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.message.*;

/**
 * The Millrace processes that stand in for one Kafka cluster. The first broker to start founds it, and the others join.
 */
public class Cluster {
    static final Map<String, Cluster> ALL = new ConcurrentHashMap<>();
    /** How many brokers the test is about to start. */
    public static volatile int plannedBrokers;

    final String id;
    final Map<Integer, Broker> brokers = new ConcurrentSkipListMap<>();
    volatile KafkaConfig controller;
    volatile Broker witness;

    Cluster(String id) {
        this.id = id;
    }

    static Cluster of(String id) {
        return ALL.computeIfAbsent(id, Cluster::new);
    }

    Broker broker(int id) {
        return brokers.computeIfAbsent(id, key -> new Broker(this, key));
    }

    List<Broker> running() {
        return brokers.values().stream().filter(broker -> broker.isUp).toList();
    }

    Broker any() {
        return running().stream()
                .findFirst()
                .orElseThrow(() -> Runner.internals("the controller while no broker runs"));
    }

    List<Broker> processes() {
        List<Broker> all = new ArrayList<>(brokers.values());
        if (witness != null) {
            all.add(witness);
        }
        return all;
    }

    synchronized void start(Broker broker, KafkaConfig config) throws Exception {
        if (broker.isUp) {
            return;
        }
        boolean isNew = broker.process == null;
        broker.start(config);
        if (!isNew) {
            return;
        }
        // Kafka's two brokers have a controller as their third party; Millrace's get a witness.
        if (plannedBrokers == 2 && running().size() == 2 && witness == null) {
            witness = new Broker(this, 9000);
            witness.isWitness = true;
            witness.start(config);
        }
        for (Broker other : running()) {
            await(
                    "broker " + other.id + " to list all brokers",
                    () -> other.metadata(List.of()).brokers().size()
                            >= running().size());
        }
        if (processes().stream().filter(process -> process.isUp).count() >= 3) {
            var request = new DescribeQuorumRequestData()
                    .setTopics(List.of(new DescribeQuorumRequestData.TopicData()
                            .setTopicName("__cluster_metadata")
                            .setPartitions(List.of(new DescribeQuorumRequestData.PartitionData()))));
            await(
                    "three acceptors",
                    () -> broker.<DescribeQuorumResponseData>ask(request, 1)
                                    .topics()
                                    .get(0)
                                    .partitions()
                                    .get(0)
                                    .currentVoters()
                                    .size()
                            >= 3);
        }
        long epoch = epoch();
        for (Broker other : running()) {
            await("the metadata on broker " + other.id, () -> other.epoch() >= epoch);
        }
    }

    long epoch() {
        return running().stream().mapToLong(Broker::epoch).max().orElse(0);
    }

    static void await(String what, Callable<Boolean> isDone) throws Exception {
        for (long end = System.nanoTime() + 40_000_000_000L; !isDone.call(); Thread.sleep(25)) {
            if (System.nanoTime() > end) {
                throw new IllegalStateException("set-up: waited 40 s for " + what);
            }
        }
    }

    void kill() {
        processes().forEach(Broker::kill);
    }
}
