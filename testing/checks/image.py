"""Runs the image as Testcontainers does, and with the variables of ordinary Compose files. Usage: image.py BINARY."""

from __future__ import annotations

import os
import signal
import sys
import tempfile
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

import image_zookeeper
from brokers import until
from containers import GATEWAY, USER, Container, Engine, consume, prepare, produce
from machine import passed, run

CLUSTER_ID = "4L6g3nShT-eMCtK--X86sw"
CONFLUENT = "/etc/confluent/docker"
PROBES = [
    "nc -z kafka 9092",
    "nc -vz kafka 9092 -w 2",
    "kafka-topics --bootstrap-server kafka:9092 --list",
    "/opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server=PLAINTEXT://kafka:9092",
    "kafka-cluster.sh cluster-id --bootstrap-server kafka:9092",
    "cub kafka-ready -b kafka:9092 1 30",
]
INIT = """
    at='--bootstrap-server kafka:9092'
    kafka-topics.sh $at --create --if-not-exists --topic made --partitions 2 --config retention.ms=-1
    kafka-topics $at --alter --topic made --partitions 3
    kafka-configs $at --alter --entity-type topics --entity-name made --add-config 'cleanup.policy=[compact,delete]'
    kafka-topics $at --describe --topic made | grep compact,delete
    echo k:v | kafka-console-producer $at --topic made --property parse.key=true --property key.separator=:
    kafka-console-consumer $at --topic made --from-beginning --max-messages 1 --group readers | grep -x v
    kafka-consumer-groups $at --list | grep -x readers
    kafka-consumer-groups $at --describe --all-groups | grep readers
    reset="kafka-consumer-groups $at --reset-offsets --to-earliest"
    again="kafka-console-consumer $at --topic made --group readers --max-messages 1 --timeout-ms"
    $reset --group readers --topic made:0,1,2
    test -z "$($again 3000)"
    $reset --all-groups --all-topics --execute
    $again 60000 | grep -x v
    $reset --group readers --topic made --topic other 2>&1 | grep 'one --topic'
    kafka-topics $at --create --topic one
    printf 'a:1\\nb:2\\n' | kafka-console-producer $at --topic one --reader-property parse.key=true \\
        --reader-property key.separator=:
    kafka-console-consumer $at --topic one --partition 0 --offset 1 --max-messages 1 --property key.separator=/ \\
        --formatter-property print.timestamp=true --property print.offset=true --property print.key=true |
        grep -xE 'CreateTime:[0-9]+/Offset:1/b/2'
    kafka-get-offsets $at --topic one | grep -x one:0:2
    kafka-run-class kafka.tools.GetOffsetShell --broker-list kafka:9092 --topic one --time -2 | grep -x one:0:0
    kafka-acls $at --add --allow-principal User:a --producer --topic a. --resource-pattern-type prefixed
    kafka-acls $at --add --deny-principal User:b --cluster
    kafka-acls $at --list --principal User:a | grep -E 'ALLOW +WRITE +TOPIC +a. +PREFIXED'
    kafka-acls $at --list | grep -E 'User:b +DENY +ALL +CLUSTER'
    kafka-acls $at --add --allow-principal User:a --deny-principal User:b --cluster 2>&1 | grep separate
    kafka-configs $at --alter --user late --add-config 'SCRAM-SHA-256=[password=a],SCRAM-SHA-512=[password=b]'
    kafka-topics $at --list | grep -x made
    kafka-topics $at --delete --topic 'ma.*'
    kafka-topics $at --describe --topic made 2>&1 | grep 'does not exist'
    kafka-topics $at --create --topic made --replica-assignment 1 2>&1 | grep 'millrace topic'
"""
DAEMON = """
    at='--bootstrap-server localhost:9092'
    nc -z localhost 9093 && exit 1
    kafka-server-start -daemon /etc/kafka/server.properties
    kafka-topics $at --create --topic made --partitions -1 --replication-factor -1
    behind=$(kafka-topics $at --describe --under-replicated-partitions)
    test -z "$behind"
    nc -z localhost 9093
    nc -z localhost 9094 && exit 1
    kafka-metadata-quorum --bootstrap-controller localhost:9093 describe --status
    echo v | kafka-console-producer $at --topic made --producer-property acks=-1
    kafka-console-consumer $at --topic made --from-beginning --timeout-ms 60000 --max-messages 1 | grep -x v
    kafka-console-consumer $at --topic made --timeout-ms 100
"""


def variables(text: str, prefix: str = "KAFKA_") -> dict[str, str]:
    return dict((prefix + pair).split("=", 1) for pair in text.split())


