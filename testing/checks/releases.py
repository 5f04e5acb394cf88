"""Opens data directories that each release has written: after a clean stop, a kill and a power cut. Then upgrades
a cluster of the last release under load, and those of earlier ones until an upgrade has raised the feature level.
Also checks that each release's flags, keys and routes still exist.

Usage: `releases.py BINARY`. It needs root. The first run builds the releases.
"""

from __future__ import annotations

import argparse
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition

from brokers import Cluster, until
from disks import Ledger, disk
from machine import RELEASES, ROOT, isolate, passed, run
from releases_names import compare
from tiered_clients import PARTITIONS, Reader, Writer, read_back, repeating

BUILT = ROOT / "target/checks/releases"
PROFILE = "\n[profile.dev]\ndebug = false\n"
# The soak runs the last release under load. Three unoptimized brokers saturate two cores, and fall out of sync.
FOR_LOAD = 'opt-level = 1\nlto = "off"\ncodegen-units = 4\nincremental = false\ndebug-assertions = false\n'


def built(commit: str) -> Path:
    """Returns the binary of a release."""
    binary, source = BUILT / commit, BUILT / "source"
    if not binary.exists():
        shutil.rmtree(source, ignore_errors=True)
        source.mkdir(parents=True)
        run("git", "-C", ROOT, "archive", "--output", BUILT / "source.tar", commit)
        run("tar", "--extract", "--touch", "--file", BUILT / "source.tar", "--directory", source)
        manifest = source / "Cargo.toml"
        profile = PROFILE + (FOR_LOAD if commit == RELEASES[-1] else "")
        manifest.write_text(manifest.read_text().split("\n[profile.")[0] + profile)
        run("cargo", "build", "--locked", "--bin", "millrace", "--manifest-path", manifest, "--target-dir", BUILT)
        shutil.copy(BUILT / "debug/millrace", binary)
    return binary


def committed(cluster: Cluster, new: int | None = None) -> int:
    """Returns a group's offset, after committing `new` if that is given."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "readers", "log_level": 0})
    try:
        if new is not None:
            consumer.commit(offsets=[TopicPartition("flushed", 0, new)], asynchronous=False)
        return int(consumer.committed([TopicPartition("flushed", 0)], timeout=30)[0].offset)
    finally:
        consumer.close()


def check(binary: Path, old: Path, ending: str) -> str:
    """Writes with `old`, ends it, and reads with `binary`."""
    cluster = Cluster(old, 1)
    broker = cluster.brokers[0]
    # The first release knows only these flags.
    broker.flags = [*broker.flags[:4], "--data-dir", ""]
    with disk("ext4") as own:
        own.give_to(broker)
        with cluster:
            ledgers = [Ledger(cluster, "flushed", 20, "segment.bytes=4096")]
            if ending != "a power cut":
                ledgers.append(Ledger(cluster, "cached", 2, "flush.messages=100000"))
            for ledger in ledgers:
                ledger.begin(broker)
                ledger.write(broker, 100)
            assert committed(cluster, 7) == 7 and broker.process
            if ending == "a clean stop":
                broker.process.terminate()
                assert broker.process.wait(60) == 0
            elif ending == "a power cut":
                assert " ERROR " not in broker.log.read_text(), broker.log.read_text()
                own.cut()
            broker.kill()
            if ending == "a power cut":
                own.remount()
            journaled = sum(path.read_bytes().count(b"x" * 40) for path in own.data.glob("journal/*.journal"))
            broker.binary = cluster.binary = binary
            # The old release reports each write that fails between the cut and the kill.
            earlier = len(broker.log.read_text()) if ending == "a power cut" else 0
            cluster.start(broker)
            count = sum(ledger.check() for ledger in ledgers)
            assert committed(cluster) == 7
            assert " ERROR " not in broker.log.read_text()[earlier:], broker.log.read_text()
            broker.process.terminate()
            assert broker.process.wait(60) == 0
            cluster.run("check", str(own.data))
    return f"{old.name:.7} after {ending}: {count} records, {journaled} in the shared journal"


def feature_level(cluster: Cluster) -> int:
    """Returns the finalized feature level."""
    return int(cluster.http("GET", "/api/v1/cluster/status")[1]["feature_level"])


def roll(binary: Path, old: Path) -> bool:
    """Replaces three brokers of `old` one by one, while clients write and read. Returns whether the level has risen."""
    with Cluster(old) as cluster:
        for topic in ("plain", "transactions"):
            flags = [f"--partitions={len(PARTITIONS)}", "--replication-factor=3", "--config=min.insync.replicas=2"]
            cluster.run("topic", "create", topic, *flags)
        writers = [Writer(cluster, "plain"), Writer(cluster, "transactions", has_transactions=True)]

        def await_progress() -> None:
            """Waits until all replicas are in sync, and both writers have got further."""
            until("all replicas", lambda: cluster.http("GET", "/api/v1/cluster/health")[1]["status"] == "healthy")
            goal = min(len(writer.records) for writer in writers) + 500
            until("more records", lambda: all(len(writer.records) >= goal for writer in writers))

        with closing(Reader(cluster, "plain")) as reader:
            with repeating(0.001, reader.step, *(writer.step for writer in writers)):
                for broker in cluster.brokers:
                    await_progress()
                    assert broker.process
                    broker.process.terminate()
                    assert broker.process.wait(60) == 0
                    broker.binary = binary
                    cluster.start(broker)
                await_progress()
                cluster.binary = binary
                level = feature_level(cluster)
                cluster.run("cluster", "finalize")
                await_progress()
            reader.finish(writers[0].records)
        for writer in writers:
            read_back(cluster, writer)
        errors = [line for one in cluster.brokers for line in one.log.read_text().splitlines() if " ERROR " in line]
        assert not errors, errors
        has_risen = feature_level(cluster) > level
        broker.kill()
        if has_risen:
            command = [str(old), *broker.command()[1:]]
            refusal = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
            assert refusal.returncode and "upgrade" in refusal.stderr, f"the old release must not start: {refusal}"
        else:
            # A release of the same level can return at any time.
            broker.binary = old
        cluster.start(broker)
        until("all replicas", lambda: cluster.http("GET", "/api/v1/cluster/health")[1]["status"] == "healthy")
    passed(f"{old.name:.7} is upgraded under load: {sum(len(writer.records) for writer in writers)} records")
    return has_risen


def main() -> None:
    """Runs the check."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    binary = parser.parse_args().binary.resolve()
    releases = [built(commit) for commit in RELEASES]
    isolate()
    for old in releases:
        passed(compare(binary, old, old.name))
        for ending in ("a clean stop", "a kill", "a power cut"):
            passed(result := check(binary, old, ending))
    assert " 0 in the" not in result, "the last release has left no journal to replay"
    assert any(roll(binary, old) for old in reversed(releases)), "no upgrade has raised the feature level"


if __name__ == "__main__":
    main()
