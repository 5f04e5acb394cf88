"""The parts of the check of adoption that run the code blocks of the operating page."""

from __future__ import annotations

import argparse
import json
import re
import shlex
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from confluent_kafka import TopicPartition
from confluent_kafka.cimpl import NewPartitions

from adoption_clients import (
    REPLICATED,
    add_user,
    admin,
    assert_equal,
    by_librdkafka,
    configure,
    consumer,
    create,
    ends,
    level,
    read,
    refused,
    results,
    seconds,
    setting,
    status,
    text,
    transactional,
    write,
)
from apache_kafka import Kafka
from brokers import DEADLINE_SECONDS, Cluster, until
from machine import ROOT, run
from tiered_tools import JAVA, kafka_jars

FORCED_SECONDS_MAX = 5
ORDERS = 3000


def blocks(heading: str, language: str) -> str:
    """Returns the code below a heading of the page."""
    section = (ROOT / "docs/operating/from_kafka.md").read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    return "".join(re.findall(f"```{language}\n(.*?)```", section, re.DOTALL))


def follow(heading: str, here: Cluster, source: Kafka | Cluster) -> str:
    """Runs the commands below a heading, with the real addresses. Returns their output."""
    lines = [
        f"cd {here.folder}; touch admin.properties; echo secret > shop.password",
        f"export MILLRACE_BOOTSTRAP={here.bootstrap}",
        f"export MILLRACE_CLIENT_CONFIG={here.client_config}" if here.client_config else "",
        f'millrace() {{ {shlex.quote(str(here.binary))} "$@"; }}',
        f'kafka-acls.sh() {{ {shlex.join([*JAVA, "-cp", kafka_jars()])} org.apache.kafka.tools.AclCommand "$@"; }}',
        blocks("Give Millrace a login", "sh").splitlines()[0],
        blocks(heading, "sh"),
    ]
    script = re.sub("(?<=-server )kafka:9093|standby:9092", source.bootstrap, "\n".join(lines))
    script = script.replace("kafka:9093", source.secure) if isinstance(source, Kafka) else script
    return run("timeout", "300", "bash", "-ec", script)


def give_login(here: Cluster, kafka: Kafka) -> None:
    """Arrives at the page's login through the mistakes on the way, each of which must be named."""
    file, start = here.folder / "broker-1/data/adopt.properties", ("adopt", "--from", kafka.secure)
    authority = add_user(kafka, "adopt")["ssl.ca.location"]
    login = blocks("Give Millrace a login", "properties").replace("kafka:9093", kafka.secure)
    login = login.replace("/etc/millrace/kafka-ca.pem", authority)
    refused("TLS", here.run, *start)
    for cause, wrong in {
        "certificate": login.replace(authority, str(here.ca)),
        "credentials": login.replace("secret", "mistaken"),
        "lacks the permission": login,
    }.items():
        file.write_text(wrong)
        refused(cause, here.run, *start)
    follow("Give Millrace a login", here, kafka)


def changes_follow(here: Cluster, kafka: Kafka) -> None:
    """Changes everything but records at the source."""
    assert setting(here, "orders", "retention.ms") == str(720 * 3_600_000), "the broker's default is not carried"
    kafka.run("acl", "delete", "--principal=former", "--topic=orders", "--yes")
    kafka.run("quota", "set", "--principal=shop", "--produce=20MB")
    configure(kafka, "topic", "orders", "max.message.bytes", "2000000")
    with admin(kafka) as client:
        results(client.create_partitions([NewPartitions("orders", 4)]))
    create(kafka, "later")
    level(kafka, here, "orders", "later")
    until("the setting", lambda: setting(here, "orders", "max.message.bytes") == "2000000")
    until("the ACLs and quotas", lambda: all(here.run(it, "list") == kafka.run(it, "list") for it in ("acl", "quota")))


