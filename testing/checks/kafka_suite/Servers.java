package suite;

import java.io.File;
import java.lang.reflect.*;
import java.util.*;
import java.util.concurrent.*;
import kafka.server.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.metadata.*;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.test.KafkaClusterTestKit;
import org.apache.kafka.image.*;
import org.apache.kafka.metadata.*;
import org.apache.kafka.server.authorizer.*;
import org.apache.kafka.server.common.*;
import org.apache.kafka.storage.internals.log.*;
import org.mockito.*;
import scala.Option;
import scala.jdk.javaapi.CollectionConverters;

/**
 * What the patched BrokerServer and ControllerServer do. The parts of a broker that tests use for waiting and for
 * looking up (its metadata, ACLs and logs) are answered over the wire. Any other part ends the test as not applicable.
 */
public class Servers {
    static final Object UNKNOWN = new Object();

    interface Answers {
        Object to(String name, Method method, Object[] arguments) throws Throwable;
    }

    public static Object call(Object self, Method method, Object[] arguments) throws Exception {
        if (self instanceof KafkaClusterTestKit kit) {
            Cluster.plannedBrokers = kit.brokers().size();
            return null;
        }
        if (self instanceof SharedServer && method.getName().equals("raftManager")) {
            return stub(
                    method,
                    (name, client, a) -> !name.equals("client")
                            ? UNKNOWN
                            : stub(
                                    client,
                                    (question, m, b) -> question.equals("leaderAndEpoch")
                                            ? new org.apache.kafka.raft.LeaderAndEpoch(OptionalInt.of(0), 1)
                                            : UNKNOWN));
        }
        if (self instanceof SharedServer shared) {
            Broker broker = Cluster.of(shared.clusterId()).broker(shared.nodeId());
            return stub(
                    method,
                    (name, m, a) -> !name.equals("lastAppliedOffset")
                            ? UNKNOWN
                            : broker.isUp ? broker.epoch() : Long.MAX_VALUE);
        }
        Object result = self instanceof BrokerServer server
                ? broker(server, method, arguments)
                : controller((ControllerServer) self, method);
        if (result == UNKNOWN) {
            throw Runner.internals(self.getClass().getSimpleName() + "." + method.getName());
        }
        return result;
    }

    static Object broker(BrokerServer server, Method method, Object[] arguments) throws Exception {
        Cluster cluster = Cluster.of(server.clusterId());
        KafkaConfig config = server.config();
        Broker broker = cluster.broker(config.nodeId());
        switch (method.getName()) {
            case "startup" -> cluster.start(broker, config);
            case "shutdown" -> broker.stop();
            case "awaitShutdown" -> {}
            default -> {
                return part(broker, config, method.getName(), method, arguments);
            }
        }
        return null;
    }

    static Object part(Broker broker, KafkaConfig config, String part, Method method, Object[] arguments) {
        return switch (part) {
            case "brokerState" ->
                broker.isUp
                        ? BrokerState.RUNNING
                        : broker.process == null ? BrokerState.NOT_RUNNING : BrokerState.SHUTTING_DOWN;
            case "isShutdown" -> !broker.isUp;
            case "config" -> config;
            case "brokerId" -> broker.id;
            case "clusterId" -> broker.cluster.id;
            case "isConsumerGroupProtocolEnabled" -> true;
            case "boundPort" -> {
                Integer port = broker.ports.get(((ListenerName) arguments[0]).value());
                if (port == null) {
                    throw new KafkaException("Broker " + broker.id + " has no port for " + arguments[0]);
                }
                yield port;
            }
            case "socketServer", "dataPlaneRequestProcessor" ->
                stub(method, (name, m, a) -> part(broker, config, name, m, a));
            case "metadataCache" -> stub(method, (name, m, a) -> metadataCache(broker, m, a));
            case "authorizerPlugin" -> authorizerPlugin(method, config, () -> broker);
            case "groupCoordinator", "groupConfigManager" ->
                stub(method, (name, m, a) -> switch (name) {
                    case "groupConfig" ->
                        Optional.of(ownSettings(broker, ConfigResource.Type.GROUP, (String) a[0]))
                                .filter(own -> !own.isEmpty())
                                .map(org.apache.kafka.coordinator.group.GroupConfig::new);
                    case "groupMetadataTopicConfigs" ->
                        internalTopic(m, config.groupCoordinatorConfig().offsetsTopicSegmentBytes());
                    case "partitionFor" ->
                        (a[0].hashCode() & Integer.MAX_VALUE)
                                % config.groupCoordinatorConfig().offsetsTopicPartitions();
                    default -> UNKNOWN;
                });
            case "transactionCoordinator" ->
                stub(method, (name, m, a) -> switch (name) {
                    case "transactionTopicConfigs" -> internalTopic(m, 100 << 20);
                    default -> UNKNOWN;
                });
            case "lifecycleManager" ->
                stub(
                        method,
                        (name, m, a) -> name.equals("initialUnfenceFuture")
                                ? CompletableFuture.completedFuture(null)
                                : UNKNOWN);
            case "replicaManager", "logManager" -> stub(method, (name, m, a) -> replicas(broker, name, m, a));
            default -> UNKNOWN;
        };
    }

