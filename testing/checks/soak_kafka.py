"""The workloads of the soak that use Kafka's protocol: a tiered log, a transactional job, and a job queue."""

from __future__ import annotations

import random
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial

from confluent_kafka import (
    AcknowledgeType,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    ShareConsumer,
    TopicPartition,
)
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

import adoption_clients
from adoption_clients import QUIET, consumer, read, results, text
from brokers import Cluster, until
from queues import QUEUE, Job, check_jobs, drain
from tiered import create, flags, metric
from tiered_clients import PARTITIONS, TIMEOUT, Reader, Writer, read_back, repeating

# The disks keep only the last seconds of a topic, while the verdicts can still read all of it.
TIERED = ["remote.storage.enable=true", "local.retention.ms=5000", "segment.bytes=65536", "remote.segment.ms=20000"]


class Workload(ABC):
    """Clients with their history. They use the cluster as `user`, and `admin` only sets things up."""

    # The arguments of `acl add` that the user needs.
    ACLS: tuple[str, ...]

    def __init__(self, admin: Cluster, user: Cluster, stack: ExitStack, seed: int) -> None:
        self.admin, self.user, self.stack, self.seed = admin, user, stack, seed

    @abstractmethod
    def start(self) -> list[tuple[float, Callable[[], object]]]:
        """Creates the topics and clients. Returns the step of each thread, behind its pause in seconds."""

    @abstractmethod
    def progress(self) -> dict[str, int]:
        """Returns counts of successes, each of which rises within seconds while the cluster works."""

    def upgraded(self) -> None:  # noqa: B027
        """Tries the features that must still be refused when all brokers are upgraded for the first time."""

    def finalized(self) -> None:  # noqa: B027
        """Switches on the features that wait for the end of the upgrade."""

    @abstractmethod
    def judge(self) -> str:
        """Checks the history after the steps have ended, and returns a summary."""

    def producer(self, own: dict[str, object] | None = None) -> Producer:
        """Returns an idempotent producer."""
        return Producer({**self.user.librdkafka, **QUIET, "enable.idempotence": True, **(own or {})})


def await_metadata(admin: Cluster) -> None:
    """Waits until each broker has all changes that were answered so far."""

    def epochs() -> list[int]:
        return [admin.http("GET", "/api/v1/cluster/status", broker=one)[1]["metadata_epoch"] for one in admin.brokers]

    latest = max(epochs())
    until("the metadata on all brokers", lambda: min(epochs()) >= latest)


def send(producer: Producer, topic: str, value: bytes, key: str | None = None, timestamp: int = 0) -> Message:
    """Writes one record, and returns its delivery report."""
    reports: list[Message] = []
    producer.produce(topic, value, key, timestamp=timestamp, on_delivery=lambda _, report: reports.append(report))
    assert producer.flush(TIMEOUT) == 0, f"{topic}: a record has no outcome"
    return reports[0]


class Log(Workload):
    """An idempotent producer, a reader at the end of the log, and one that keeps going back into the store."""

    ACLS = ("--topic=events --operation=write", "--topic=events --operation=read")

    def start(self) -> list[tuple[float, Callable[[], object]]]:
        create(self.admin, "events", TIERED)
        self.writer = Writer(self.user, "events")
        self.tail, self.history = (self.stack.enter_context(closing(Reader(self.user, "events"))) for _ in range(2))
        return [(0.25, self.writer.step), (0.2, self.tail.step), (1, self.history.replay)]

    def progress(self) -> dict[str, int]:
        readers = {"records read": len(self.tail.records), "records replayed": len(self.history.records)}
        return {"records written": len(self.writer.records), **readers}

    def _downloaded(self) -> float:
        return sum(metric(self.admin, one, "millrace_remote_read_bytes_total") for one in self.admin.brokers)

    def judge(self) -> str:
        written = self.writer.records
        for partition in PARTITIONS:
            # The dictionary has the order in which the records were sent.
            offsets = [offset for own, offset in written if own == partition]
            assert offsets == list(range(len(offsets))), f"events-{partition}: the offsets are not in the order sent"
        self.tail.finish(written)
        self.history.finish(written)
        rows = self.admin.http("GET", "/api/v1/topics/events/partitions")[1]
        starts = [row["tiers"]["local_start_offset"] for row in rows]
        assert min(starts) > 0, f"a partition has never left the disk: {starts}"
        before = self._downloaded()
        read_back(self.user, self.writer)
        assert (downloaded := self._downloaded() - before) > 0, "the last read has not used the store"
        return (
            f"3 readers got each of {len(written)} records once and in order; "
            f"{sum(starts)} were only in the store, and the last reader downloaded {downloaded / 2**20:.1f} MiB"
        )