def go_back(here: Cluster, kafka: Kafka, shop: dict[str, str], unread: list[str]) -> None:
    """Returns records whose offsets change, and groups in the middle of them."""
    producer = transactional(here, "shop")
    for value, end in (("aborted", producer.abort_transaction), ("committed", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce("orders", value, partition=0, headers={"header": value})
        producer.flush(DEADLINE_SECONDS)
        end(DEADLINE_SECONDS)
    unread += [
        "committed",
        *write(here.librdkafka | {"sasl.username": "shop", "sasl.password": "secret"}, "orders", 90),
    ]
    seen = by_librdkafka(here, "orders", len(unread) - 10)
    follow("Go back", here, kafka)
    ours, theirs = (
        [(one.partition(), one.key(), one.value(), one.timestamp(), one.headers()) for one in read(side, "orders")]
        for side in (here, kafka)
    )
    assert ours == theirs, "other records have returned"
    assert not status(here)["stray"], "the returned records count as stray writes"
    unread += write(shop, "orders", 8)
    assert sorted(seen + by_librdkafka(kafka, "orders", 18)) == sorted(unread)


def page(options: argparse.Namespace) -> str:
    """Moves from Kafka and back, with TLS, logins and ACLs on both sides."""
    kafka = options.kafka()
    create(kafka, "orders")
    create(kafka, "_schemas", partitions=1, settings={"cleanup.policy": "compact"})
    version = {"subject": "orders-value", "version": 1}
    key, schema = {"keytype": "SCHEMA", **version, "magic": 1}, {**version, "id": 41, "schema": '"string"'}
    run("kcat", "-Pb", kafka.bootstrap, "-t_schemas", "-K|", text=f"{json.dumps(key)}|{json.dumps(schema)}\n")
    shop = add_user(kafka, "shop")
    for user in ("shop", "former"):
        kafka.run("acl", "add", f"--principal={user}", "--producer", "--topic=orders")
    kafka.run("quota", "set", "--principal=shop", "--produce=10MB")
    unread = list(set(write(shop, "orders", 90)) - set(by_librdkafka(kafka, "orders", 40)))
    with Cluster(options.binary, 1, secure=True, settings=["schema.registry.enable=true"]) as here:
        give_login(here, kafka)
        plan = follow("Plan", here, kafka)
        assert re.search("orders.*need a password.*shop.*Nothing was changed", plan, re.DOTALL), plan
        assert not status(here)["link"] and "orders" not in here.run("topic", "list")
        follow("Copy", here, kafka)
        until("the schema", lambda: here.http("GET", "/registry/schemas/ids/41")[1].get("schema") == '"string"')
        changes_follow(here, kafka)
        refused("POLICY_VIOLATION", write, here.librdkafka, "orders", 1)
        refused("(?i)permission ALTER", here.run, "adopt", "promote", "--all", "--fence")
        follow("Promote", here, kafka)
        refused("AUTHORIZATION_FAILED", write, shop, "orders", 1)
        assert here.http("POST", "/registry/subjects/later-value/versions", {"schema": '"int"'})[1]["id"] > 1_000_000
        go_back(here, kafka, shop, unread)
        follow("End", here, kafka)
        assert not status(here)["link"]
    return "TLS and SCRAM; settings, ACLs, quotas and schemas follow; the fence holds; records and a group return"


@contextmanager
def billing(side: Cluster) -> Iterator[Callable[[int], None]]:
    """An exactly-once application. Each call turns some orders into much larger invoices, in one transaction."""
    producer = transactional(side, "billing")
    with consumer(side, "billing") as member:
        member.subscribe(["orders"])

        def step(count: int) -> None:
            if orders := member.consume(count, 1):
                producer.begin_transaction()
                for order in orders:
                    producer.produce("invoices", text(order).ljust(4000), text(order))
                positions, group = member.position(member.assignment()), member.consumer_group_metadata()
                producer.send_offsets_to_transaction(positions, group, DEADLINE_SECONDS)
                producer.commit_transaction(DEADLINE_SECONDS)

        yield step


def billed(side: Cluster) -> int:
    """Returns the number of orders below the application's offsets."""
    with consumer(side, "billing") as member:
        committed = member.committed([TopicPartition("orders", at) for at in range(3)], DEADLINE_SECONDS)
    return sum(max(0, one.offset) for one in committed)


def disaster(options: argparse.Namespace) -> str:
    """Loses a Millrace cluster while its standby has all input and lacks much output. Then moves back."""
    with (
        Cluster(options.binary, settings=[REPLICATED]) as first,
        Cluster(options.binary, settings=["adopt.bytes.per.second=50000"]) as standby,
    ):
        create(first, "orders", "invoices")
        orders = write(first.librdkafka, "orders", ORDERS)
        with billing(first) as step:
            while billed(first) < 30:
                step(10)
            standby.run("adopt", "--from", first.bootstrap)
            until("the first offsets", lambda: ends(standby, "orders") and billed(standby))
            standby.run("adopt", "status", "--wait")
            unfinished = transactional(first, "unfinished")
            unfinished.begin_transaction()
            unfinished.produce("invoices", "never committed")
            unfinished.flush(DEADLINE_SECONDS)
            level(first, standby, "invoices")
            while billed(first) < ORDERS - 200:
                step(100)
        until("offsets that wait for their records", lambda: status(standby)["offsets_wait_for"])
        lost = sum(ends(first, "invoices")) - sum(ends(standby, "invoices"))
        for broker in first.brokers:
            broker.kill()
        taken = seconds(lambda: follow("Disaster recovery", standby, first))
        with billing(standby) as step:
            while billed(standby) < ORDERS:
                step(500)

        def invoices() -> Counter[str]:
            return Counter(text(one).strip() for one in read(standby, "invoices"))

        until("an invoice for each order, and no other", lambda: set(invoices()) == set(orders), 20)
        for broker in first.brokers:
            broker.start()
        ends(first, "orders", "invoices")
        standby.run("adopt", "end")
        follow("Back to the first cluster", first, standby)
        first.run("adopt", "promote", "--all")
        for topic in ("orders", "invoices"):
            assert_equal(standby, first, topic)
        assert billed(first) == ORDERS
        write(first.librdkafka, "orders", 3)
        result = (
            f"promoted in {taken:.1f} s, {lost} offsets behind; {invoices().total() - ORDERS} repeated, none skipped"
        )
    assert taken <= FORCED_SECONDS_MAX and lost > 0, result
    return result
