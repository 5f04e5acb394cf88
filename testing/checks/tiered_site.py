"""Runs clusters and commands on a store, for the parts of `tiered.py`."""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from brokers import Cluster, clean_environment, until
from tiered_clients import LATEST, LOCAL_START, offsets
from tiered_stores import S3, Store
from tiered_tools import TOOLS

SETTINGS = [
    "log.retention.check.interval.ms=500",
    "log.segment.delete.delay.ms=0",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
]
SMALL = ["remote.storage.enable=true", "local.retention.ms=1", "segment.bytes=65536", "remote.segment.ms=3000"]


@contextmanager
def brokers(binary: Path, store: Store, size: int, *settings: str) -> Iterator[Cluster]:
    """Runs a cluster on `store`."""
    with Cluster(binary, size, settings=[*SETTINGS, *store.settings, *settings]) as cluster:
        try:
            yield cluster
            assert not any(S3.SECRET in broker.log.read_text() for broker in cluster.brokers), "a log has the secret"
        except Exception as error:
            kept = TOOLS / "tiered-logs" / cluster.folder.name
            shutil.copytree(cluster.folder, kept, ignore=shutil.ignore_patterns("data"))
            error.add_note(f"the logs are in {kept}")
            raise


def await_remote(cluster: Cluster, topic: str) -> None:
    """Waits until the leaders have no record of `topic` on their disks. A backlog may take long, but must shrink."""

    def has_left(starts: list[int]) -> bool:
        time.sleep(0.5)
        return offsets(cluster, topic, LOCAL_START) != starts

    while (starts := offsets(cluster, topic, LOCAL_START)) != (ends := offsets(cluster, topic, LATEST)):
        until(f"the local starts of {topic} to rise from {starts} to {ends}", partial(has_left, starts))


def place(store: Store) -> list[str]:
    """Returns the URL of `store` and its flags, for a command."""
    spelling = {"url": "", "endpoint": "--endpoint=", "file": "--credentials-file="}
    return [spelling[key.split(".")[-1]] + value for key, value in (one.split("=", 1) for one in store.settings)]


def remote_check(binary: Path, store: Store, *arguments: str) -> None:
    """Runs `millrace remote check`, whose probes are the contract of a store."""
    command = [str(binary), "remote", "check", *place(store), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, env=clean_environment(), check=False)
    assert done.returncode == 0, done.stdout + done.stderr
