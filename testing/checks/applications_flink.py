"""Flink's exactly-once sink through kills, and through both moves from Apache Kafka.

Flink commits a transaction only after its own checkpoint, and never writes those records again. So a transaction
that the broker aborts or forgets loses records.
"""

from __future__ import annotations

import argparse
from collections.abc import Mapping
from contextlib import AbstractContextManager
from pathlib import Path

from confluent_kafka import TopicPartition

from adoption_clients import consumer, create, read, text, write
from adoption_move import Switch
from adoption_page import follow
from apache_kafka import Kafka, properties
from applications_site import (
    SETTINGS,
    SIMPLE_LOGGER,
    Application,
    Output,
    application,
    compiled,
    feed,
    java_login,
    kills,
)
from brokers import DEADLINE_SECONDS, Cluster, free_port

# The releases of Flink and of its connector.
VERSIONS = {"1.20": ("1.20.5", "3.4.0"), "2.2": ("2.2.1", "5.0.0")}
RESTART = "from state RUNNING to RESTARTING"
ATTEMPTS, INTERVAL = "restart-strategy.fixed-delay.attempts", "execution.checkpointing.interval"


def class_path(version: str) -> str:
    """Returns the class path of the job."""
    flink, connector = VERSIONS[version]
    artifacts = [f"org.apache.flink:flink-{name}:{flink}" for name in ("clients", "streaming-java", "connector-base")]
    artifacts += [f"org.apache.flink:flink-connector-kafka:{connector}-{version}", SIMPLE_LOGGER]
    return compiled(f"flink-{flink}-{connector}", "Copy.java", *artifacts)


def job(
    version: str, folder: Path, client: Mapping[str, str], own: Mapping[str, str]
) -> AbstractContextManager[Application]:
    """Runs the job for a block, with `own` settings of Flink."""
    hosts = ("rest.address", "rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host", "taskmanager.host")
    settings = {
        **dict.fromkeys(hosts, "127.0.0.1"),
        "rest.bind-port": free_port(),
        "security.delegation.tokens.enabled": "false",
        "execution.checkpointing.dir": (folder / "checkpoints").as_uri(),
        "restart-strategy.type": "fixed-delay",
        "pekko.ask.timeout": "120 s",
        ATTEMPTS: 3,
        INTERVAL: "1 s",
        **own,
    }
    files = properties(folder / "flink.properties", settings), properties(folder / "client.properties", client)
    return application(
        folder, class_path(version), "-Dorg.slf4j.simpleLogger.log.org.apache.kafka=warn", "Copy", *files
    )


def newest(folder: Path) -> dict[str, str]:
    """Returns the setting that restores the last checkpoint or savepoint in a folder."""
    return {"execution.state-recovery.path": str(max(folder.rglob("_metadata"), key=lambda it: it.stat().st_mtime))}


def through_kills(version: str, options: argparse.Namespace) -> str:
    """Fails a task, kills the brokers, and kills Flink, which resumes from its checkpoint."""
    # With pooled ids, Flink finds its open transactions by ListTransactions. Otherwise it probes ids one by one.
    own = {ATTEMPTS: "20"} | ({} if version == "1.20" else {"copy.naming": "POOLING"})
    with Cluster(options.binary, secure=True, settings=SETTINGS) as here:
        create(here, "in", "out")
        with Output(here, "out") as output:
            with feed(here, "in") as sent, job(version, here.folder, java_login(here), own) as flink:
                output.advances(flink, sent, "the start")
                (here.folder / "fail").touch()
                flink.until("the failure of a task", lambda: flink.logged("a planned failure"))
                output.advances(flink, sent, "the failure of a task")
                kills(here, flink, output, sent)
            with job(version, here.folder, java_login(here), own | newest(here.folder / "checkpoints")) as flink:
                return finish(flink, output, sent)


