"""Runs Kafka Streams in a streams group (KIP-1071), with state and standbys, through kills of instances and brokers.

The application counts under exactly_once_v2 and without a cache, so each input record gives one count. A record that
is lost or processed twice, and a state that is restored wrongly, both break a key's sequence 1, 2, 3, ...
"""

from __future__ import annotations

import argparse
import itertools
import json
import re
import shutil
import sys
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from adoption_clients import configure, create, ends, read, setting, text
from apache_kafka import properties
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
from brokers import Broker, Cluster
from machine import need, passed
from tiered import run
from tiered_tools import KAFKA

GROUP, INSTANCES, PARTITIONS = "tally", 3, 4
# Subtopology 0 repartitions the input, and subtopology 1 has the state.
STATELESS, STATEFUL = ([f"{subtopology}_{at}" for at in range(PARTITIONS)] for subtopology in (0, 1))
POLICIES = {f"{GROUP}-keys-repartition": "delete", f"{GROUP}-counts-changelog": "compact"}
# The tasks of a killed instance move when its session ends, which by default takes 45 seconds.
LIMITS = ["group.streams.min.session.timeout.ms=10000", "group.streams.min.heartbeat.interval.ms=1000"]
GROUP_KEYS = {
    "streams.num.standby.replicas": "1",
    "streams.session.timeout.ms": "10000",
    "streams.heartbeat.interval.ms": "1000",
}
CLIENT = {
    "application.id": GROUP,
    "group.protocol": "streams",
    "processing.guarantee": "exactly_once_v2",
    "statestore.cache.max.bytes": "0",
}


def tasks(group: Any, role: str) -> list[str]:
    """Returns the tasks that the members of a described group have in a role."""
    return sorted(task for member in group["members"] for task in member[role])


def class_path() -> str:
    """Returns the class path of the application. The first call downloads its libraries."""
    return compiled(f"kafka-streams-{KAFKA}", "Tally.java", f"org.apache.kafka:kafka-streams:{KAFKA}", SIMPLE_LOGGER)


class Tally:
    """The instances of the application, and a program that watches their group. They all end with `stack`."""

    def __init__(self, cluster: Cluster, stack: ExitStack) -> None:
        self.cluster, self.stack, self.starts = cluster, stack, itertools.count()
        self.path = class_path()
        self.instances: dict[int, Application] = {}
        self.watcher = self.launch("watch", {"request.timeout.ms": "5000", "default.api.timeout.ms": "10000"})

    def launch(self, mode: str, own: dict[str, str]) -> Application:
        """Starts the program with its `own` properties."""
        folder = self.cluster.folder / f"{mode}-{next(self.starts)}"
        folder.mkdir()
        file = properties(folder / "client.properties", java_login(self.cluster) | own | {"client.id": folder.name})
        return self.stack.enter_context(application(folder, self.path, "-Xmx128m", "Tally", mode, file))

    def state(self, number: int) -> Path:
        """Returns the folder with the state of an instance."""
        return self.cluster.folder / f"state-{number}"

    def start(self, number: int, own: dict[str, str] | None = None) -> None:
        """Starts an instance, and does not wait for it."""
        self.instances[number] = self.launch("count", CLIENT | {"state.dir": str(self.state(number))} | (own or {}))

    def kill(self, number: int) -> None:
        """Ends an instance by SIGKILL."""
        process = self.instances.pop(number).process
        assert process.poll() is None, f"instance {number} has ended before its kill"
        process.kill()
        process.wait()

    def descriptions(self) -> list[Any]:
        """Returns all descriptions of the group so far."""
        return [json.loads(line) for line in re.findall(r"^\{.*\}\n", self.watcher.log.read_text(), re.M)]

    def settle(self, after: str) -> Broker:
        """Waits until the running instances have all tasks and standbys. Returns the group's coordinator."""
        # The next description may have been requested before this call.
        first = len(self.descriptions()) + 1
        clients = sorted(instance.log.parent.name for instance in self.instances.values())

        def is_settled(group: Any) -> bool:
            members = sorted(member["client"].split("-StreamThread")[0] for member in group["members"])
            found = group["state"], group["types"], members, tasks(group, "active"), tasks(group, "standby")
            return found == ("Stable", ["Streams"], clients, STATELESS + STATEFUL, STATEFUL)

        def has_settled() -> bool:
            ended = [number for number, instance in self.instances.items() if instance.process.poll() is not None]
            assert not ended, f"the instances {ended} have ended after {after}"
            return any(map(is_settled, self.descriptions()[first:]))

        try:
            self.watcher.until(f"a stable streams group with standbys after {after}", has_settled)
        except TimeoutError as failure:
            failure.add_note(f"the last description: {self.descriptions()[-1:]}")
            raise
        return self.cluster.brokers[int(self.descriptions()[-1]["coordinator"]) - 1]