def round_trip(address: str) -> None:
    produce({"bootstrap.servers": address}, "checked")
    consume({"bootstrap.servers": address}, "checked")


def check_testcontainers(engine: Engine, script: str) -> None:
    """Testcontainers starts a shell, which waits for a script with the address that the engine has assigned."""
    settings = variables("""
        LISTENERS=BROKER://:9093,PLAINTEXT://:9092,CONTROLLER://:9094 INTER_BROKER_LISTENER_NAME=BROKER
        LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
        PROCESS_ROLES=broker,controller CONTROLLER_LISTENER_NAMES=CONTROLLER CONTROLLER_QUORUM_VOTERS=1@localhost:9094
        NODE_ID=1 OFFSETS_TOPIC_REPLICATION_FACTOR=1 OFFSETS_TOPIC_NUM_PARTITIONS=1 GROUP_INITIAL_REBALANCE_DELAY_MS=0
        TRANSACTION_STATE_LOG_REPLICATION_FACTOR=1 TRANSACTION_STATE_LOG_MIN_ISR=1
        LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807
    """)
    waiting = "until [ -f /tmp/start.sh ]; do sleep 0.1; done; /tmp/start.sh"
    writable = {CONFLUENT: engine.volume("confluent")}
    run("cp", "-a", f"{engine.root}{CONFLUENT}/.", writable[CONFLUENT])
    container = Container(engine, "tested", ["sh", "-c", waiting], settings | {"CLUSTER_ID": CLUSTER_ID}, writable)
    advertised = f"PLAINTEXT://{container.address}:9092,BROKER://tested:9093"
    draft = container.tmp / "draft"
    draft.write_text(f"#!/bin/sh -e\nexport KAFKA_ADVERTISED_LISTENERS={advertised}\n{script} \n")
    draft.chmod(0o777)
    draft.rename(container.tmp / "start.sh")
    for line in "Transitioning from RECOVERY to RUNNING", "[KafkaServer id=1] started", "Kafka Server started":
        container.wait_for(line)
    assert f"of cluster {CLUSTER_ID}" in container.output()
    round_trip(f"{container.address}:9092")
    container.stop(signal.SIGKILL)
    passed(f"Testcontainers with {script.split()[-1]}")


def check_three_voters(engine: Engine) -> None:
    """Three nodes of apache/kafka with both roles, and a fourth that is only a broker."""

    def node(number: int) -> Container:
        roles, controller = ("broker,controller", ",CONTROLLER://:9093") if number < 4 else ("broker", "")
        settings = variables(f"""
            NODE_ID={number} PROCESS_ROLES={roles} LISTENERS=HOST://:9092,INSIDE://:19092{controller}
            ADVERTISED_LISTENERS=HOST://localhost:{number}9092,INSIDE://kafka-{number}:19092
            LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,INSIDE:PLAINTEXT,HOST:PLAINTEXT
            CONTROLLER_QUORUM_VOTERS=1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093 CONTROLLER_LISTENER_NAMES=CONTROLLER
            INTER_BROKER_LISTENER_NAME=INSIDE LOG_DIRS=/tmp/kraft-combined-logs DEFAULT_REPLICATION_FACTOR=4
            GROUP_INITIAL_REBALANCE_DELAY_MS=0 OFFSETS_TOPIC_NUM_PARTITIONS=3 HEAP_OPTS=-Xmx512M
            PORT=tcp://10.96.0.7:9092 SERVICE_HOST=10.96.0.7
        """)
        return Container(engine, f"kafka-{number}", variables=settings | {"CLUSTER_ID": CLUSTER_ID})

    nodes = [node(number) for number in range(1, 5)]
    for one in nodes:
        one.wait_for(f"of cluster {CLUSTER_ID}")
    admin = AdminClient({"bootstrap.servers": "kafka-4:19092", "log_level": 0})
    until("four brokers", lambda: sorted(admin.list_topics(timeout=60).brokers) == [1, 2, 3, 4])
    round_trip("kafka-4:19092")
    assert [one.stop() for one in nodes] == [0] * 4
    passed("a Compose file with three voters and a broker")


def check_volume(engine: Engine, name: str, path: str, settings: dict[str, str], port: int) -> None:
    """The records must be in the volume of the Compose file, so that a new container has them."""
    for step in produce, consume:
        container = Container(engine, name, variables=settings, volumes={path: engine.volume(name)})
        container.wait_for("data in")
        step({"bootstrap.servers": f"{name}:{port}"}, "checked")
        assert container.stop() == 0
    passed(f"a Compose file for {name}")


