"""The parts of the check of adoption that need the features of an old Kafka."""

from __future__ import annotations

import argparse
import threading
from collections.abc import Sequence

from confluent_kafka import KafkaError, KafkaException, Producer

from adoption_clients import (
    QUIET,
    Side,
    by_librdkafka,
    configure,
    create,
    ends,
    read,
    refused,
    setting,
    status,
    transactional,
    write,
)
from apache_kafka import OldKafka, properties
from brokers import DEADLINE_SECONDS, Cluster, free_port, until
from machine import run

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"


def records(side: Side, topic: str) -> list[tuple[object, ...]]:
    """Returns the offsets, keys, values and timestamps of a topic. Format 0 has no timestamps."""
    return [(one.offset(), one.key(), one.value(), max(one.timestamp()[1], 0)) for one in read(side, topic)]


def write_in_all_codecs(kafka: OldKafka, topics: Sequence[str]) -> None:
    """Writes 60 records with 20 keys in each codec of the old formats."""
    for codec in ("none", "gzip", "snappy", "lz4"):
        producer = Producer({**kafka.librdkafka, **QUIET, "compression.type": codec, "linger.ms": 100})
        for topic in topics:
            for number in range(60):
                producer.produce(topic, f"{codec} {number:x<200}", f"{codec} {number % 20}")
        assert not producer.flush(DEADLINE_SECONDS)


def creates(kafka: OldKafka, topic: str, settings: dict[str, str]) -> bool:
    """Creates a topic, unless ZooKeeper still has a deleted one of that name."""
    try:
        create(kafka, topic, partitions=1, settings=settings)
    except KafkaException as error:
        assert error.args[0].code() == KafkaError.TOPIC_ALREADY_EXISTS, error
        return False
    return True


def formats(options: argparse.Namespace) -> str:
    """Copies formats 0 and 1 in all codecs from a source without topic ids, which then compacts and recreates them."""
    own = {"inter.broker.protocol.version": "2.7", "log.message.format.version": "2.7", "log.cleaner.backoff.ms": 500}
    compacted = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "1"}
    topics = {
        "zero": {"message.format.version": "0.9.0", "retention.ms": "-1"},
        "one": {"message.format.version": "0.10.2"},
        "stamped": {"message.format.version": "0.10.2", "message.timestamp.type": "LogAppendTime"},
        "table": {"message.format.version": "0.10.2", **compacted},
    }
    with OldKafka(options.binary, "2.8.2", [own]) as kafka, Cluster(options.binary, 1) as here:
        for topic, settings in topics.items():
            create(kafka, topic, partitions=1, settings=settings)
        write_in_all_codecs(kafka, list(topics))
        assert "[formats]" in here.run("adopt", "--from", kafka.bootstrap)
        here.run("adopt", "status", "--wait")
        for topic in topics:
            for ours, theirs in zip(records(here, topic), records(kafka, topic), strict=True):
                assert ours == theirs, f"{topic} has {ours}, and the source {theirs}"
        configure(kafka, "topic", "table", "min.cleanable.dirty.ratio", "0")
        configure(kafka, "topic", "one", "message.format.version", "2.7")
        write(kafka.librdkafka, "one", 10)
        until("the compaction", lambda: len(read(kafka, "table")) < 200)
        # A new leader compares its last batch.
        here.brokers[0].kill()
        here.start(here.brokers[0])
        verified = here.run("adopt", "verify").splitlines()[0]
        before = records(here, "zero")
        kafka.run("topic", "delete", "zero")
        until("the new topic", lambda: creates(kafka, "zero", {"retention.ms": "1"}))
        until("the stop", lambda: status(here)["stopped_count"])
        refused(r"\[stopped\]", here.run, "adopt", "status", "--wait")
        here.run("adopt", "promote", "--all", "--still", "1s", "--waive", "stopped")
        write(here.librdkafka, "stamped", 1)
        refused(r"\[formats\]", here.run, "adopt", "return", "stamped")
        assert setting(here, "zero", "retention.ms") == "-1" and records(here, "zero") == before
    return verified