    static Object controller(ControllerServer server, Method method) {
        Cluster cluster = Cluster.of(server.clusterId());
        return switch (method.getName()) {
            case "startup" -> {
                cluster.controller = server.config();
                server.socketServerFirstBoundPortFuture().complete(Broker.freePort());
                noteFeatures(server);
                yield null;
            }
            case "shutdown" -> {
                if (cluster.witness != null && cluster.running().isEmpty()) {
                    cluster.witness.kill();
                }
                if (!cluster.running().isEmpty()) {
                    Runner.note("stops a controller");
                }
                yield null;
            }
            case "awaitShutdown" -> null;
            case "authorizerPlugin" -> authorizerPlugin(method, server.config(), cluster::any);
            case "metadataCache" -> stub(method, (name, m, a) -> metadataCache(cluster.any(), m, a));
            case "raftManager" ->
                stub(
                        method,
                        (name, log, a) -> !name.endsWith("Log")
                                ? UNKNOWN
                                : stub(
                                        log,
                                        (question, m, b) -> question.equals("endOffset")
                                                ? new org.apache.kafka.raft.LogOffsetMetadata(cluster.epoch() + 1)
                                                : UNKNOWN));
            case "controller" ->
                stub(method, (name, m, a) -> switch (name) {
                    case "isActive" -> true;
                    case "waitForReadyBrokers" -> CompletableFuture.completedFuture(null);
                    case "findAllTopicIds" -> CompletableFuture.completedFuture(topicIds(cluster));
                    case "findTopicIds" -> {
                        Map<String, Object> found = new HashMap<>();
                        topicIds(cluster)
                                .forEach((topic, id) ->
                                        found.put(topic, org.apache.kafka.controller.ResultOrError.of(id)));
                        yield CompletableFuture.completedFuture(found);
                    }
                    default -> UNKNOWN;
                });
            default -> UNKNOWN;
        };
    }

    /**
     * Millrace has no switches for Kafka's feature levels, so a test that lowers one runs under other conditions than
     * it asks for.
     */
    static void noteFeatures(ControllerServer server) {
        for (var record : server.bootstrapMetadata().records()) {
            if (!(record.message() instanceof FeatureLevelRecord level)) {
                continue;
            }
            short usual = level.name().equals(MetadataVersion.FEATURE_NAME)
                    ? MetadataVersion.latestProduction().featureLevel()
                    : level.name().equals("kraft.version")
                            ? 0
                            : Feature.featureFromName(level.name()).defaultLevel(MetadataVersion.latestProduction());
            if (level.featureLevel() < usual) {
                Runner.note("feature " + level.name() + "=" + level.featureLevel());
            }
        }
    }

    static Map<String, Uuid> topicIds(Cluster cluster) {
        Map<String, Uuid> ids = new HashMap<>();
        cluster.any().metadata(null).topics().forEach(topic -> ids.put(topic.name(), topic.topicId()));
        return ids;
    }

