"""The applications of the part `disaster` of `tiered.py`: an exactly-once job, a registrar of schemas, and a lock."""

from __future__ import annotations

import json
import random
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import dataclass, field
from threading import Thread

from confluent_kafka import Consumer, Producer

from brokers import Cluster, until

TIMEOUT = 60


@dataclass
class Given:
    """The numbers that the clusters have given."""

    schemas: dict[int, int] = field(default_factory=dict)
    tokens: list[int] = field(default_factory=list)


def job(bootstrap: str) -> None:
    """Writes one invoice for each order, in transactions. It runs in a process of its own, until that is killed."""
    common = {"bootstrap.servers": bootstrap, "log_level": 0}
    writer = Producer({**common, "transactional.id": "job"})
    writer.init_transactions(TIMEOUT)
    reader = Consumer({**common, "group.id": "job", "enable.auto.commit": False, "auto.offset.reset": "earliest"})
    reader.subscribe(["orders"])
    while True:
        if orders := [one for one in reader.consume(20, 0.05) if not one.error()]:
            writer.begin_transaction()
            for order in orders:
                writer.produce("invoices", order.value(), partition=random.randrange(3))
            positions = reader.position(reader.assignment())
            writer.send_offsets_to_transaction(positions, reader.consumer_group_metadata(), TIMEOUT)
            writer.commit_transaction(TIMEOUT)


def take_numbers(cluster: Cluster, given: Given) -> None:
    """Registers a schema, orders with its id, and takes and releases the lock."""
    size = len(given.schemas) + 1
    body = {"schema": json.dumps({"type": "fixed", "name": "f", "size": size})}
    schema = until("an id", lambda: cluster.http("POST", f"/registry/subjects/s{size}/versions", body)[1].get("id"), 5)
    assert given.schemas.setdefault(schema, size) == size, f"the id {schema} is given twice"
    cluster.run("produce", "orders", text="".join(f"{schema}-{number}\n" for number in range(100)))
    token = int(cluster.run("lock", "deploy", "--acquire", "--ttl", "5min"))
    assert token > max(given.tokens, default=-1), f"the token {token} follows {given.tokens}"
    given.tokens.append(token)
    cluster.run("lock", "deploy", "--release", str(token))


def lose(cluster: Cluster, rng: random.Random) -> Given:
    """Runs the applications, and kills all brokers at a random moment after a restore point."""
    given = Given()
    for topic in ("orders", "invoices"):
        cluster.run("topic", "create", topic, "--partitions", "3", "--replication-factor", "3")
        cluster.run("topic", "alter", topic, "--config", "remote.storage.enable=true")
    take_numbers(cluster, given)

    def go_on() -> None:
        with suppress(RuntimeError, OSError, TimeoutError):
            while True:
                take_numbers(cluster, given)

    applications = Thread(target=go_on)
    with subprocess.Popen([sys.executable, __file__, cluster.bootstrap], stderr=subprocess.DEVNULL) as process:
        try:
            applications.start()
            until("an invoice", lambda: values(cluster, "invoices"))
            cluster.run("backup", "create")
            cluster.run("backup", "list")
            time.sleep(rng.uniform(3, 9))
            assert applications.is_alive() and process.poll() is None, "an application has failed"
        finally:
            for broker in cluster.brokers:
                broker.kill()
            process.kill()
    applications.join()
    return given


def values(cluster: Cluster, topic: str) -> list[str]:
    """Returns the committed records of `topic`, sorted."""
    return sorted(cluster.run("consume", topic, "--from-beginning", "--exit-at-end", "--read-committed").split())


def check(cluster: Cluster, given: Given) -> str:
    """Lets the applications go on in the restored cluster, and compares the input with the output."""
    restored, invoiced, lost_ids = values(cluster, "orders"), len(values(cluster, "invoices")), len(given.schemas)
    assert restored and invoiced, "the point is empty"
    for _ in range(3):
        take_numbers(cluster, given)
    orders = values(cluster, "orders")
    with subprocess.Popen([sys.executable, __file__, cluster.bootstrap]) as process:
        try:
            until("all invoices", lambda: set(values(cluster, "invoices")) >= set(orders), TIMEOUT)
        finally:
            process.kill()
    assert values(cluster, "invoices") == orders, "an order has several invoices, or an invoice has no order"
    for schema in {int(order.split("-")[0]) for order in orders}:
        found = cluster.http("GET", f"/registry/schemas/ids/{schema}")[1]
        assert json.loads(found["schema"])["size"] == given.schemas[schema], found
    return (
        f"{len(restored)} orders and {invoiced} invoices restored; one invoice for each of {len(orders)} orders; "
        f"none of {lost_ids} ids and {len(given.tokens)} tokens repeats"
    )


if __name__ == "__main__":
    job(sys.argv[1])
