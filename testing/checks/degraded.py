"""Checks that a degraded broker costs clients no more than a dead one, and that load alone raises no alarm.

Each scenario has its own namespaces, so several runs can share a machine. The faulty broker is number 3. A scenario
prints one line, in which a time with `+` counts from the previous step.
"""

from __future__ import annotations

import argparse
import errno
import itertools
import os
import resource
import signal
import struct
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from time import monotonic
from typing import NoReturn

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from brokers import until
from degraded_site import NET, PARTITIONS, Load, Site, describe, detour, drop, percentile, repeat
from machine import attempt, isolate, need, need_root, run
from raw import dial, frame

Step = Callable[[Site], object]

VERDICT = ("broker-degraded", 3)
BEYOND_RETENTION = 8 * 86_400


def impair(match: str = "") -> None:
    drop(f"iifname b3 {match}", f"oifname b3 {match}")


def pulse(begin: Callable[[], object], end: Callable[[], object], length: float, period: float) -> None:
    def once() -> None:
        begin()
        time.sleep(length)
        end()

    repeat(once, period - length)


def pauses(site: Site) -> None:
    send = site.process(3).send_signal
    pulse(lambda: send(signal.SIGSTOP), lambda: send(signal.SIGCONT), 0.3, 0.4)


def await_relief(site: Site, load: Load, window: float = 5) -> float:
    """Waits for `window` seconds of fast writes, which must begin within 30 s. Returns the longest wait, in ms."""
    begun = monotonic()
    time.sleep(window)
    try:
        until(f"a p99 below {load.limit_ms:.0f} ms", lambda: percentile(load.waits(window), 99) < load.limit_ms, 30)
        site.figures.append(f"relief after {monotonic() - begun - window:.1f} s")
    finally:
        longest = load.waits(monotonic() - begun + 1)[-1]
        site.figures.append(f"degraded {describe(load.waits(window))}, longest {longest:.0f} ms")
    return longest


def await_drain(site: Site, seconds: float = 30) -> None:
    site.timed("verdict and drain", lambda: VERDICT in site.causes() and site.leaders() == {1, 2}, seconds)


def relieved(fault: Step, window: float = 5, longest_ms: float = 30_000, is_named: bool = True) -> Step:
    """Returns the scenario in which writes become fast again although `fault` lasts."""

    def scenario(site: Site) -> None:
        load = site.serve()
        fault(site)
        assert await_relief(site, load, window) < longest_ms, f"a write has waited over {longest_ms} ms"
        if is_named:
            site.timed("named", lambda: any(broker == 3 for _, broker in site.causes()))

    return scenario


def explained(site: Site) -> None:
    relieved(lambda _: site.fault(3, "flush", 1000))(site)
    await_drain(site)
    text = attempt("env", f"MILLRACE_BOOTSTRAP={site.bootstrap}", site.binary, "explain", "t")[1]
    assert "a flush of its disk takes" in text, text


def returns(site: Site) -> None:
    site.serve()
    site.fault(3, "flush", 500)
    await_drain(site)
    site.fault(3, "flush", 0)
    time.sleep(45)
    assert 3 not in site.leaders(), "leaders have returned before the quiet time"
    site.timed("45 s drained, then back", lambda: site.is_in_order() and VERDICT not in site.causes(), 90)


def undrained(site: Site) -> None:
    """No broker can pass the request on, since the records that are lost block all links of the drained one."""
    site.serve()
    impair("meta length > 1400")
    await_drain(site)
    text = attempt("env", f"MILLRACE_BOOTSTRAP={site.brokers[0].bootstrap}", site.binary, "cluster", "undrain", "3")[1]
    assert "broker 3 may lead partitions again" in text, text


def switched_off(site: Site) -> None:
    for broker in site.brokers:
        broker.flags.append("--set=broker.degraded.drain.enable=false")
    site.serve()
    site.fault(3, "flush", 300)
    site.timed("verdict", lambda: VERDICT in site.causes())
    time.sleep(10)
    assert 3 in site.leaders(), "the broker was drained"