    static Object internalTopic(Method method, int segmentBytes) {
        Map<String, String> settings =
                Map.of("cleanup.policy", "compact", "compression.type", "producer", "segment.bytes", "" + segmentBytes);
        Properties properties = new Properties();
        properties.putAll(settings);
        return method.getReturnType() == Properties.class ? properties : settings;
    }

    /** Puts the question to Kafka's own cache, filled from this broker's Metadata response. */
    static Object metadataCache(Broker broker, Method method, Object[] arguments) throws Throwable {
        switch (method.getName()) {
            case "topicConfig":
                return ownSettings(broker, ConfigResource.Type.TOPIC, (String) arguments[0]);
            case "brokerConfig":
                return ownSettings(broker, ConfigResource.Type.BROKER, "" + arguments[0]);
            case "groupConfig":
                return ownSettings(broker, ConfigResource.Type.GROUP, (String) arguments[0]);
            case "config":
                return ownSettings(
                        broker, ((ConfigResource) arguments[0]).type(), ((ConfigResource) arguments[0]).name());
            case "features",
                    "metadataVersion",
                    "describeClientQuotas",
                    "describeScramCredentials",
                    "getAliveBrokerEpoch":
                return UNKNOWN;
            default:
        }
        MetadataResponseData answer = broker.metadata(null);
        MetadataDelta delta =
                new MetadataDelta.Builder().setImage(MetadataImage.EMPTY).build();
        delta.replay(new FeatureLevelRecord()
                .setName(MetadataVersion.FEATURE_NAME)
                .setFeatureLevel(MetadataVersion.latestProduction().featureLevel()));
        for (Broker other : broker.cluster.brokers.values()) {
            if (other.config == null) {
                continue;
            }
            var record = new RegisterBrokerRecord()
                    .setBrokerId(other.id)
                    .setRack((String) other.config.originals().get("broker.rack"))
                    .setFenced(answer.brokers().find(other.id) == null);
            other.ports.forEach((name, port) -> record.endPoints()
                    .add(new RegisterBrokerRecord.BrokerEndpoint()
                            .setName(name)
                            .setHost("localhost")
                            .setPort(port)));
            delta.replay(record);
        }
        for (var topic : answer.topics()) {
            if (topic.partitions().isEmpty()) {
                continue;
            }
            delta.replay(new TopicRecord().setName(topic.name()).setTopicId(topic.topicId()));
            for (var partition : topic.partitions()) {
                delta.replay(new PartitionRecord()
                        .setTopicId(topic.topicId())
                        .setPartitionId(partition.partitionIndex())
                        .setReplicas(partition.replicaNodes())
                        .setIsr(partition.isrNodes())
                        .setLeader(partition.leaderId())
                        .setLeaderEpoch(partition.leaderEpoch())
                        .setPartitionEpoch(0));
            }
        }
        var cache = new KRaftMetadataCache(broker.id, () -> KRaftVersion.KRAFT_VERSION_0);
        cache.setImage(delta.apply(MetadataProvenance.EMPTY));
        try {
            return method.invoke(cache, arguments);
        } catch (InvocationTargetException error) {
            throw error.getCause();
        }
    }

    static Properties ownSettings(Broker broker, ConfigResource.Type type, String name) {
        var resource = new DescribeConfigsRequestData.DescribeConfigsResource()
                .setResourceType(type.id())
                .setResourceName(name)
                .setConfigurationKeys(null);
        Properties own = new Properties();
        for (var entry : broker.<DescribeConfigsResponseData>ask(
                        new DescribeConfigsRequestData().setResources(List.of(resource)), 4)
                .results()
                .get(0)
                .configs()) {
            String source = DescribeConfigsResponse.ConfigSource.forId(entry.configSource())
                    .name();
            boolean isOwn = type == ConfigResource.Type.BROKER
                    ? source.equals(name.isEmpty() ? "DYNAMIC_DEFAULT_BROKER_CONFIG" : "DYNAMIC_BROKER_CONFIG")
                    : source.equals(type + "_CONFIG");
            if (isOwn && entry.value() != null) {
                own.put(entry.name(), entry.value());
            }
        }
        return own;
    }

