"""Words the results of `figures.py` as docs/figures.md, and as the table of the README."""

from __future__ import annotations

import re
import statistics
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from machine import ROOT
from tiered_tools import KAFKA

# The heading of each figure of the suite that the page shows.
FIGURES = {
    "throughput": "MB/s",
    "p50": "p50, ms",
    "p99": "p99, ms",
    "cpu": "CPU s/GB",
    "written": "bytes on a disk for each byte",
    "writes-per-second": "disk writes/s",
    "wake-ups": "wake-ups for a record",
}
# Words from the warnings of the suite, and their meaning for a side.
DOUBTS = {
    "of the requested rate": "{} did not keep the rate, so its latencies are those of an overload",
    "too few samples": "{} had too few samples for its p99",
    "the machine was busy": "other programs took a quarter or more of the machine beside {}",
}
SUITES = {"one-broker": "one broker", "one-minute": "one broker", "three-brokers": "three brokers"}
BEGIN, END = "<!-- figures -->\n", "<!-- end of the figures -->\n"

Spread = Mapping[str, float]


def number(value: float) -> str:
    """Returns three significant digits."""
    rounded = float(f"{value:.3g}")
    return f"{rounded:,.0f}" if rounded >= 100 else f"{rounded:g}"


def ranged(spread: Spread) -> str:
    return f"{number(spread['median'])} ({number(spread['min'])} to {number(spread['max'])})"


def spread_of(values: Sequence[float]) -> Spread:
    return {"median": statistics.median(values), "min": min(values), "max": max(values)}


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in [head, ["---"] * len(head), *rows])


def prose(text: str) -> str:
    return textwrap.fill(" ".join(text.split()), 120, break_on_hyphens=False, break_long_words=False)


def cells(suite: Any) -> dict[tuple[str, str], Any]:
    """Returns the figures that both sides have, by shape and name."""
    return {(one["shape"], one["figure"]): one for one in suite["figures"] if one.get("a") and one.get("b")}


def medians(suite: Any, names: Sequence[str]) -> str:
    """Returns a table with Millrace's median before Kafka's in each cell."""
    found = cells(suite)

    def cell(shape: str, name: str) -> str:
        one = found.get((shape, name))
        return f"{number(one['b']['median'])} / {number(one['a']['median'])}" if one else ""

    rows = ([f"`{one['name']}`", *(cell(one["name"], name) for name in names)] for one in suite["shapes"])
    return "\n\n".join([table(["shape", *(FIGURES[name] for name in names)], rows), *doubts(suite)])


def doubts(suite: Any) -> Iterator[str]:
    """Yields a sentence for each kind of warning, since such figures must not look like the others."""
    for words, meaning in DOUBTS.items():
        for side in ("Millrace", "Kafka"):
            warned = (one for one in suite["shapes"] for text in one.get("warnings", []) if is_about(text, side, words))
            if names := sorted({f"`{one['name']}`" for one in warned}):
                yield prose(f"In a run of {', '.join(names)}, {meaning.format(side)}.")


def is_about(warning: str, side: str, words: str) -> bool:
    return warning.startswith(f"{side}: ") and words in warning


def losses(results: Mapping[str, Any]) -> Iterator[list[str]]:
    """Yields each measurement in which Kafka is ahead, with these figures of Millrace over Kafka's."""
    for part, cluster in SUITES.items():
        worse: dict[str, list[str]] = {}
        for (shape, name), one in cells(results[part]).items():
            if name in FIGURES and one["verdict"] == "worse":
                worse.setdefault(shape, []).append(f"{FIGURES[name]}: {number(one['b_by_a'])}")
        yield from ([f"{cluster}, `{shape}`", "; ".join(texts)] for shape, texts in worse.items())
    for name, (ours, theirs) in results["start"].items():
        if min(ours) > max(theirs):
            yield ["a broker for a test", f"{name}: {number(statistics.median(ours) / statistics.median(theirs))}"]
    for name, ours in results["volume"]["Millrace"].items():
        if ours > (theirs := results["volume"]["Kafka"][name]) * 1.05 > 0:
            yield ["volume, in one run", f"{name}: {number(ours / theirs)}"]