def hung_stop(site: Site) -> None:
    relieved(lambda _: site.fault(3, "flush", 3_600_000))(site)
    process = site.process(3)
    process.terminate()
    site.timed("the stop", lambda: process.poll() == 1, 100)
    site.brokers[2].process = None


def all_disks_slow(site: Site) -> None:
    load = site.serve()
    for broker in (1, 2, 3):
        site.fault(broker, "flush", 2000)
    time.sleep(30)
    site.timed("30 s slow, then writes everywhere", partial(load.serves_all, monotonic()), 40)
    site.figures.append(f"degraded {describe(load.waits(30))}")
    assert all(kind != "broker-degraded" for kind, _ in site.causes()), "one of three equal brokers is blamed"


def failed_coordinator(site: Site) -> None:
    site.found()
    site.create("t", 1)
    group = committed_group(site, "g")

    def fetch_error() -> int:
        with dial(site.bootstrap) as connection, connection.makefile("rb") as response:
            connection.sendall(frame(9, 2, struct.pack(">hci", 1, b"g", -1)))
            return int.from_bytes(response.read(int.from_bytes(response.read(4)))[-2:])

    assert fetch_error() == 0
    site.fault(1, "errno", errno.ENOSPC)
    group.commit(offsets=[TopicPartition("t", 0, 2)])
    until("the failure", lambda: any(kind.startswith("disk-f") for kind, _ in site.causes()), 30)
    time.sleep(2)
    site.fault(1, "errno", 0)
    site.timed("no COORDINATOR_LOAD_IN_PROGRESS", lambda: fetch_error() != 14, 20)


def no_descriptors(site: Site) -> None:
    load, pid = site.serve(), site.process(3).pid
    limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (0, limits[1]))

    def knock() -> None:
        with suppress(OSError):
            dial(site.brokers[2].bootstrap).close()

    repeat(knock, 0.5)
    await_drain(site)
    await_relief(site, load)
    site.create("meanwhile", 2)
    time.sleep(3)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)
    site.timed("new replicas in sync", lambda: site.is_in_order("meanwhile"), 60)


def listener_lost(site: Site) -> None:
    site.client |= {"socket.timeout.ms": 5000, "socket.connection.setup.timeout.ms": 5000}
    load = site.serve()
    # Peers miss only a listener that they have reached before.
    time.sleep(15)
    drop("oifname b3 tcp dport 9092", hook="postrouting")
    await_drain(site)
    await_relief(site, load)


def isolated(site: Site) -> None:
    relieved(lambda _: impair())(site)
    producers = [Producer(site.client | {"bootstrap.servers": site.brokers[n % 3].bootstrap}) for n in range(15)]
    outcomes: list[object] = []
    for producer in producers:
        producer.produce("t", b"new", on_delivery=lambda error, _: outcomes.append(error))
    site.timed("new clients", lambda: sum(producer.flush(0) for producer in producers) == 0, 45)
    assert not any(outcomes), outcomes


def open_transaction(site: Site, number: int) -> Producer:
    producer = Producer(site.client | {"transactional.id": f"id-{number}", "transaction.timeout.ms": 300_000})
    producer.init_transactions(30)
    producer.begin_transaction()
    for partition in range(PARTITIONS):
        producer.produce("t", b"open", partition=partition)
    producer.flush(30)
    return producer


def transacted(site: Site, fault: Callable[[], object]) -> None:
    load, commits = site.serve(), [0.0] * 6

    def transact(number: int) -> None:
        with suppress(KafkaException):
            open_transaction(site, number).commit_transaction(30)
            commits[number] = monotonic()

    for number in range(len(commits)):
        repeat(partial(transact, number), 1)
    until("the first commits", lambda: all(commits))
    fault()
    await_relief(site, load)
    since = monotonic()
    site.timed("transactions", lambda: min(commits) > since)