def finish(flink: Application, output: Output, sent: list[str]) -> str:
    """Sends last records through each partition, and judges the whole output."""
    last = write(output.side.librdkafka, "in", 100)
    flink.until("the last records", lambda: output.has(last))
    output.assert_once(sent + last)
    # Flink 1.20 gets past this error by a restart, so its output alone does not show it.
    assert not flink.logged("InvalidPidMappingException"), "the brokers have forgotten a transactional id"
    return f"{len(sent + last)} records, each once; the last job has restarted {flink.logged(RESTART)} times"


def close_in_transaction(kafka: Kafka, switch: Switch, listener: str, flink: Application) -> list[str]:
    """Closes the route while the sink has written all input, and has not committed the last. Returns the input."""
    sent: list[str] = []
    written: set[str] = set()
    with Output(kafka, "out") as output, consumer(kafka, "unused", {"isolation.level": "read_uncommitted"}) as reader:
        reader.assign([TopicPartition("out", partition, 0) for partition in range(3)])

        def has_written() -> bool:
            written.update(map(text, reader.consume(1000, 0.2)))
            return written >= set(sent)

        # A checkpoint can come between the write and the closing.
        for _ in range(5):
            sent.extend(write(kafka.librdkafka, "in", 100))
            flink.until("a commit at Kafka", lambda: output.has(sent))
            sent.extend(write(kafka.librdkafka, "in", 200))
            flink.until("a write at Kafka", has_written)
            switch.lead(None)
            # A checkpoint cannot end without a broker. Once it has begun, Flink only commits the transaction.
            flink.until(
                "a checkpoint", lambda: flink.logged("Triggering checkpoint") > flink.logged("Completed checkpoint")
            )
            if len(read(kafka, "out")) < len(sent):
                return sent
            switch.lead(listener)
    raise AssertionError("no transaction was open when the route was closed")


def running(version: str, options: argparse.Namespace) -> str:
    """Moves the running job by the manual's command, while a transaction is open."""
    kafka, switch, listener = Kafka(options.binary, {}), Switch(), f"127.0.0.1:{free_port()}"
    kafka.add_listener(listener, switch.address)
    with kafka, Cluster(options.binary, settings=SETTINGS) as here:
        create(kafka, "in", "out")
        switch.lead(listener)
        with job(version, here.folder, {"bootstrap.servers": switch.address}, {INTERVAL: "5 s"}) as flink:
            here.run("adopt", "--from", kafka.bootstrap)
            here.run("adopt", "status", "--wait")
            sent = close_in_transaction(kafka, switch, listener, flink)
            follow("Move running clients", here, kafka)
            pending = len(sent) - len(read(kafka, "out"))
            assert pending > 0, "no transaction was open at the promotion"
            switch.lead(here.brokers[0].bootstrap)
            with Output(here, "out") as output:
                verdict = finish(flink, output, sent)
            here.run("adopt", "end")
        switch.lead(None)
    return f"{verdict}; {pending} records were in open transactions"


def savepoint(version: str, options: argparse.Namespace) -> str:
    """Stops the job at Kafka with a savepoint, and resumes it here when the link and Kafka are gone."""
    with Cluster(options.binary, settings=SETTINGS) as here:
        with Kafka(options.binary, {}) as kafka:
            create(kafka, "in", "out")
            here.run("adopt", "--from", kafka.bootstrap)
            # Under load, the savepoint names transactions, which Flink commits again when it resumes.
            with (
                feed(kafka, "in") as sent,
                Output(kafka, "out") as output,
                job(version, here.folder, kafka.librdkafka, {INTERVAL: "3 s"}) as flink,
            ):
                output.advances(flink, sent, "the start")
                enough = len(sent) + 10
                flink.until("more input", lambda: len(sent) >= enough)
                (here.folder / "stop").touch()
                assert flink.process.wait(DEADLINE_SECONDS) == 0, "the savepoint has failed"
            here.run("adopt", "status", "--wait")
            here.run("adopt", "promote", "--all", "--still", "1s")
            here.run("adopt", "end")
        with (
            Output(here, "out") as output,
            job(version, here.folder, here.librdkafka, newest(here.folder / "savepoints")) as flink,
        ):
            return finish(flink, output, sent)
