package suite;

import java.io.*;
import java.net.*;
import java.nio.ByteBuffer;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.Endpoint;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.*;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.security.auth.*;
import org.apache.kafka.common.utils.Utils;

/** One `millrace serve`, configured from the properties that the test gave to a Kafka broker. */
class Broker {
    /** Keys about the controller and the links between Kafka's brokers. */
    static final String DROPPED =
            "process\\.roles|controller\\..*|metadata\\.log\\.dir|log\\.dirs?|broker\\.id|.*inter\\.broker\\..*"
                    + "|sasl\\.mechanism\\.controller\\.protocol"
                    + "|listener\\.name\\.controller\\..*|early\\.start\\.listeners";
    /** Keys that Kafka's controller applies, and that a test may therefore give to the controller alone. */
    static final List<String> OF_CONTROLLER = List.of(
            "num.partitions",
            "default.replication.factor",
            "delete.topic.enable",
            "min.insync.replicas",
            "auto.leader.rebalance.enable",
            "leader.imbalance.check.interval.seconds");

    static final String PLUG_INS =
            ".*policy\\.class\\.name|metric\\.reporters|kafka\\.metrics\\.reporters|client\\.quota\\.callback\\.class"
                    + "|remote\\.log\\..*\\.class\\.name|.*principal\\.builder\\.class"
                    + "|.*callback\\.handler\\.class|config\\.providers";
    static final InetAddress LOOPBACK = InetAddress.getLoopbackAddress();
    static int lastPort;

    final Cluster cluster;
    final int id;
    final int peerPort = freePort();
    final int monitoringPort = freePort();
    /** By listener name, the ports that clients are told. */
    final Map<String, Integer> ports = new LinkedHashMap<>();

    final List<Closeable> relays = new ArrayList<>();
    volatile Process process;
    volatile boolean isUp;
    boolean isWitness;
    boolean needsLogin;
    int ownPort;
    Path home;
    Path data;
    KafkaConfig config;

    Broker(Cluster cluster, int id) {
        this.cluster = cluster;
        this.id = id;
    }

    static synchronized int freePort() {
        for (int tries = 0; tries < 1000; tries++) {
            int port = 20000 + lastPort++ % 1000;
            try (var tcp = new ServerSocket(port, 1, LOOPBACK);
                    var udp = new DatagramSocket(port, LOOPBACK)) {
                return port;
            } catch (IOException taken) {
                continue;
            }
        }
        throw new IllegalStateException("set-up: no free port");
    }

    static String text(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        if (value instanceof Class<?> type) {
            return type.getName();
        }
        if (value instanceof Collection<?> list) {
            return list.stream().map(Broker::text).collect(Collectors.joining(","));
        }
        return String.valueOf(value);
    }

    Properties settings() throws Exception {
        Properties settings = new Properties();
        config.originals().forEach((key, value) -> {
            if (value != null && !key.matches(DROPPED)) {
                settings.put(key, text(value));
            }
            if (value != null && key.matches(PLUG_INS) && !text(value).isEmpty()) {
                Runner.note("plug-in " + key);
            }
        });
        for (String key : OF_CONTROLLER) {
            Object value = cluster.controller == null
                    ? null
                    : cluster.controller.originals().get(key);
            if (value != null) {
                settings.putIfAbsent(key, text(value));
            }
        }
        settings.putIfAbsent("default.replication.factor", "1");
        settings.putIfAbsent("num.network.threads", "2");
        if (config.logDirs().size() > 1) {
            Runner.note("several log dirs");
        }
        data = isWitness
                ? home.resolve("data")
                : Path.of(config.logDirs().get(0)).toAbsolutePath();
        for (String kafkas : List.of("meta.properties", "bootstrap.checkpoint", "__cluster_metadata-0")) {
            Utils.delete(data.resolve(kafkas).toFile());
        }
        settings.putAll(Map.of(
                "log.dir",
                data.toString(),
                "node.id",
                "" + id,
                "cluster.id",
                cluster.id,
                "admin.listener",
                "",
                "peer.listener",
                "127.0.0.1:" + peerPort,
                "peer.tls",
                "off",
                "monitoring.listener",
                "127.0.0.1:" + monitoringPort));
        if (isWitness) {
            settings.put("broker.role", "witness");
        }
        String seeds = cluster.processes().stream()
                .filter(other -> other != this && other.process != null)
                .map(other -> "127.0.0.1:" + other.peerPort)
                .collect(Collectors.joining(","));
        if (!seeds.isEmpty()) {
            settings.put("cluster.join", seeds);
        }
        addListeners(settings);
        return settings;
    }