def shared(options: argparse.Namespace) -> str:
    """Adopts as a tenant beside an open transaction, and then fences a topic that is open to everyone."""
    secure = f"127.0.0.1:{free_port()}"
    own = {
        "listeners": f"PLAINTEXT://{{}},SASL_PLAINTEXT://{secure}",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{PLAIN} required user_team="secret";',
        "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
        "super.users": "User:ANONYMOUS",
        "transaction.max.timeout.ms": 3_600_000,
    }
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    login |= {"sasl.username": "team", "sasl.password": "secret"}
    with OldKafka(options.binary, "3.5.2", [own]) as kafka, Cluster(options.binary, 1) as here:
        create(kafka, "orders", "idle", "open", partitions=1)
        kafka.run("acl", "add", "--principal=admin", "--cluster", "--operation=all")
        write(kafka.librdkafka, "orders", 30)
        hanging = transactional(kafka, "late")
        hanging.begin_transaction()
        hanging.produce("idle", "never committed")
        hanging.flush(DEADLINE_SECONDS)
        properties(here.folder / "broker-1/data/adopt.properties", login)
        plan = here.run("adopt", "--from", secure)
        assert "[open-transactions]" in plan and "[permissions]" in plan, plan
        seen = by_librdkafka(kafka, "orders", 20)
        here.run("adopt", "status", "--wait")
        assert not status(here)["errors"] and not set(seen) & set(by_librdkafka(here, "orders", 10))
        refused("--waive permissions", here.run, "adopt", "promote", "orders")
        here.run("adopt", "promote", "orders", "--still", "1s", "--waive", "permissions")
        assert int(setting(here, "orders", "message.timestamp.after.max.ms")) > 3_600_000

        kafka.run("acl", "add", "--principal=team", "--cluster", "--operation=all")
        plan = here.run("adopt", "--from", secure, "--plan")
        assert "transaction.max.timeout.ms is 3600000" in plan and "SASL PLAIN" in plan, plan
        done, seen_open = threading.Event(), []
        flags = [word for key, value in login.items() for word in ("-X", f"{key}={value}")]

        def look() -> None:
            while not done.is_set():
                seen_open.append("open" in run("kcat", "-Lb", secure, *flags))

        reader = threading.Thread(target=look)
        reader.start()
        try:
            here.run("adopt", "promote", "open", "--fence", "--still", "1s")
        finally:
            done.set()
            reader.join()
        assert all(seen_open) and "probe" not in kafka.run("acl", "list")
        write(here.librdkafka, "open", 3)
        here.run("adopt", "return", "open")
        assert ends(kafka, "open") == [3]
    return f"a tenant moves its group and promotes; a reader saw the fenced topic {len(seen_open)} times of as many"


def certificates(options: argparse.Namespace) -> str:
    """Logs in by a certificate at a source that closes the connection without an alert if there is none."""
    with Cluster(options.binary, 1) as here:
        key, certificate, store = (here.folder / name for name in ("key.pem", "certificate.pem", "store.p12"))
        names = ["-subj", "/CN=kafka", "-addext", "subjectAltName=IP:127.0.0.1"]
        run("openssl", "req", "-x509", "-nodes", "-newkey", "rsa:2048", "-keyout", key, "-out", certificate, *names)
        run("openssl", "pkcs12", "-export", "-in", certificate, "-inkey", key, "-out", store, "-passout", "pass:secret")
        secure, file = f"127.0.0.1:{free_port()}", here.folder / "broker-1/data/adopt.properties"
        own: dict[str, object] = {"listeners": f"PLAINTEXT://{{}},SSL://{secure}", "ssl.client.auth": "required"}
        own |= {"ssl.keystore.location": store, "ssl.keystore.type": "PKCS12", "ssl.keystore.password": "secret"}
        own |= {"ssl.truststore.location": certificate, "ssl.truststore.type": "PEM"}
        with OldKafka(options.binary, "2.8.2", [own]) as kafka:
            create(kafka, "orders")
            login = {"security.protocol": "SSL", "ssl.ca.location": certificate}
            properties(file, login | {"ssl.certificate.location": certificate, "ssl.key.location": key})
            assert "client certificates" in here.run("adopt", "--from", secure, "--plan")
            properties(file, login)
            refused("client certificate", here.run, "adopt", "--from", secure, "--plan")
    return "a missing certificate is named"