class Transactions(Workload):
    """Copies `orders` to `invoices`, and aborts every fourth transaction. Its position is the group's offsets."""

    ACLS = (
        *(f"--topic={topic} --operation={one}" for topic in ("orders", "invoices") for one in ("read", "write")),
        "--group=billing --operation=read",
        "--transactional-id=billing --operation=write",
    )
    MOVING = (
        KafkaError.NOT_COORDINATOR,
        KafkaError.COORDINATOR_NOT_AVAILABLE,
        KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
        KafkaError._TRANSPORT,
    )

    def start(self) -> list[tuple[float, Callable[[], object]]]:
        for topic in ("orders", "invoices"):
            create(self.admin, topic, TIERED)
        self.writer = Writer(self.user, "orders", 1)
        # The outcome of each transaction. Its records begin with its index.
        self.outcomes: list[str] = []
        self.copied = self.hidden = 0
        self.batch: list[Message] = []
        # librdkafka waits for a group's dead coordinator until one of its connections changes (its issue 5511).
        idle = {"connections.max.idle.ms": 10_000}
        self.output = self.producer({"transactional.id": "billing", "transaction.timeout.ms": TIMEOUT * 1000, **idle})
        self.output.init_transactions(TIMEOUT)
        self.input = self.stack.enter_context(consumer(self.user, "billing"))
        # After a rebalance the consumer returns to the committed offsets, so it gets these records again.
        self.input.subscribe(["orders"], on_revoke=lambda *_: self.batch.clear())
        return [(0.4, self.writer.step), (0.2, self._step)]

    def progress(self) -> dict[str, int]:
        return {"commits": self.outcomes.count("committed"), "aborts": self.outcomes.count("aborted")}

    @staticmethod
    def _call(call: Callable[[float], object]) -> None:
        """Repeats a call while the client says that its outcome is still open."""

        def has_ended() -> bool:
            try:
                call(30)
            except KafkaException as error:
                if error.args[0].retriable():
                    return False
                raise
            return True

        until("the outcome of a transaction", has_ended, TIMEOUT)

    def _rewind(self) -> None:
        """Returns to the committed offsets."""
        self.batch.clear()
        self.input.assign([TopicPartition("orders", one.partition) for one in self.input.assignment()])

    def _step(self) -> None:
        while len(self.batch) < 200 and (message := self.input.poll(0.05)) is not None:
            if not (failure := message.error()):
                self.batch.append(message)
                continue
            # librdkafka gives up on the committed offsets while the coordinator moves, and then fetches nothing.
            assert failure.code() in self.MOVING and "fetch committed offsets" in failure.str(), failure
            self._rewind()
        if not self.batch:
            return
        batch, self.batch = self.batch, []
        errors: list[KafkaError | None] = []
        ends = {one.partition() or 0: (one.offset() or 0) + 1 for one in batch}
        offsets = [TopicPartition("orders", *end) for end in ends.items()]
        outcome = "aborted" if len(self.outcomes) % 4 == 3 else "committed"
        try:
            self.output.begin_transaction()
            for one in batch:
                value = f"{len(self.outcomes)} {one.partition()} {one.offset()} {text(one)}"
                partition = one.partition() or 0
                self.output.produce("invoices", value, None, partition, on_delivery=lambda it, _: errors.append(it))
            self._call(partial(self.output.send_offsets_to_transaction, offsets, self.input.consumer_group_metadata()))
            # Without the flush, an abort would drop the records before they reach the log.
            assert self.output.flush(TIMEOUT) == 0, "invoices: records have no outcome"
            if outcome == "committed":
                self._call(self.output.commit_transaction)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            outcome = "refused"
        if outcome == "committed":
            self.copied += len(batch)
        else:
            self._call(self.output.abort_transaction)
            self.hidden += errors.count(None)
            self._rewind()
        self.outcomes.append(outcome)

    def judge(self) -> str:
        (self.admin.folder / "transactions.txt").write_text("\n".join(self.outcomes))
        inputs = self.writer.records

        def has_caught_up() -> bool:
            self._step()
            return self.copied >= len(inputs)

        until("the copies of all orders", has_caught_up)
        # A commit is answered before its markers are written, and until then a reader stops in front of it.
        transactions = partial(self.admin.http, "GET", "/api/v1/transactions")
        until("the last markers", lambda: not transactions()[1]["transactions"])
        copies = []
        for record in read(self.user, "invoices"):
            number, partition, offset, value = text(record).split()
            outcome = self.outcomes[int(number)]
            assert outcome == "committed", f"a record of transaction {number} is visible, which was {outcome}"
            copies.append(((int(partition), int(offset)), value.encode()))
        places = Counter(place for place, _ in copies)
        wrong = {place: places[place] for place in inputs.keys() | places.keys() if places[place] != 1}
        assert not wrong, f"{len(wrong)} orders have not exactly one copy: {sorted(wrong.items())[:5]}"
        assert copies == sorted(inputs.items()), "the copies differ from the orders, or have another order"
        assert self.hidden, "no aborted record has reached the log"
        return f"{len(inputs)} inputs copied once, {self.hidden} aborted records hidden; {dict(Counter(self.outcomes))}"


