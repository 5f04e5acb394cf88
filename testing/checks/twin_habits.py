"""Does what tests commonly do, with confluent-kafka, to show the timing and the defaults of a broker.

`twin_habits.py NAME...` runs these habits against KAFKA_BOOTSTRAP_SERVERS, and prints their outcomes as JSON. The
broker must have started just before. `twin.py` compares the outcomes of two brokers.
"""

from __future__ import annotations

import itertools
import json
import os
import sys
import time
import uuid
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from functools import cache
from typing import Any, NamedTuple

from confluent_kafka import Consumer, IsolationLevel, KafkaException, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    OffsetSpec,
)


class Outcome(NamedTuple):
    """The observation of a habit, and its class, which leaves out what depends on chance. An error has no class."""

    seen: str
    category: str | None


Habit = Callable[[], Outcome]


def settings(**more: object) -> dict[str, Any]:
    """Returns the settings of a client. Underscores in the keys stand for dots."""
    return {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "log_level": 0} | dotted(more)


def dotted(config: Mapping[str, object]) -> dict[str, Any]:
    return {key.replace("_", "."): value for key, value in config.items()}


@cache
def admin() -> AdminClient:
    return AdminClient(settings())


def new_name() -> str:
    return uuid.uuid4().hex[:10]


def one(futures: Mapping[Any, Future[Any]]) -> Any:
    [future] = futures.values()
    return future.result(60)


def error_of(call: Callable[[], object]) -> str:
    """Returns the name of the call's error, or `ok`."""
    try:
        call()
    except KafkaException as error:
        return str(error.args[0].name())
    return "ok"


def new_topic(partitions: int = 1, pause: float = 1, **config: str) -> str:
    topic = new_name()
    one(admin().create_topics([NewTopic(topic, partitions, config=dotted(config))]))
    time.sleep(pause)
    return topic


def set_retention(topic: str, milliseconds: str) -> None:
    entry = ConfigEntry("retention.ms", milliseconds, incremental_operation=AlterConfigOpType.SET)
    one(admin().incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[entry])]))


def end_offset(topic: str, isolation: IsolationLevel) -> int:
    partitions = {TopicPartition(topic, 0): OffsetSpec.latest()}
    return int(one(admin().list_offsets(partitions, isolation_level=isolation)).offset)


def consumer(**more: object) -> Consumer:
    return Consumer({"group.id": new_name()} | settings(**more))


def write(topic: str, count: int = 1, **more: Any) -> None:
    producer = Producer(settings())
    for _ in range(count):
        producer.produce(topic, b"v", **more)
    assert producer.flush(30) == 0


def offsets(topic: str) -> list[int | None]:
    """Reads the first partition, and returns the offsets of its records."""
    reader = consumer(enable_partition_eof=True, fetch_wait_max_ms=20)
    reader.assign([TopicPartition(topic, 0, -2)])
    found = []
    while (record := reader.poll(20)) is not None and not record.error():
        found.append(record.offset())
    reader.close()
    return found


def wait(what: str, test: Callable[[], object], limit: int, soon: float = 0) -> Outcome:
    """Waits up to `limit` seconds for `test`. The classes are: within `soon` seconds, later, and never."""
    began = time.monotonic()
    while time.monotonic() < began + limit:
        if test():
            seconds = time.monotonic() - began
            return Outcome(f"{what} after {seconds:.1f} s", "soon" if seconds < soon else "later")
        time.sleep(0.1)
    return Outcome(f"{what} not within {limit} s", "never")


def exact(seen: object) -> Outcome:
    return Outcome(str(seen), str(seen))


def failures(attempt: Callable[[], bool], count: int) -> int:
    return sum(not attempt() for _ in range(count))


def race(attempt: Callable[[], bool]) -> Outcome:
    """Repeats an attempt that races with the broker's own work. Any number of failures is in the same class."""
    return Outcome(f"{failures(attempt, 40)} of 40 fail (a race)", "a race")


def describe_a_new_topic_at_once() -> Outcome:
    def attempt() -> bool:
        topics = TopicCollection([new_topic(pause=0)])
        return error_of(lambda: one(admin().describe_topics(topics))) == "ok"

    return race(attempt)