def administered(site: Site, fault: Step) -> None:
    """Changes and reads the metadata with clients that have met the faulty broker first."""
    load, faulty = site.serve(), site.brokers[2].bootstrap
    # librdkafka turns to a random broker after the bootstrap.
    admins = (AdminClient(site.client | {"bootstrap.servers": faulty}) for _ in range(50))
    earlier = next(admin for admin in admins if admin.list_topics(timeout=10).controller_id == 3)
    fault(site)
    await_relief(site, load, window=15)
    for name, admin in {"old": earlier, "new": AdminClient(site.client | {"bootstrap.servers": faulty})}.items():
        admin.create_topics([NewTopic(name, 1)])[name].result(10)
    sound = AdminClient(site.client | {"bootstrap.servers": site.bootstrap})
    assert set(sound.list_topics(timeout=10).brokers) == {1, 2}
    for line in ("consume new -e", "topic create a", "kv create b", "queue create c", "lock d -- true"):
        run("env", f"MILLRACE_BOOTSTRAP={faulty}", site.binary, *line.split())


def hung_duties(site: Site) -> None:
    """Broker 1 has the cluster's duties, since it has the lowest id."""
    site.found()
    site.fault(1, "flush", 3_600_000)
    time.sleep(10)
    for verb in ("drain", "decommission"):
        run("timeout", "60", site.binary, "cluster", verb, "1", f"--bootstrap={site.brokers[1].bootstrap}")
    site.brokers.pop(0)


def distant_failover(site: Site) -> None:
    detour(list(itertools.permutations((1, 2, 3), 2)), delay=0.075)
    site.serve(60)
    admin = AdminClient(site.client | {"bootstrap.servers": site.bootstrap})

    def leaders() -> set[int]:
        return {partition.leader for partition in admin.list_topics("t", 30).topics["t"].partitions.values()}

    assert leaders() == {1, 2, 3}
    site.brokers[2].kill()
    begun = monotonic()
    site.timed("new leaders", lambda: leaders() == {1, 2})
    assert monotonic() - begun < 1.5, "the elections have taken over ten round trips"


def committed_group(site: Site, name: str) -> Consumer:
    group = Consumer(site.client | {"group.id": name, "enable.auto.commit": False})
    # Closing the consumer would wait for a failed coordinator.
    site.kept.append(group)
    group.commit(offsets=[TopicPartition("t", 0, 1)], asynchronous=False)
    return group


def clock_ahead(site: Site, restarts: bool = False, transactions: int = 0) -> None:
    site.serve()
    last = len(site.brokers)
    groups = [committed_group(site, f"group-{number}") for number in range(6)]
    producers = [open_transaction(site, number) for number in range(transactions)]
    if restarts:
        site.brokers[-1].kill()
    site.fault(last, "clock", BEYOND_RETENTION)
    if restarts:
        site.start(site.brokers[-1])
    site.timed("named", lambda: (VERDICT if last > 1 else ("deletions-held", 1)) in site.causes())
    # Several checks of retention pass.
    time.sleep(10)
    for producer in producers:
        producer.commit_transaction(30)
    # librdkafka reports an error to an idle consumer whose coordinator has moved, so new ones read.
    readers = [Consumer(site.client | {"group.id": f"group-{number}"}) for number in range(len(groups))]
    site.kept += readers
    offsets = [reader.committed([TopicPartition("t", 0)], 30)[0].offset for reader in readers]
    assert set(offsets) == {1}, f"offsets have expired: {offsets}"


def early_restart(site: Site) -> None:
    file = site.folder / "cluster.toml"
    members = [f'[[brokers]]\nid = {n}\npeer = "{NET}.{n}:9792"\n' for n in (1, 2, 3)]
    file.write_text('cluster_id = "ZWFybHktcmVzdGFydC0wMQ"\n' + "".join(members))
    site.founding = []
    for broker in site.brokers:
        broker.flags.append(f"--cluster-file={file}")
    site.brokers[0].start()
    until("the first start", lambda: site.http("GET", "/health/ready"))
    time.sleep(3)
    site.stop(1)
    site.found()
    site.run("topic", "create", "t")
    replicas = until("the topic", site.partitions)[0]["replicas"]
    site.figures.append(f"replicas {replicas}")
    assert len(replicas) == 3