    static Object replicas(Broker broker, String name, Method method, Object[] arguments) {
        if (name.equals("liveLogDirs")) {
            List<File> dirs = List.of(broker.data.toFile());
            return method.getReturnType().isInstance(dirs)
                    ? dirs
                    : CollectionConverters.asScala(dirs).toList();
        }
        if (name.equals("logManager")) {
            return stub(method, (n, m, a) -> replicas(broker, n, m, a));
        }
        if (name.equals("metadataCache")) {
            return stub(method, (n, m, a) -> metadataCache(broker, m, a));
        }
        if (name.contains("$default$")) {
            return false;
        }
        if (arguments.length == 0 || !(arguments[0] instanceof TopicPartition partition)) {
            return UNKNOWN;
        }
        return switch (name) {
            case "onlinePartition" -> maybe(method, hasReplica(broker, partition) ? replica(broker, partition) : null);
            case "getPartitionOrException" -> replica(broker, partition);
            case "getLog", "localLog" -> maybe(method, hasReplica(broker, partition) ? log(broker, partition) : null);
            case "localLogOrException" -> log(broker, partition);
            case "getLogConfig" ->
                maybe(
                        method,
                        hasReplica(broker, partition) ? log(broker, partition).config() : null);
            default -> UNKNOWN;
        };
    }

    static boolean hasReplica(Broker broker, TopicPartition partition) {
        return broker.isUp
                && broker
                        .<DescribeLogDirsResponseData>ask(new DescribeLogDirsRequestData().setTopics(null), 4)
                        .results()
                        .stream()
                        .flatMap(dir -> dir.topics().stream())
                        .filter(topic -> topic.name().equals(partition.topic()))
                        .flatMap(topic -> topic.partitions().stream())
                        .anyMatch(replica -> replica.partitionIndex() == partition.partition());
    }

    static MetadataResponseData.MetadataResponsePartition state(Broker broker, TopicPartition partition) {
        return broker
                .metadata(List.of(new MetadataRequestData.MetadataRequestTopic().setName(partition.topic())))
                .topics()
                .iterator()
                .next()
                .partitions()
                .stream()
                .filter(state -> state.partitionIndex() == partition.partition())
                .findFirst()
                .orElse(new MetadataResponseData.MetadataResponsePartition().setLeaderId(-1));
    }

    static Object replica(Broker broker, TopicPartition partition) {
        return stub(kafka.cluster.Partition.class, (name, m, a) -> switch (name) {
            case "isLeader" -> state(broker, partition).leaderId() == broker.id;
            case "getLeaderEpoch" -> state(broker, partition).leaderEpoch();
            case "leaderReplicaIdOpt" ->
                maybe(
                        m,
                        state(broker, partition).leaderId() < 0
                                ? null
                                : state(broker, partition).leaderId());
            case "leaderIdIfLocal" -> maybe(m, state(broker, partition).leaderId() == broker.id ? broker.id : null);
            case "leaderLogIfLocal" ->
                maybe(m, state(broker, partition).leaderId() == broker.id ? log(broker, partition) : null);
            case "inSyncReplicaIds" ->
                CollectionConverters.asScala(state(broker, partition).isrNodes())
                        .toSet();
            case "log" -> maybe(m, log(broker, partition));
            case "localLogOrException" -> log(broker, partition);
            default -> UNKNOWN;
        });
    }

    /** The offsets are the leader's, also for a follower. */
    static UnifiedLog log(Broker broker, TopicPartition partition) {
        return stub(UnifiedLog.class, (name, m, a) -> switch (name) {
            case "logStartOffset" -> offset(broker, partition, -2, 0);
            case "logEndOffset", "highWatermark" -> offset(broker, partition, -1, 0);
            case "lastStableOffset" -> offset(broker, partition, -1, 1);
            case "config" -> new LogConfig(ownSettings(broker, ConfigResource.Type.TOPIC, partition.topic()));
            case "parentDir" -> broker.data.toString();
            default -> UNKNOWN;
        });
    }

