"""Sends the same requests to Apache Kafka and to Millrace, and compares. `twin/README.md` has the details."""

from __future__ import annotations

import argparse
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from apache_kafka import FAST_JAVA, Kafka
from brokers import Cluster, clean_environment
from machine import ROOT, attempt, cannot_run, run
from tiered_tools import TOOLS, kafka_jars
from twin_habits import HABITS, Outcome

HERE = ROOT / "testing/checks/twin"
# Kafka's defaults, but for those that need three brokers.
STOCK = {
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
}
# For the sequences, Kafka gets these in addition to `settings.txt`.
ONLY_KAFKA = {
    "min.insync.replicas": "1",
    "num.io.threads": "4",
    "share.coordinator.state.topic.num.partitions": "5",
    # Kafka would otherwise assign partitions in the background.
    "group.consumer.assignor.offload.enable": "false",
    "group.share.assignor.offload.enable": "false",
    "group.share.assignment.interval.ms": "0",
}


@contextmanager
def fresh_kafka(binary: Path, settings: Mapping[str, str], log: Path) -> Iterator[str]:
    """Runs a Kafka that has only its addresses, `STOCK` and `settings`. Yields its address, and keeps its log."""
    kafka = Kafka(binary, {}, FAST_JAVA)
    kept = ("process.roles", "node.id", "controller.", "log.dirs")
    kafka.settings = {
        **{key: value for key, value in kafka.settings.items() if key.startswith(kept)},
        "listeners": f"PLAINTEXT://{kafka.bootstrap},CONTROLLER://{kafka.controller}",
        "advertised.listeners": f"PLAINTEXT://{kafka.bootstrap}",
        **STOCK,
        **settings,
    }
    with kafka:
        try:
            yield kafka.bootstrap
        finally:
            shutil.copy(kafka.folder / "log", log)


@contextmanager
def fresh_millrace(binary: Path, settings: Mapping[str, str], log: Path) -> Iterator[str]:
    """Runs a Millrace that has only its addresses and `settings`. Yields its address, and keeps its log."""
    cluster = Cluster(binary, 1)
    [broker] = cluster.brokers
    broker.flags = ["--listen", broker.bootstrap, "--admin", broker.url.removeprefix("http://"), "--peer", "off"]
    broker.flags += ["--data-dir", str(cluster.folder / "data")]
    broker.flags += [word for key, value in settings.items() for word in ("--set", f"{key}={value}")]
    with cluster:
        try:
            yield cluster.bootstrap
        finally:
            shutil.copy(broker.log, log)


def show(command: Sequence[str], copy: Path) -> bool:
    """Runs a command, prints its output, and writes it to `copy`. Returns whether the command has succeeded."""
    with copy.open("w") as file, subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        for line in process.stdout or []:
            print(line, end="", flush=True)
            file.write(line)
    return process.returncode == 0


def compare_sequences(options: argparse.Namespace) -> bool:
    """Returns whether the seeded sequences show no undeclared difference."""
    code, said = attempt("go", "-C", HERE, "mod", "download")
    if code:
        cannot_run(f"Go could not install the modules:\n{said}")
    program = TOOLS / "go/twin"
    run("env", "CGO_ENABLED=0", "go", "-C", HERE, "build", "-buildvcs=false", "-o", program, ".")
    flags = {
        "declared": HERE / "declared.txt",
        "seeds": options.seeds,
        "first": options.first,
        "workers": options.jobs,
        "only": options.only,
        "examples": options.examples,
        "cosmetic": options.cosmetic,
        "v": options.verbose,
    }
    lines = (HERE / "settings.txt").read_text().splitlines()
    settings = dict(line.split("=", 1) for line in lines if not line.startswith("#"))
    if options.kafka:
        other = fresh_kafka(options.binary, settings | ONLY_KAFKA, options.out / "second-kafka.log")
    else:
        other = fresh_millrace(options.binary, settings, options.out / "millrace.log")
    with fresh_kafka(options.binary, settings | ONLY_KAFKA, options.out / "kafka.log") as left, other as right:
        command = [str(program), *(f"-{name}={value}" for name, value in flags.items()), left, right]
        return show(command, options.out / "sequences.txt")


def observe(wrapper: Sequence[str], names: Sequence[str], log: Path) -> dict[str, Outcome]:
    """Returns the outcomes of the habits `names`. The command `wrapper` gives them the address of a broker."""
    command = [*wrapper, sys.executable, str(HERE.with_name("twin_habits.py")), *names]
    with log.open("w") as file:
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=file, text=True, env=clean_environment())
    if done.returncode:
        raise RuntimeError(f"the habits have ended with {done.returncode}:\n{log.read_text()[-4000:]}")
    return {name: Outcome(*outcome) for name, outcome in json.loads(done.stdout).items()}


def observe_kafka(binary: Path, names: Sequence[str], out: Path, side: str) -> dict[str, Outcome]:
    with fresh_kafka(binary, {}, out / f"{side}-stock.log") as address:
        return observe(["env", f"KAFKA_BOOTSTRAP_SERVERS={address}"], names, out / f"{side}-habits.log")


def compare_habits(options: argparse.Namespace) -> bool:
    """Returns whether each habit has the same class of outcome on a stock Kafka and under `millrace dev --strict`."""
    names = [habit.__name__ for habit in HABITS if re.search(options.only, f"habits/{habit.__name__}")]
    if not names:
        return True
    left = observe_kafka(options.binary, names, options.out, "kafka")
    if options.kafka:
        right = observe_kafka(options.binary, names, options.out, "second-kafka")
    else:
        right = observe([str(options.binary), "dev", "--strict", "--"], names, options.out / "millrace-habits.log")
    different = [name for name in names if left[name].category is None or left[name].category != right[name].category]
    lines = [
        f"{'DIFFERS' if name in different else 'ok'}: {name}: {left[name].seen} | {right[name].seen}\n"
        for name in names
    ]
    text = "".join(lines) + f"{len(names)} habits compared, {len(different)} differ\n"
    print(text, end="", flush=True)
    (options.out / "habits.txt").write_text(text)
    return not different


def main() -> None:
    parts = {"habits": compare_habits, "sequences": compare_sequences}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--part", choices=parts, help="run only this part")
    parser.add_argument("--only", default="", help="a regular expression for SEED/STORY/NUMBER and habits/NAME")
    parser.add_argument("--kafka", action="store_true", help="compare Kafka with a second Kafka")
    parser.add_argument("--seeds", type=int, default=1, help="the number of seeds")
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--jobs", type=int, default=6, help="the number of sequences that run at once")
    parser.add_argument("--examples", type=int, default=3, help="the number of examples for each kind")
    parser.add_argument("--cosmetic", action="store_true", help="also print the kinds that do not count")
    parser.add_argument("--verbose", action="store_true", help="print each request, and both responses")
    parser.add_argument("--out", type=Path, default=TOOLS / "twin", help="the folder of the reports and logs")
    options = parser.parse_args()
    options.out.mkdir(parents=True, exist_ok=True)
    try:
        kafka_jars()
    except subprocess.CalledProcessError:
        cannot_run("Maven could not install Kafka")
    results = [compare(options) for name, compare in parts.items() if options.part in (None, name)]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