def rack_restart(site: Site) -> None:
    racks = "aabbc"
    for broker, rack in zip(site.brokers, racks, strict=True):
        broker.flags.append(f"--set=broker.rack={rack}")
    site.found()
    site.stop(5)
    site.run("topic", "create", "t", "--partitions", "8")
    site.start(site.brokers[4])
    spreads = {"".join(sorted(racks[n - 1] for n in one["replicas"])) for one in until("the topic", site.partitions)}
    site.figures.append(f"racks {spreads}")
    assert spreads == {"abc"}


def saturate(_: Site) -> None:
    for _core in range(2 * len(os.sched_getaffinity(0))):
        subprocess.Popen(["sh", "-c", "while :; do :; done"])


def flood(site: Site, pause: float = 0) -> None:
    """Writes to one partition, a megabyte at a time."""
    site.create(
        "hot", 1, {"retention.bytes": str(128 << 20), "segment.bytes": str(16 << 20), "file.delete.delay.ms": "0"}
    )
    producer, value = Producer(site.client), os.urandom(50_000)

    def write() -> None:
        for _ in range(20):
            producer.produce("hot", value)
        producer.flush()

    # The pause limits the rate, so that retention keeps the data within the memory.
    repeat(write, 0.02 + pause)


def catch_up(site: Site) -> None:
    """Lets broker 3 copy a growing partition from its start, again and again."""
    flood(site, 0.1)

    def copy() -> None:
        for replicas in ("1,2", "1,2,3"):
            time.sleep(2)
            site.run("cluster", "move", "hot", "0", "--to", replicas)

    repeat(copy)


def no_alarm(site: Site, strain: Step, minutes: float) -> None:
    """Allows one drain with its return, since only a repeated change of leaders is a false alarm."""
    load = site.serve()
    strain(site)
    epochs: dict[tuple[str, int], set[int]] = {}
    blamed: set[int | None] = set()
    verdicts, end = 0, monotonic() + 60 * minutes
    while monotonic() < end:
        for topic in ("t", "hot"):
            for one in site.partitions(topic):
                epochs.setdefault((topic, one["partition"]), set()).add(one["leader_epoch"])
        before, blamed = blamed, {broker for kind, broker in site.causes() if kind == "broker-degraded"}
        verdicts += len(blamed - before)
        time.sleep(1)
    changes = [max(seen) - min(seen - {-1}) for seen in epochs.values()]
    site.figures.append(f"strained {describe(load.waits(60 * minutes))}; new epochs {changes}; {verdicts} verdicts")
    assert max(changes) <= 2 and verdicts <= 1, "leaders have changed repeatedly"


