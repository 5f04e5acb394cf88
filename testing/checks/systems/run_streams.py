#!/usr/bin/env python3
"""Runs two instances of a Kafka Streams application under exactly_once_v2, and kills one."""

from common import HERE, LOGS, RUN, Cluster, Process, arguments, check, java, properties, until

WORDS, RECORDS = 50, 10_000

(bootstrap,) = arguments("BOOTSTRAP")
cluster, words, counts = Cluster(bootstrap), f"{RUN}-words", f"{RUN}-counts"


def start(name):
    settings = {
        "bootstrap.servers": bootstrap,
        "application.id": RUN,
        "processing.guarantee": "exactly_once_v2",
        "state.dir": LOGS / name,
        "session.timeout.ms": 6000,
        "heartbeat.interval.ms": 1000,
        # Without a cache every record gives one count. So a lost or repeated record shows in the output.
        "statestore.cache.max.bytes": 0,
    }
    return Process(name, java(HERE / "Count.java", properties(name, settings), words, counts))


def write():
    cluster.write(words, ((number, f"word{number % WORDS}") for number in range(RECORDS)))


cluster.create(words, 4)
cluster.create(counts, 4)
first, second = start("first"), start("second")
write()
until("the first counts", lambda: len(cluster.read(counts)) >= RECORDS)
until("work in both instances", lambda: all(any((LOGS / name / RUN).glob("1_*")) for name in ("first", "second")))
write()
until("more counts", lambda: len(cluster.read(counts)) > RECORDS)
write()
first.kill()
write()
until("the last counts", lambda: len(cluster.read(counts)) >= 4 * RECORDS)
by_word = {}
for word, count in cluster.read(counts):
    by_word.setdefault(word, []).append(int(count))
wrong = [word for word, seen in by_word.items() if seen != list(range(1, 4 * RECORDS // WORDS + 1))]
check(len(by_word) == WORDS and not wrong, f"{len(by_word)} words, with wrong counts for {wrong}")
print(f"Kafka Streams: {4 * RECORDS} records, each counted once, through a kill")
