"""The changes of a PostgreSQL table through Debezium and Kafka Connect, exactly once through kills."""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

from apache_kafka import properties
from applications_site import SETTINGS, SIMPLE_LOGGER, Application, Output, application, java_login, kills, load
from brokers import Cluster, free_port, until
from machine import attempt, cannot_run, run
from tiered_tools import kafka_jars, maven

DEBEZIUM = "3.7.1.Final"
SNAPSHOT_ROWS = 500


def class_path() -> str:
    """Returns the class path of a worker with the connector."""
    connector = maven(f"debezium-{DEBEZIUM}", f"io.debezium:debezium-connector-postgres:{DEBEZIUM}", SIMPLE_LOGGER)
    return f"{kafka_jars()}:{connector}"


def postgres_programs() -> Path:
    """Returns the folder of PostgreSQL's programs, which Debian keeps out of the PATH."""
    initdb = shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    if not initdb:
        cannot_run("initdb not found: apt-get install postgresql")
    return Path(initdb).resolve().parent


@contextmanager
def postgres(port: int) -> Iterator[list[str]]:
    """Runs a new database for a block. Yields the command of its client."""
    # PostgreSQL refuses to run as root.
    programs, user = postgres_programs(), None if os.geteuid() else "nobody"
    psql = [
        str(programs / "psql"),
        "-Xq",
        "-v",
        "ON_ERROR_STOP=1",
        "-h",
        "127.0.0.1",
        "-p",
        str(port),
        "-U",
        "postgres",
    ]
    with tempfile.TemporaryDirectory(prefix="millrace-check-") as folder:
        if user:
            shutil.chown(folder, user)
        initdb = [
            str(programs / "initdb"),
            "--no-sync",
            "--no-locale",
            "-E",
            "UTF8",
            "-A",
            "trust",
            "-U",
            "postgres",
            ".",
        ]
        subprocess.run(initdb, cwd=folder, user=user, stdout=subprocess.DEVNULL, check=True)
        flags = ["-D", ".", "-h", "127.0.0.1", "-p", str(port), "-k", "", "-F", "--wal_level=logical"]
        with subprocess.Popen(
            [programs / "postgres", *flags], cwd=folder, user=user, stderr=subprocess.DEVNULL
        ) as server:
            try:
                until("PostgreSQL", lambda: attempt(*psql)[0] == 0)
                yield psql
            finally:
                server.send_signal(signal.SIGQUIT)


def worker(here: Cluster, url: str) -> AbstractContextManager[Application]:
    """Runs a distributed worker for a block."""
    clients = ("", "producer.", "consumer.", "admin.")
    settings = {client + key: value for client in clients for key, value in java_login(here).items()}
    settings |= {
        "group.id": "connect",
        "listeners": url,
        "plugin.discovery": "service_load",
        "exactly.once.source.support": "enabled",
        "scheduled.rebalance.max.delay.ms": "0",
        "offset.storage.partitions": "3",
    }
    settings |= {f"{store}.storage.topic": store for store in ("config", "offset", "status")}
    for converter in ("key.converter", "value.converter"):
        settings |= {converter: "org.apache.kafka.connect.json.JsonConverter", f"{converter}.schemas.enable": "false"}
    file = properties(here.folder / "worker.properties", settings)
    return application(here.folder, class_path(), "org.apache.kafka.connect.cli.ConnectDistributed", file)


def add_connector(url: str, database: int) -> bool:
    """Creates the connector. Raises OSError until the worker is ready."""
    settings = {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": database,
        "database.user": "postgres",
        "database.dbname": "postgres",
        "exactly.once.support": "required",
        "tombstones.on.delete": "false",
        "topic.prefix": "shop",
        "topic.creation.default.replication.factor": -1,
        "topic.creation.default.partitions": 3,
        "topic.creation.default.compression.type": "lz4",
    }
    body, headers = json.dumps(settings).encode(), {"content-type": "application/json"}
    request = urllib.request.Request(f"{url}/connectors/shop/config", body, headers, method="PUT")
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60):
        return True


def event_name(value: str) -> str:
    """Names an event by its operation and its row. A deletion, the last event of a row, has the bare number."""
    event = json.loads(value)
    return str(event["before"]["id"]) if event["op"] == "d" else f"{event['op']}{event['after']['id']}"


def debezium(options: argparse.Namespace) -> str:
    """Takes a snapshot, and follows the changes while the brokers and the worker are killed."""
    port, url = free_port(), f"http://127.0.0.1:{free_port()}"
    with Cluster(options.binary, secure=True, settings=SETTINGS) as here, postgres(port) as psql, ExitStack() as stack:
        run(*psql, text="create table orders (id int primary key, paid bool)")
        run(*psql, text=f"insert into orders select -generate_series(1, {SNAPSHOT_ROWS})")
        snapshot = [f"r{row}" for row in range(-SNAPSHOT_ROWS, 0)]
        session = stack.enter_context(subprocess.Popen(psql, stdin=subprocess.PIPE, text=True))

        def change(row: str) -> None:
            first = f"insert into orders values ({row}); update orders set paid = true where id = {row};"
            print(first, f"delete from orders where id = {row};", file=session.stdin, flush=True)

        connect = stack.enter_context(worker(here, url))
        connect.until("the connector", lambda: add_connector(url, port))
        output = stack.enter_context(Output(here, "shop.public.orders", event_name))
        connect.until("the snapshot", lambda: output.has(snapshot))
        with load(change) as sent:
            # Debezium repeats a snapshot that is interrupted, so the kills wait for the first changes.
            output.advances(connect, sent, "the snapshot")
            kills(here, connect, output, sent)
            connect.process.kill()
            connect.process.wait()
            output.advances(stack.enter_context(worker(here, url)), sent, "the kill of the worker")
        output.assert_once(snapshot + [operation + row for row in sent for operation in ("c", "u", "")])
    return f"{SNAPSHOT_ROWS} rows of the snapshot and {3 * len(sent)} changes, each once"