def check_arguments(engine: Engine) -> None:
    for arguments, text in (["id", "-un"], "millrace\n"), (["topic", "--help"], "Usage: millrace topic"):
        container = Container(engine, "command", arguments)
        assert container.process.wait(60) == 0 and text in container.output()
    probed = {"MILLRACE_MONITORING_LISTENER": ":9640"}
    for flags, console in ([], 0), (["--dev"], 200):
        container = Container(engine, "own", ["--advertise", "own:9092", *flags], probed)
        container.wait_for("data in /var/lib/millrace")
        assert (container.status(9640, "/metrics"), container.status(9644, "/")) == (200, console)
        produce({"bootstrap.servers": "own:9092"}, "checked")
        assert container.stop() == 0
    passed("commands, flags, probes and --dev")


def started_with(
    engine: Engine, settings: dict[str, str], volumes: dict[str, Path] | None = None, text: str = "data in"
) -> Container:
    container = Container(engine, "kafka", variables=settings, volumes=volumes)
    container.wait_for(text)
    return container


def brokers_at(address: str, login: dict[str, str] | None = None, seconds: int = 30) -> list[str]:
    """Returns the advertised addresses, or none if the client is not served."""
    admin = AdminClient({"bootstrap.servers": address, "log_level": 0, **(login or {})})
    try:
        return sorted(f"{one.host}:{one.port}" for one in admin.list_topics(timeout=seconds).brokers.values())
    except KafkaException:
        return []


def check_scripts(engine: Engine) -> None:
    """The init container starts first, since it must wait for the broker."""
    init = Container(engine, "init", ["sh", "-exc", INIT + "\n".join(PROBES)])
    settings = variables("""
        ADVERTISED_HOST_NAME=kafka GROUP_INITIAL_REBALANCE_DELAY_MS=0
        AUTHORIZER_CLASS_NAME=standard SUPER_USERS=User:ANONYMOUS
    """)
    broker = started_with(engine, settings)
    assert init.process.wait(180) == 0
    broker.stop()
    failing = "".join(f"timeout 2 {probe} && echo HEALTHY &\n" for probe in PROBES)
    probes = Container(engine, "kafka", ["sh", "-c", failing + "wait"])
    assert probes.process.wait(60) == 0 and "HEALTHY" not in probes.output()
    passed("healthchecks and an init container")


def check_start_scripts(engine: Engine) -> None:
    ensure = engine.volume("steps") / "ensure"
    ensure.write_text("echo ensured\n")
    settings, mounts = {"CUSTOM_INIT_SCRIPT": "echo $UNSET"}, {f"{CONFLUENT}/ensure": ensure}
    for script, text in (
        (f"source {CONFLUENT}/run", "ensured"),
        ("cd /opt/kafka; bin/kafka-server-start.sh ./config/server.properties", "data in"),
        ("kafka-storage format --add-scram 'SCRAM-SHA-256=[name=a,password=b;]'", "semicolons"),
    ):
        container = Container(engine, "kafka", ["bash", "-c", script], settings, mounts)
        container.wait_for(text)
        container.stop(signal.SIGKILL)
    passed("start scripts")


def check_daemon_of_another_user(engine: Engine) -> None:
    volume, usual = engine.volume("any-user"), engine.process["user"]
    volume.chmod((engine.root / "var/lib/millrace").stat().st_mode)
    (volume / ".gitkeep").touch()
    mounts = {"/var/lib/millrace": volume, "/tmp": engine.volume("any-tmp")}
    mounts["/tmp"].chmod(0o1777)
    settings = variables("""
        NODE_ID=1 PROCESS_ROLES=broker,controller LISTENERS=CONTROLLER://:9093,PLAINTEXT://:9092 LOG_DIRS=/tmp/logs
    """)
    engine.process["user"] = {"uid": 1000, "gid": 1000}
    container = Container(engine, "kafka", ["sh", "-exc", DAEMON], settings, mounts)
    engine.process["user"] = usual
    assert container.process.wait(180) == 0 and (volume / "directory.json").exists()
    passed("a daemon of another user, its volume and its controller's port")


def check_addresses(engine: Engine) -> None:
    for settings, expected in (
        ({}, "localhost:9092"),
        (variables("ADVERTISED_HOST_NAME=127.0.0.1 ADVERTISED_PORT=9094"), "127.0.0.1:9094"),
        ({"HOSTNAME_COMMAND": "echo told"}, "told:9092"),
        ({"HOSTNAME_COMMAND": "route -n | awk '/UG[ \\t]/{print $2}'"}, f"{GATEWAY}:9092"),
    ):
        broker = started_with(engine, settings)
        assert brokers_at("kafka:9092") == [expected]
        if not settings:
            script = "millrace topic create near; echo near | millrace produce near"
            neighbour = Container(engine, "client", ["sh", "-ec", script], {"MILLRACE_BOOTSTRAP": "kafka:9092"})
            assert neighbour.process.wait(60) == 0
        broker.stop()
    passed("advertised addresses")