    void addListeners(Properties settings) throws Exception {
        List<String> bound = new ArrayList<>();
        List<String> advertised = new ArrayList<>();
        List<String> protocols = new ArrayList<>();
        Object anyBuilder = settings.remove("principal.builder.class");
        ownPort = 0;
        for (Endpoint listener : scala.jdk.javaapi.CollectionConverters.asJava(config.listeners())) {
            String name = listener.listener();
            if (config.controllerListenerNames().contains(name)) {
                continue;
            }
            if (listener.port() > 0 && !isWitness) {
                ports.put(name, listener.port());
            }
            int port = ports.computeIfAbsent(name, key -> freePort());
            int boundPort = port;
            SecurityProtocol protocol = listener.securityProtocol();
            // A test's principal builder names a user for each listener. A relay logs the listener's clients in as that
            // user.
            Object ownBuilder =
                    settings.remove("listener.name." + name.toLowerCase(Locale.ROOT) + ".principal.builder.class");
            String builder = (String) (ownBuilder != null ? ownBuilder : anyBuilder);
            if (builder != null && protocol == SecurityProtocol.PLAINTEXT) {
                KafkaPrincipal user = Utils.newInstance(builder, KafkaPrincipalBuilder.class)
                        .build(new PlaintextAuthenticationContext(LOOPBACK, name));
                if (!user.getPrincipalType().equals("User")) {
                    throw Runner.internals("a principal builder with the type " + user.getPrincipalType());
                }
                if (!user.equals(KafkaPrincipal.ANONYMOUS)) {
                    boundPort = freePort();
                    protocol = SecurityProtocol.SASL_PLAINTEXT;
                    addLogin(settings, name, user.getName());
                    relays.add(new Relay(port, boundPort, user.getName()));
                }
            }
            bound.add(name + "://127.0.0.1:" + boundPort);
            advertised.add(name + "://localhost:" + port);
            protocols.add(name + ":" + protocol);
            if (protocol == SecurityProtocol.PLAINTEXT) {
                ownPort = port;
            }
        }
        // The harness looks at the cluster through a listener of its own, if the test's would refuse it.
        needsLogin = !settings.getProperty("authorizer.class.name", "").isEmpty();
        if (needsLogin || ownPort == 0) {
            ownPort = freePort();
            bound.add("SUITE://127.0.0.1:" + ownPort);
            advertised.add("SUITE://localhost:" + ownPort);
            protocols.add(needsLogin ? "SUITE:SASL_PLAINTEXT" : "SUITE:PLAINTEXT");
        }
        if (needsLogin) {
            addLogin(settings, "SUITE", "suite");
            settings.merge("super.users", "User:suite", (theirs, ours) -> theirs + ";" + ours);
        }
        settings.putAll(Map.of(
                "listeners",
                String.join(",", bound),
                "advertised.listeners",
                String.join(",", advertised),
                "listener.security.protocol.map",
                String.join(",", protocols)));
    }

    static void addLogin(Properties settings, String listener, String user) {
        String prefix = "listener.name." + listener.toLowerCase(Locale.ROOT);
        settings.put(prefix + ".sasl.enabled.mechanisms", "PLAIN");
        settings.put(
                prefix + ".plain.sasl.jaas.config",
                "org.apache.kafka.common.security.plain.PlainLoginModule required user_" + user + "=\"suite\";");
    }

    void start(KafkaConfig config) throws Exception {
        this.config = config;
        if (home == null) {
            home = Files.createTempDirectory("millrace-" + id + "-");
        }
        try (var file = Files.newOutputStream(home.resolve("server.properties"))) {
            settings().store(file, null);
        }
        var command = new ProcessBuilder(
                        System.getProperty("suite.binary"),
                        "serve",
                        "--config",
                        home.resolve("server.properties").toString())
                .directory(home.toFile())
                .redirectErrorStream(true)
                .redirectOutput(
                        ProcessBuilder.Redirect.appendTo(home.resolve("log").toFile()));
        command.environment().clear();
        String jaas = System.getProperty("java.security.auth.login.config");
        if (jaas != null && new File(jaas).exists()) {
            command.environment().put("KAFKA_OPTS", "-Djava.security.auth.login.config=" + jaas);
        }
        boolean isNew = process == null;
        int seen = log().length();
        process = command.start();
        // A restarted broker without a majority waits for the brokers that the test has yet to start.
        if (!isNew
                && cluster.processes().stream()
                                        .filter(other -> other == this || other.isUp)
                                        .count()
                                * 2
                        <= cluster.processes().size()) {
            isUp = true;
            return;
        }
        Cluster.await("broker " + id + " to listen", () -> {
            if (process.isAlive()) {
                return log().indexOf("listening on ", seen) >= 0;
            }
            String said = log().substring(seen)
                    .lines()
                    .filter(line -> !line.matches(".* (INFO|WARN) .*"))
                    .collect(Collectors.joining(" "));
            Runner.note(
                    said.contains("`authorizer.class.name` is")
                            ? "internals an authorizer written in Java"
                            : "refused to start");
            throw new IllegalStateException("Millrace refused to start: " + said);
        });
        Cluster.await("broker " + id + " to be ready", () -> get("/health/ready") != null);
        isUp = true;
    }