def faults(here: Cluster, tally: Tally, output: Output, sent: list[str]) -> None:
    """Kills instances and brokers, alone and together. After each fault the group must settle and count again."""

    def recover(after: str) -> Broker:
        coordinator = tally.settle(after)
        output.advances(tally.watcher, sent, after)
        passed(f"counts after {after}")
        return coordinator

    recover("the start")
    tally.kill(0)
    recover("the kill of an instance")
    tally.start(0)
    coordinator = recover("its restart")

    # The new coordinator must expire a member that it knows only from the log.
    tally.kill(1)
    coordinator.kill()
    recover("the kill of an instance and the coordinator")
    here.start(coordinator)
    shutil.rmtree(tally.state(1))
    tally.start(1)
    recover("a restart without state")

    kills(here, tally.watcher, output, sent)
    recover("the kills of each broker and of all")

    # The instances return with their process ids while their former members can still be in the group.
    for broker in here.brokers:
        broker.kill()
    for number in range(INSTANCES):
        tally.kill(number)
    with ThreadPoolExecutor() as pool:
        list(pool.map(here.start, here.brokers))
    for number in range(INSTANCES):
        tally.start(number)
    recover("the kill of all brokers and instances")


def assert_counts(here: Cluster) -> int:
    """Fails unless the committed counts of each key are 1, 2, 3, ... Returns the number of keys."""
    counts: defaultdict[object, list[int]] = defaultdict(list)
    for record in read(here, "out"):
        counts[record.key()].append(int(text(record).split()[1]))
    for key, found in counts.items():
        wrong = [(expected, count) for expected, count in enumerate(found, 1) if count != expected]
        assert not wrong, f"the key {key!r} has wrong counts, as (expected, found): {wrong[:5]}"
    return len(counts)


def assert_owners(tally: Tally) -> None:
    """Fails if the group has ever shown a task twice."""
    for group in tally.descriptions():
        active = tasks(group, "active")
        assert len(active) == len(set(active)), f"a task has two active owners: {group}"
        for member in group["members"]:
            assert not set(member["active"]) & set(member["standby"]), f"a standby is beside its task: {group}"


def through_kills(options: argparse.Namespace) -> str:
    """Runs the application under load through all faults, and judges its output, its group and its topics."""
    with Cluster(options.binary, secure=True, settings=SETTINGS + LIMITS) as here, ExitStack() as stack:
        create(here, "in", "out", partitions=PARTITIONS)
        for key, value in GROUP_KEYS.items():
            configure(here, "group", GROUP, key, value)
        tally = Tally(here, stack)
        for number in range(INSTANCES):
            tally.start(number)
        with Output(here, "out", lambda value: value.split()[0]) as output:
            with feed(here, "in") as sent:
                faults(here, tally, output, sent)
            tally.watcher.until("the last counts", lambda: output.has(sent))
            output.assert_once(sent)
        keys = assert_counts(here)
        assert_owners(tally)
        for topic, policy in POLICIES.items():
            assert (len(ends(here, topic)), setting(here, topic, "cleanup.policy")) == (PARTITIONS, policy), topic
    return f"{len(sent)} records of {keys} keys, each counted once"


def main() -> None:
    """Runs the check."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    options = parser.parse_args()
    need("apt-get install maven default-jdk-headless", "mvn", "javac")
    sys.exit(not run("streams", options, {"streams": through_kills}))


if __name__ == "__main__":
    main()