def read_a_setting_back_at_once() -> Outcome:
    topic = new_topic()
    values = itertools.count(10**6)

    def attempt() -> bool:
        value = str(next(values))
        set_retention(topic, value)
        return bool(one(admin().describe_configs([ConfigResource("topic", topic)]))["retention.ms"].value == value)

    return race(attempt)


def ask_for_a_missing_topic() -> Outcome:
    producer = Producer(settings())

    def attempt() -> bool:
        return not any(topic.error for topic in producer.list_topics(new_name(), 20).topics.values())

    return exact(f"{failures(attempt, 10)} of 10 fail")


def see_a_commit_at_once() -> Outcome:
    topic = new_topic()
    producer = Producer(settings(transactional_id=new_name()))
    producer.init_transactions(60)
    ends = itertools.count(2, 2)

    def attempt() -> bool:
        producer.begin_transaction()
        producer.produce(topic, b"v")
        producer.commit_transaction(60)
        return end_offset(topic, IsolationLevel.READ_COMMITTED) == next(ends)

    return race(attempt)


def see_a_write_without_acknowledgement_at_once() -> Outcome:
    topic = new_topic()
    producer = Producer(settings(acks=0, linger_ms=0))
    ends = itertools.count(1)

    def attempt() -> bool:
        producer.produce(topic, b"v")
        producer.flush(30)
        return end_offset(topic, IsolationLevel.READ_UNCOMMITTED) == next(ends)

    return race(attempt)


def acl_without_an_authorizer() -> Outcome:
    binding = AclBinding("topic", "t", "literal", "User:u", "*", "read", "allow")
    return exact(error_of(lambda: one(admin().create_acls([binding]))))


def small_segments() -> Outcome:
    return exact(error_of(lambda: new_topic(pause=0, segment_bytes="10000")))


def default_replicas() -> Outcome:
    topic = new_topic()
    return exact(len(admin().list_topics(topic, 20).topics[topic].partitions[0].replicas))


def subscribe_wait_two_seconds_and_write() -> Outcome:
    topic = new_topic()
    reader = consumer()
    reader.subscribe([topic])
    reader.poll(2)
    write(topic)
    return wait("the record arrives", lambda: reader.poll(0.1) is not None, 10)


def second_member(protocol: str, soon: float) -> Outcome:
    topic = new_topic(2)
    group = new_name()
    first = consumer(group_id=group, group_protocol=protocol)
    second = consumer(group_id=group, group_protocol=protocol)
    first.subscribe([topic])
    wait("the first member has partitions", lambda: first.poll(0) or first.assignment(), 30)
    second.subscribe([topic])
    return wait("it has a partition", lambda: first.poll(0) or second.poll(0) or second.assignment(), 30, soon)


def second_classic_member() -> Outcome:
    """The time depends on the first member's timer of heartbeats, and not on the broker."""
    return second_member("classic", soon=0)


def second_member_of_the_new_protocol() -> Outcome:
    """Kafka takes one or two heartbeats of 5 s, by a race between the heartbeats of the members."""
    return second_member("consumer", soon=2.5)


def two_members_start_together() -> Outcome:
    topic = new_topic(2)
    group = new_name()
    for partition in (0, 1):
        write(topic, 5, partition=partition)
    readers = [consumer(group_id=group, auto_offset_reset="earliest") for _ in range(2)]
    got = [0, 0]
    for step in range(100):
        for index, reader in enumerate(readers):
            if step == 5 * index:
                reader.subscribe([topic])
            got[index] += len(reader.consume(10, 0.05))
    return exact(f"they get {got} records")


def commit_a_second_after_the_transaction_timeout() -> Outcome:
    """Kafka looks for expired transactions every 10 s. An attempt takes 3 s, so at most four of ten meet a check."""
    topic = new_topic()

    def attempt() -> bool:
        producer = Producer(settings(transactional_id=new_name(), transaction_timeout_ms=2000))
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce(topic, b"v")
        producer.flush(30)
        time.sleep(3)
        return error_of(lambda: producer.commit_transaction(20)) == "ok"

    failed = failures(attempt, 10)
    return Outcome(f"{failed} of 10 fail", "most succeed" if failed < 5 else "many fail")