def page(subject: Mapping[str, str], results: Mapping[str, Any]) -> str:
    at_volume = results["volume"]
    volume_rows = (
        [name, number(ours), number(at_volume["Kafka"][name])] for name, ours in at_volume["Millrace"].items()
    )
    blocks = [
        "# Figures",
        prose(
            f"""`bench/figures.py` has written this page for `{subject["binary"]}` and Apache Kafka {KAFKA}, on a
            machine with {subject["machine"]}. [Performance](performance.md) has the command, and the causes behind the
            figures."""
        ),
        prose(
            """Brokers and load share the machine, so compare ratios. Unless a section says otherwise, a cell has
            Millrace's median of three alternating runs, and then Kafka's. [bench/results/](../bench/results/README.md)
            has the ranges. A [shape](../bench/README.md#the-suite) ends in `flush` if both flush before each answer,
            and in `cache` if neither does. With `default`, only Millrace flushes."""
        ),
        "## Where Kafka wins",
        prose(
            "These ratios are Millrace's figure over Kafka's, wherever Kafka is ahead beyond the spread of the runs."
        ),
        table(["measurement", "ratios"], losses(results)),
        "## One broker",
        "![Throughput of Millrace and Kafka with one broker](../bench/results/one-broker.svg)",
        medians(results["one-broker"], ["throughput", "p99", "cpu", "written", "writes-per-second"]),
        prose("In runs of seconds, Kafka never waits for the write-back of its page cache, but in a minute it has to:"),
        "![Throughput of Millrace and Kafka over a minute](../bench/results/one-minute.svg)",
        medians(results["one-minute"], ["throughput", "p99", "cpu", "written", "writes-per-second"]),
        "## Three brokers",
        prose(
            """Each partition has three replicas. Three JVMs on one small machine are no fair picture of Kafka on three
            servers: they compete for its cores, also with their compilers and collectors. Processor time and disk
            writes are those of all three brokers, and bytes are those of one replica."""
        ),
        "![Throughput and latency of Millrace and Kafka with three brokers](../bench/results/three-brokers.svg)",
        medians(results["three-brokers"], list(FIGURES)),
        "## Volume",
        prose(
            f"""Three brokers hold {at_volume["gigabytes"]:g} GB each, in 300 partitions. Beside live traffic, they are
            restarted with a cold cache, killed and wiped, and a consumer replays the log. These figures are of one run
            of each side, and less is better."""
        ),
        table(["", "Millrace", "Kafka"], volume_rows),
    ]
    return "\n\n".join(blocks) + "\n"


def headlines(results: Mapping[str, Any]) -> str:
    rows = [[name, *(ranged(spread_of(side)) for side in sides)] for name, sides in results["start"].items()]
    for part, shape, name in [
        ("one-broker", "16k-flush", "batches of 16 KiB, both flush (MB/s)"),
        ("one-minute", "16k-minute-default", "the same for a minute with defaults, where only Millrace flushes (MB/s)"),
    ]:
        one = cells(results[part])[shape, "throughput"]
        rows.append([name, ranged(one["b"]), ranged(one["a"])])
    return table(["", "Millrace", "Kafka"], rows) + "\n"


def write(subject: Mapping[str, str], results: Mapping[str, Any]) -> None:
    (ROOT / "docs/figures.md").write_text(page(subject, results))
    readme = ROOT / "README.md"
    text, count = re.subn(f"(?s){BEGIN}.*{END}", lambda _: f"{BEGIN}\n{headlines(results)}\n{END}", readme.read_text())
    assert count == 1, "the README lacks the marks around its figures"
    readme.write_text(text)