def check_topics_without_boot_id(engine: Engine) -> None:
    engine.proc_options = "subset=pid"
    topics = "ADVERTISED_HOST_NAME=kafka CREATE_TOPICS=orders:4:1;prices:2:1:compact CREATE_TOPICS_SEPARATOR=;"
    broker = started_with(engine, variables(topics))
    engine.proc_options = "rw"
    listed = AdminClient({"bootstrap.servers": "kafka:9092"}).list_topics(timeout=60).topics
    assert [len(listed[name].partitions) for name in ("orders", "prices")] == [4, 2]
    broker.stop()
    passed("initial topics, in a sandbox without a boot id")


def check_logins(engine: Engine) -> None:
    """A mounted file demands the login, and the user is in a variable or a JAAS file."""
    users = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_shop="right";'
    folder = engine.volume("config")
    (folder / "server.properties").write_text("listeners=SASL_PLAINTEXT://:9092\nsasl.enabled.mechanisms=PLAIN\n")
    (folder / "jaas").write_text(f"KafkaServer {{ {users} }};")
    data = {"/var/lib/millrace": engine.volume("users")}
    login = variables("security.protocol=SASL_PLAINTEXT sasl.mechanism=PLAIN sasl.username=shop", "")
    for path, settings in (
        ("/mnt/shared/config", {"KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG": users}),
        ("/bitnami/kafka/config", {"KAFKA_OPTS": "-Djava.security.auth.login.config=/bitnami/kafka/config/jaas"}),
    ):
        broker = started_with(engine, settings, {path: folder} | data)
        assert brokers_at("kafka:9092", login | {"sasl.password": "right"})
        assert not any(brokers_at("kafka:9092", one, 1) for one in ({}, login | {"sasl.password": "wrong"}))
        broker.stop()
    started_with(engine, {}, {"/mnt/shared/config": folder} | data, "`millrace user delete shop`").stop()
    passed("mounted files and JAAS users")


def check_data_folders(engine: Engine) -> None:
    for number, path in enumerate(["/bitnami/kafka/data", "/kafka", "/var/lib/kafka"]):
        started_with(engine, {}, {path: engine.volume(f"place-{number}")}, f"data in {path}").stop()
    upgraded = {"/var/lib/millrace": engine.volume("place-0"), "/kafka": engine.volume("unused")}
    started_with(engine, {}, upgraded, "data in /var/lib/millrace").stop()
    kept = {"/var/lib/kafka/data": engine.volume("kept")}
    started_with(engine, variables("LOG_DIRS=/tmp/logs"), kept, "data in /var/lib/kafka/data").stop()
    for path in "/var/lib/kafka/data", "/bitnami/kafka/data":
        by_shell = Container(engine, "kafka", ["sh", "-c", "exec millrace serve"], {}, {path: engine.volume("kept")})
        by_shell.wait_for(f"data in {path}")
        by_shell.stop()
    started_with(engine, variables("LOG_DIRS=/tmp/logs"), text="/tmp/logs is in no volume").stop(signal.SIGKILL)
    (engine.volume("copied") / "data").mkdir()
    started_with(engine, variables("LOG_DIRS=/var/lib/kafka"), {"/var/lib/kafka": engine.volume("copied")}).stop()
    old, foreign = engine.volume("old"), engine.volume("foreign")
    (old / "meta.properties").touch()
    os.chown(foreign, 1001, 0)
    for folder, text in (old, "Kafka's data"), (foreign, 'user: "1001"'):
        assert started_with(engine, {}, {"/var/lib/kafka/data": folder}, text).process.wait(60) == 1
    passed("volumes, and the refusal of unusable ones")


def check_folder_of_the_host(engine: Engine) -> None:
    """A folder of user 1000 needs no `user`, and the volumes of the image's user stay that user's."""
    for owner in 1000, USER:
        folder = engine.volume(f"of-{owner}")
        os.chown(folder, owner, owner)
        for step in produce, consume:
            broker = started_with(engine, variables("ADVERTISED_HOST_NAME=kafka"), {"/var/lib/kafka/data": folder})
            step({"bootstrap.servers": "kafka:9092"}, "checked")
            # An init process sends signals as the image's user, which needs that as the broker's real user.
            users = run("ps", "-o", "ruid=,euid=", "--ppid", str(broker.process.pid)).split()
            assert users == [str(USER), str(owner)] and broker.stop() == 0
        assert (folder / "directory.json").stat().st_uid == owner
    passed("a folder of the host's first user")