# A fault that comes and goes has a longer window. A small loss may cost too little for a verdict.
SCENARIOS: dict[str, Step] = {
    "flush-200": relieved(lambda site: site.fault(3, "flush", 200)),
    "flush-500": relieved(lambda site: site.fault(3, "flush", 500)),
    "flush-hangs": relieved(lambda site: site.fault(3, "flush", 3_600_000)),
    "flush-fails": relieved(lambda site: site.fault(3, "errno", errno.EIO), longest_ms=3000),
    "hung-stop": hung_stop,
    "hung-duties": hung_duties,
    "explained": explained,
    "returns": returns,
    "switched-off": switched_off,
    "all-disks-slow": all_disks_slow,
    "failed-coordinator": failed_coordinator,
    "loss-5": relieved(lambda _: impair("numgen random mod 100 < 5"), window=15, is_named=False),
    "loss-10": relieved(lambda _: impair("numgen random mod 100 < 10"), window=15),
    "narrow-in": relieved(lambda _: detour([(1, 3), (2, 3)], rate="200kbit"), window=15),
    "narrow-out": relieved(lambda _: detour([(3, 1), (3, 2)], rate="200kbit"), window=15),
    "short-cuts": relieved(lambda _: pulse(impair, drop, 0.8, 3), window=20),
    "large-packets": relieved(lambda _: impair("meta length > 1400"), window=15),
    "large-packets-undrained": undrained,
    "pauses": relieved(pauses),
    "cut-link": partial(transacted, fault=lambda: drop("iifname b1 oifname b3", "iifname b3 oifname b1")),
    "isolated-transactions": partial(transacted, fault=impair),
    "isolated-admin": partial(administered, fault=lambda _: impair()),
    "hung-admin": partial(administered, fault=lambda site: site.fault(3, "flush", 3_600_000)),
    "failed-admin": partial(administered, fault=lambda site: site.fault(3, "errno", errno.EIO)),
    "isolated": isolated,
    "listener-lost": listener_lost,
    "no-descriptors": no_descriptors,
    "distant-failover": distant_failover,
    "clock-behind": relieved(lambda site: site.fault(3, "clock", -7200)),
    "clock-ahead": clock_ahead,
    "clock-transactions": partial(clock_ahead, transactions=6),
    "clock-restart": partial(clock_ahead, restarts=True),
    "clock-single": clock_ahead,
    "early-restart": early_restart,
    "rack-restart": rack_restart,
}
STRAINS: dict[str, Step] = {"busy-cores": saturate, "hot-partition": flood, "catching-up": catch_up}
SIZES = {"failed-coordinator": 1, "clock-single": 1, "rack-restart": 5, "hung-duties": 4}


def play(binary: Path, name: str, minutes: float) -> NoReturn:
    """Runs one scenario. Its threads, processes and files end with this process."""
    isolate()
    site = Site(binary, SIZES.get(name, 3))

    def end(error: BaseException | None) -> NoReturn:
        with suppress(Exception):
            site.figures.append(f"causes {sorted(f'{kind}:{broker}' for kind, broker in site.causes())}")
        if error:
            for log in sorted(site.folder.glob("*/log")):
                print(f"--- {log.parent.name}", *log.read_text(errors="replace").splitlines()[-25:], sep="\n")
            traceback.print_exception(error, file=sys.stdout)
            site.figures.append(repr(error))
        print(f"{'FAILED' if error else 'ok'}: {name}: {'; '.join(site.figures)}", flush=True)
        os._exit(1 if error else 0)

    threading.excepthook = lambda failure: end(failure.exc_value)
    threading.Timer(600 + 60 * minutes, end, [TimeoutError("the scenario hangs")]).start()
    try:
        if name in STRAINS:
            no_alarm(site, STRAINS[name], minutes)
        else:
            SCENARIOS[name](site)
        if site.load:
            site.load.verify()
        assert all(b.process.poll() is None for b in site.brokers if b.process), "a broker has exited"
    except BaseException as error:
        end(error)
    end(None)


def main() -> None:
    known = [*SCENARIOS, *STRAINS]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("names", nargs="*", default=known, metavar="NAME", help=", ".join(known))
    parser.add_argument("--minutes", type=float, default=10, help=f"the length of {', '.join(STRAINS)}")
    options = parser.parse_intermixed_args()
    if unknown := set(options.names) - set(known):
        parser.error(f"unknown scenarios: {', '.join(unknown)}")
    need_root()
    need("apt-get install gcc iproute2 nftables util-linux", "cc", "ip", "tc", "nft", "nsenter", "unshare")
    if len(options.names) == 1:
        play(options.binary, options.names[0], options.minutes)
    command = [sys.executable, __file__, options.binary, f"--minutes={options.minutes}"]
    if failed := [name for name in options.names if subprocess.call([*command, name])]:
        sys.exit(f"failed: {' '.join(failed)}")


if __name__ == "__main__":
    main()