class Queue(Workload):
    """A share group with two workers. It becomes a queue after the upgrade. `queues.py` explains a job's answers."""

    ACLS = (
        f"--topic={QUEUE} --operation=write",
        f"--topic={QUEUE} --operation=read",
        f"--group={QUEUE} --operation=read",
    )
    ANSWERS = {0: AcknowledgeType.ACCEPT, 1: AcknowledgeType.RELEASE, 65: AcknowledgeType.REJECT}
    BACKOFF_MS, KEYS = 200, 40

    def start(self) -> list[tuple[float, Callable[[], object]]]:
        create(self.admin, QUEUE, TIERED)
        # Until there are letters, a job at the delivery limit is dropped. So the limit begins at its maximum.
        settings = {"auto.offset.reset": "earliest", "delivery.count.limit": "10", "record.lock.duration.ms": "15000"}
        entries = [
            ConfigEntry(f"share.{key}", value, incremental_operation=AlterConfigOpType.SET)
            for key, value in settings.items()
        ]
        with adoption_clients.admin(self.admin) as client:
            results(client.incremental_alter_configs([ConfigResource("group", QUEUE, incremental_configs=entries)]))
        await_metadata(self.admin)
        self.jobs: list[Job] = []
        # The first job that is sent when all brokers have the settings of the queue.
        self.queued_from: int | None = None
        # The job, the delivery count and the time of each delivery, and of each release that the broker has confirmed.
        self.deliveries: list[tuple[int, int, float]] = []
        self.releases: list[tuple[int, int, float]] = []
        self.accepted: list[int] = []
        self.sender, self.rng = self.producer(), random.Random(self.seed)
        own = {"group.id": QUEUE, "share.acknowledgement.mode": "explicit", "max.poll.records": 10}
        self.workers: list[Callable[[], object]] = []
        for name in ("first", "second"):
            worker = self.stack.enter_context(ShareConsumer({**self.user.librdkafka, **QUIET, **own}))
            worker.subscribe([QUEUE])
            self.workers.append(partial(self._work, name, worker))
        return [(0.1, self._send), *((0.05, step) for step in self.workers)]

    def progress(self) -> dict[str, int]:
        return {"jobs sent": len(self.jobs), "jobs accepted": len(self.accepted)}

    def finalized(self) -> None:
        settings = [f"share.retry.backoff.ms={self.BACKOFF_MS}", "share.delivery.count.limit=5"]
        self.admin.run("queue", "create", QUEUE, "--ordered", "--delayed", *flags("--set", settings))
        self.admin.run("topic", "alter", f"dlq.{QUEUE}", *flags("--config", TIERED))
        await_metadata(self.admin)
        # The sender may already have chosen the fate of the next job.
        self.queued_from = len(self.jobs) + 1

    def _send(self) -> None:
        delay, fates, weights = 0.0, [[0], [1, 0]], [90, 10]
        if self.queued_from is not None:
            delay = self.rng.uniform(0.2, 3) if self.rng.random() < 0.05 else 0
            fates, weights = [[0], [1, 1, 0], [1], [65]], [85, 9, 3, 3]
        due = int((time.time() + delay) * 1000)
        job = Job(f"key-{self.rng.randrange(self.KEYS)}", due / 1000, self.rng.choices(fates, weights)[0])
        self.jobs.append(job)
        report = send(self.sender, QUEUE, b"%d" % (len(self.jobs) - 1), job.key, due)
        assert not report.error(), report.error()
        job.place = report.partition() or 0, report.offset() or 0

    def _work(self, name: str, worker: ShareConsumer) -> None:
        answered = []
        for message in worker.poll(0.5):
            number = int(text(message))
            job, delivery = self.jobs[number], (number, message.delivery_count() or 0, time.time())
            answer = job.answers[min(len(job.attempts), len(job.answers) - 1)]
            job.attempts.append((delivery[2], name, answer))
            self.deliveries.append(delivery)
            worker.acknowledge(message, self.ANSWERS[answer])
            answered.append((message.partition(), answer, delivery))
        # An error leaves the outcome unknown, so the job may come again at any time.
        outcomes = worker.commit_sync(30) if answered else {}
        confirmed = {place.partition for place, error in outcomes.items() if error is None}
        for partition, answer, delivery in answered:
            if partition in confirmed and answer == 0:
                self.accepted.append(delivery[0])
            elif partition in confirmed and answer == 1:
                self.releases.append(delivery)

    def _check_backoff(self, first: int) -> int:
        """Returns the number of pauses that were checked."""
        released = {(number, count): at for number, count, at in reversed(self.releases) if number >= first}
        pauses = [
            (n, count - 1, at - released[n, count - 1])
            for n, count, at in self.deliveries
            if (n, count - 1) in released
        ]
        for number, failures, seconds in pauses:
            # The broker counts in whole milliseconds.
            least = (self.BACKOFF_MS << (failures - 1)) - 1
            assert seconds * 1000 >= least, (
                f"job {number} came {seconds:.3f} s after failure {failures}: {self.jobs[number]}"
            )
        return len(pauses)

    def judge(self) -> str:
        try:
            with repeating(0.05, *self.workers):
                letters = drain(self.admin)
        finally:
            (self.admin.folder / "jobs.txt").write_text("".join(f"{n} {job}\n" for n, job in enumerate(self.jobs)))
        assert self.queued_from is not None
        check_jobs(self.jobs, letters, self.queued_from)
        pauses = self._check_backoff(self.queued_from)
        assert letters and pauses, f"{len(letters)} letters and {pauses} pauses prove nothing"
        return (
            f"{len(self.jobs)} jobs in {len(self.deliveries)} deliveries, none lost or early; {len(letters)} letters, "
            f"{pauses} back-offs kept, {len(self.jobs) - self.queued_from} jobs in the order of their keys"
        )