def check_note_in_the_volume(engine: Engine) -> None:
    script = f"kafka-storage random-uuid >/var/lib/kafka/data/clusterID && exec {CONFLUENT}/run"
    broker = Container(engine, "kafka", ["bash", "-c", script], {}, {"/var/lib/kafka/data": engine.volume("noted")})
    broker.wait_for("data in /var/lib/kafka/data")
    assert broker.stop() == 0
    passed("a start script's file beside the data")


def check_zookeeper(engine: Engine) -> None:
    def node(number: int, connect: str) -> Container:
        settings = f"BROKER_ID={number} ZOOKEEPER_CONNECT={connect} ADVERTISED_LISTENERS=PLAINTEXT://old{number}:9092"
        return Container(engine, f"old{number}", variables=variables(settings))

    image_zookeeper.serve(GATEWAY)
    nodes = [node(number, f"{GATEWAY}:2181") for number in range(3)]
    apart, lost = node(3, f"{GATEWAY}/other"), node(4, "localhost:2181")
    for one in *nodes, apart:
        one.wait_for("data in")
    until("one cluster", lambda: brokers_at("old2:9092") == [f"old{number}:9092" for number in range(3)])
    assert brokers_at("old3:9092") == ["old3:9092"]
    assert lost.process.wait(60) == 1 and "MILLRACE_JOIN" in lost.output()
    for one in *nodes, apart:
        one.stop(signal.SIGKILL)
    passed("brokers that share a ZooKeeper")


def check_controller(engine: Engine) -> None:
    common = "CONTROLLER_QUORUM_VOTERS=1@voter:9093 CONTROLLER_LISTENER_NAMES=C GROUP_INITIAL_REBALANCE_DELAY_MS=0"
    voter = Container(
        engine, "voter", (), variables(f"{common} NODE_ID=1 PROCESS_ROLES=controller LISTENERS=C://:9093")
    )
    broker = started_with(engine, variables(f"{common} NODE_ID=2 PROCESS_ROLES=broker LISTENERS=PLAINTEXT://:9092"))
    round_trip("kafka:9092")
    assert brokers_at("kafka:9092") == ["kafka:9092"]
    assert [broker.stop(), voter.stop()] == [0, 0]
    passed("a separate controller")


def check(engine: Engine) -> None:
    check_arguments(engine)
    check_testcontainers(engine, "/etc/kafka/docker/run")
    check_testcontainers(engine, "/etc/confluent/docker/run")
    formatting = "echo 'kafka-storage format -t $(kafka-storage random-uuid)' >>configure"
    check_testcontainers(engine, f"cd {CONFLUENT}; . ./bash-config; {formatting}; ./configure; ./launch")
    confluent = """
        BROKER_ID=1 ZOOKEEPER_CONNECT=zookeeper:2181 ADVERTISED_LISTENERS=PLAINTEXT://cp-kafka:29092,HOST://localhost:9092
        LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT OFFSETS_TOPIC_REPLICATION_FACTOR=1
        JMX_PORT=9101 CONFLUENT_LICENSE_TOPIC_REPLICATION_FACTOR=1
    """
    check_volume(engine, "cp-kafka", "/var/lib/kafka/data", variables(confluent), 29092)
    bitnami = """
        NODE_ID=0 PROCESS_ROLES=controller,broker CONTROLLER_QUORUM_VOTERS=0@bitnami:9093
        LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093 ADVERTISED_LISTENERS=PLAINTEXT://:9092
        LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT CONTROLLER_LISTENER_NAMES=CONTROLLER
        INTER_BROKER_LISTENER_NAME=PLAINTEXT
    """
    check_volume(engine, "bitnami", "/bitnami", variables(bitnami, "KAFKA_CFG_"), 9092)
    check_three_voters(engine)
    check_controller(engine)
    check_zookeeper(engine)
    check_scripts(engine)
    check_start_scripts(engine)
    check_daemon_of_another_user(engine)
    check_addresses(engine)
    check_topics_without_boot_id(engine)
    check_logins(engine)
    check_data_folders(engine)
    check_folder_of_the_host(engine)
    check_note_in_the_volume(engine)


if __name__ == "__main__":
    prepare()
    with tempfile.TemporaryDirectory() as temporary:
        started = Engine(sys.argv[1], Path(temporary))
        try:
            check(started)
        except BaseException:
            started.print_logs()
            raise