    static long offset(Broker broker, TopicPartition partition, long which, int isolation) {
        var request = new ListOffsetsRequestData()
                .setReplicaId(-1)
                .setIsolationLevel((byte) isolation)
                .setTopics(List.of(new ListOffsetsRequestData.ListOffsetsTopic()
                        .setName(partition.topic())
                        .setPartitions(List.of(new ListOffsetsRequestData.ListOffsetsPartition()
                                .setPartitionIndex(partition.partition())
                                .setTimestamp(which)))));
        return broker.cluster
                .brokers
                .getOrDefault(state(broker, partition).leaderId(), broker)
                .<ListOffsetsResponseData>ask(request, 7)
                .topics()
                .get(0)
                .partitions()
                .get(0)
                .offset();
    }

    @SuppressWarnings("unchecked")
    static Object authorizerPlugin(Method method, KafkaConfig config, Callable<Broker> broker) {
        if (Broker.text(config.originals().getOrDefault("authorizer.class.name", ""))
                .isEmpty()) {
            return maybe(method, null);
        }
        Authorizer authorizer = stub(Authorizer.class, (name, m, a) -> switch (name) {
            case "acls" ->
                DescribeAclsResponse.aclBindings(broker.call()
                        .<DescribeAclsResponseData>ask(
                                new DescribeAclsRequest.Builder((AclBindingFilter) a[0])
                                        .build()
                                        .data(),
                                3)
                        .resources());
            case "createAcls" ->
                broker
                        .call()
                        .<CreateAclsResponseData>ask(
                                new CreateAclsRequestData()
                                        .setCreations(((List<AclBinding>) a[1])
                                                .stream()
                                                        .map(CreateAclsRequest::aclCreation)
                                                        .toList()),
                                3)
                        .results()
                        .stream()
                        .map(result -> CompletableFuture.completedFuture(
                                result.errorCode() == 0
                                        ? AclCreateResult.SUCCESS
                                        : new AclCreateResult(Errors.forCode(result.errorCode())
                                                .exception(result.errorMessage()))))
                        .toList();
            case "deleteAcls" ->
                broker
                        .call()
                        .<DeleteAclsResponseData>ask(
                                new DeleteAclsRequestData()
                                        .setFilters(((List<AclBindingFilter>) a[1])
                                                .stream()
                                                        .map(DeleteAclsRequest::deleteAclsFilter)
                                                        .toList()),
                                3)
                        .filterResults()
                        .stream()
                        .map(result -> CompletableFuture.completedFuture(
                                result.errorCode() == 0
                                        ? new AclDeleteResult(List.of())
                                        : new AclDeleteResult(Errors.forCode(result.errorCode())
                                                .exception(result.errorMessage()))))
                        .toList();
            default -> UNKNOWN;
        });
        return maybe(method, Plugin.wrapInstance(authorizer, null, "authorizer.class.name"));
    }

    static Object maybe(Method method, Object value) {
        return method.getReturnType() == Optional.class ? Optional.ofNullable(value) : Option.apply(value);
    }

    static Object stub(Method source, Answers answers) {
        return stub(source.getReturnType(), answers);
    }

    static <T> T stub(Class<T> type, Answers answers) {
        String maker = Modifier.isFinal(type.getModifiers()) ? MockMakers.INLINE : MockMakers.SUBCLASS;
        return Mockito.mock(
                type, Mockito.withSettings().mockMaker(maker).stubOnly().defaultAnswer(call -> {
                    String name = call.getMethod().getName();
                    Object result = name.equals("toString")
                            ? type.getSimpleName()
                            : answers.to(name, call.getMethod(), call.getRawArguments());
                    if (result == UNKNOWN) {
                        throw Runner.internals(type.getSimpleName() + "." + name);
                    }
                    return result;
                }));
    }
}