def deletion(topic: str, left: int) -> Outcome:
    """Waits until retention leaves at most `left` records. Kafka first checks 30 s after its start."""
    return wait("the record is gone", lambda: len(offsets(topic)) <= left, 45, soon=5)


def retention_of_a_second() -> Outcome:
    topic = new_topic(retention_ms="1000")
    write(topic)
    return deletion(topic, left=0)


def retention_lowered_to_purge() -> Outcome:
    topic = new_topic()
    write(topic)
    time.sleep(2)
    set_retention(topic, "1000")
    return deletion(topic, left=0)


def fixture_with_old_timestamps() -> Outcome:
    topic = new_topic()
    write(topic, timestamp=1_600_000_000_000)
    time.sleep(1)
    write(topic)
    return deletion(topic, left=1)


def compaction(topic: str) -> Outcome:
    """Waits until one of four records with the same key is gone. The class has the last two offsets that are left.

    The cleaner wakes every 15 s. If it does so between the writes, an earlier record stays until its next round.
    """
    waited = wait("compacted", lambda: len(offsets(topic)) < 4, 45)
    left = offsets(topic)
    return Outcome(f"{waited.seen} to offsets {left}", f"{waited.category}, {left[-2:]}")


def compaction_with_short_segments() -> Outcome:
    topic = new_topic(cleanup_policy="compact", segment_ms="100", min_cleanable_dirty_ratio="0.01")
    for _ in range(4):
        write(topic, key=b"k")
        time.sleep(0.3)
    return compaction(topic)


def compaction_of_an_idle_topic() -> Outcome:
    topic = new_topic(cleanup_policy="compact", max_compaction_lag_ms="1000")
    write(topic, 4, key=b"k")
    return compaction(topic)


def compaction_by_segment_age_alone() -> Outcome:
    topic = new_topic(cleanup_policy="compact", segment_ms="1000", min_cleanable_dirty_ratio="0.01")
    write(topic, 4, key=b"k")
    return compaction(topic)


# These begin at once, so that their records have expired at the broker's first check of retention.
EARLY: list[Habit] = [retention_of_a_second, retention_lowered_to_purge, fixture_with_old_timestamps]
# These mostly wait, and run at the same time.
SLOW: list[Habit] = [
    subscribe_wait_two_seconds_and_write,
    second_classic_member,
    second_member_of_the_new_protocol,
    two_members_start_together,
    commit_a_second_after_the_transaction_timeout,
    compaction_with_short_segments,
    compaction_of_an_idle_topic,
    compaction_by_segment_age_alone,
]
# These run one after the other, on an idle broker.
QUICK: list[Habit] = [
    describe_a_new_topic_at_once,
    read_a_setting_back_at_once,
    ask_for_a_missing_topic,
    see_a_commit_at_once,
    see_a_write_without_acknowledgement_at_once,
    acl_without_an_authorizer,
    small_segments,
    default_replicas,
]
HABITS = EARLY + SLOW + QUICK


def outcome_of(habit: Habit) -> Outcome:
    try:
        return habit()
    except Exception as error:
        return Outcome(repr(error), None)


def create_offsets_topic() -> None:
    """Makes the broker create its topic of offsets, which would delay the first group."""
    reader = consumer()

    def exists() -> bool:
        return error_of(lambda: reader.committed([TopicPartition(new_topic(), 0)], 60)) == "ok"

    assert wait("the topic of offsets exists", exists, 60).category != "never"
    reader.close()


def main() -> None:
    def chosen(habits: list[Habit]) -> list[Habit]:
        return [habit for habit in habits if habit.__name__ in sys.argv[1:]]

    # The threads must share one client, since a dropped client fails its pending requests.
    admin()
    with ThreadPoolExecutor(len(HABITS)) as pool:
        running = {habit.__name__: pool.submit(outcome_of, habit) for habit in chosen(EARLY)}
        create_offsets_topic()
        running |= {habit.__name__: pool.submit(outcome_of, habit) for habit in chosen(SLOW)}
    outcomes = {name: future.result() for name, future in running.items()}
    outcomes |= {habit.__name__: outcome_of(habit) for habit in chosen(QUICK)}
    print(json.dumps(outcomes))


if __name__ == "__main__":
    main()
