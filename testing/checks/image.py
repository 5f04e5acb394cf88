"""Runs the image as Testcontainers does, and with the variables of ordinary Compose files. Usage: image.py BINARY."""

from __future__ import annotations

import signal
import sys
import tempfile
from pathlib import Path

from confluent_kafka.admin import AdminClient

from brokers import until
from containers import Container, Engine, consume, prepare, produce
from machine import passed

CLUSTER_ID = "4L6g3nShT-eMCtK--X86sw"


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
    container = Container(engine, "tested", ["sh", "-c", waiting], settings | {"CLUSTER_ID": CLUSTER_ID})
    advertised = f"PLAINTEXT://{container.address}:9092,BROKER://tested:9093"
    draft = container.tmp / "draft"
    draft.write_text(f"#!/bin/bash\nexport KAFKA_ADVERTISED_LISTENERS={advertised}\n{script} \n")
    draft.chmod(0o777)
    draft.rename(container.tmp / "start.sh")
    container.wait_for("Transitioning from RECOVERY to RUNNING")
    assert f"of cluster {CLUSTER_ID}" in container.output()
    round_trip(f"{container.address}:9092")
    container.stop(signal.SIGKILL)
    passed(f"Testcontainers with {script}")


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


def check(engine: Engine) -> None:
    check_arguments(engine)
    check_testcontainers(engine, "/etc/kafka/docker/run")
    check_testcontainers(engine, "/etc/confluent/docker/run")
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


if __name__ == "__main__":
    prepare()
    with tempfile.TemporaryDirectory() as temporary:
        started = Engine(sys.argv[1], Path(temporary))
        try:
            check(started)
        except BaseException:
            started.print_logs()
            raise