    void stop() throws Exception {
        if (!isUp) {
            return;
        }
        noteDeath();
        isUp = false;
        // After the test's own body there is nothing to hand over.
        if (!Runner.isTearingDown) {
            process.destroy();
        }
        if (!Runner.isTearingDown && !process.waitFor(60, TimeUnit.SECONDS)) {
            Runner.note("broker did not stop in 60 s");
        }
        kill();
    }

    void noteDeath() {
        if (isUp && !process.isAlive()) {
            Runner.note("BROKER DIED with " + process.exitValue());
        }
    }

    void kill() {
        isUp = false;
        if (process != null) {
            process.destroyForcibly().onExit().join();
        }
        relays.forEach(relay -> Utils.closeQuietly(relay, "relay"));
        relays.clear();
    }

    String log() {
        try (var file = new FileInputStream(home.resolve("log").toFile())) {
            return new String(file.readAllBytes());
        } catch (IOException | NullPointerException none) {
            return "";
        }
    }

    String get(String path) {
        try (var socket = new Socket(LOOPBACK, monitoringPort)) {
            socket.setSoTimeout(20_000);
            socket.getOutputStream()
                    .write(("GET " + path + " HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n").getBytes());
            String answer = new String(socket.getInputStream().readAllBytes());
            return answer.startsWith("HTTP/1.1 200") ? answer : null;
        } catch (IOException notYet) {
            return null;
        }
    }

    /** The number of metadata changes that the broker has applied. */
    long epoch() {
        return Objects.requireNonNullElse(get("/metrics"), "")
                .lines()
                .filter(line -> line.startsWith("millrace_metadata_epoch"))
                .mapToLong(line -> (long) Double.parseDouble(line.substring(line.lastIndexOf(' ') + 1)))
                .findFirst()
                .orElse(0);
    }

    MetadataResponseData metadata(List<MetadataRequestData.MetadataRequestTopic> topics) {
        return ask(new MetadataRequestData().setTopics(topics).setAllowAutoTopicCreation(false), 12);
    }

    /** Sends one request to this broker; to another one while this one is stopped. */
    <T> T ask(ApiMessage request, int version) {
        if (!isUp) {
            return cluster.any().ask(request, version);
        }
        try (var socket = new Socket(LOOPBACK, ownPort)) {
            socket.setSoTimeout(40_000);
            if (needsLogin) {
                logIn(socket, "suite");
            }
            return exchange(socket, request, version);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    static void logIn(Socket socket, String user) throws IOException {
        exchange(socket, new SaslHandshakeRequestData().setMechanism("PLAIN"), 1);
        SaslAuthenticateResponseData answer = exchange(
                socket, new SaslAuthenticateRequestData().setAuthBytes(("\0" + user + "\0suite").getBytes()), 1);
        if (answer.errorCode() != 0) {
            throw new IOException("set-up: login of " + user + ": " + answer.errorMessage());
        }
    }

    @SuppressWarnings("unchecked")
    static <T> T exchange(Socket socket, ApiMessage request, int version) throws IOException {
        var header = new RequestHeader(ApiKeys.forId(request.apiKey()), (short) version, "suite", 1);
        ByteBuffer body = RequestUtils.serialize(header.data(), header.headerVersion(), request, (short) version);
        socket.getOutputStream()
                .write(ByteBuffer.allocate(4 + body.remaining())
                        .putInt(body.remaining())
                        .put(body)
                        .array());
        var in = new DataInputStream(socket.getInputStream());
        return (T) AbstractResponse.parseResponse(ByteBuffer.wrap(in.readNBytes(in.readInt())), header)
                .data();
    }
}
