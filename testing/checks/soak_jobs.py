"""The slow jobs of the soak. Each takes longer than its lock."""

from __future__ import annotations

import random
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from confluent_kafka import AcknowledgeType, ShareConsumer

from adoption_clients import QUIET, text
from brokers import clean_environment, until
from queues import drain
from schemas import expect
from soak_http import ask
from soak_kafka import Workload, await_metadata, send
from tiered_clients import repeating

LOCK_SECONDS, JOB_SECONDS = 15, 19


class SlowJobs(Workload):
    """One job at a time for two share consumers, so that the idle one gets a job whose lock has expired.

    No job may be lost or dead. After the finalization, a job may run again only if a leader has changed meanwhile.
    """

    ACLS = ("--topic=videos --operation=write", "--topic=videos --operation=read", "--group=videos --operation=read")

    def start(self) -> list[tuple[float, Callable[[], object]]]:
        for name in ("videos", "films"):
            lock = f"--set=share.record.lock.duration.ms={LOCK_SECONDS * 1000}"
            self.admin.run("queue", "create", name, "--partitions=1", lock)
        await_metadata(self.admin)
        self.sender, self.rng = self.producer(), random.Random(self.seed)
        self.runs: Counter[int] = Counter()
        self.sent = self.finished = self.protected = self.commands = 0
        # The number of jobs before the finalization, and after it the leader epochs before the newest job.
        self.early: int | None = None
        self.epochs: list[int] = []
        self.workers: list[Callable[[], object]] = []
        own = {"group.id": "videos", "share.acknowledgement.mode": "explicit"}
        for _ in range(2):
            worker = self.stack.enter_context(ShareConsumer({**self.user.librdkafka, **QUIET, **own}))
            worker.subscribe(["videos"])
            self.workers.append(partial(self._work, worker))
        return [(1, self._send), *((0.05, step) for step in self.workers)]

    def progress(self) -> dict[str, int]:
        return {}

    def finalized(self) -> None:
        self.early = self.finished

    def _epochs(self) -> list[int]:
        """Returns the leader epochs of the topic and the coordinators, or nothing if one is unknown."""
        epochs = []
        for topic in ("videos", "__consumer_offsets"):
            status, rows, _ = ask(self.admin, self.rng, "GET", f"/api/v1/topics/{topic}/partitions")
            epochs += [row["leader_epoch"] for row in rows] if status == 200 else [-1]
        return [] if -1 in epochs else epochs

    def _send(self) -> None:
        if self.finished < self.sent:
            return
        before, self.epochs = self.epochs, [] if self.early is None else self._epochs()
        if before and before == self.epochs:
            assert self.runs[self.sent] == 1, f"slow job {self.sent} has run {self.runs[self.sent]} times"
            self.protected += 1
        self.sent += 1
        error = send(self.sender, "videos", b"%d" % self.sent).error()
        assert not error, error

    def _work(self, worker: ShareConsumer) -> None:
        for message in worker.poll(0.5):
            number = int(text(message))
            self.runs[number] += 1
            # A repetition is quick, so that a job ends although leaders keep changing.
            if is_first := self.runs[number] == 1:
                time.sleep(JOB_SECONDS)
            worker.acknowledge(message, AcknowledgeType.ACCEPT)
            worker.commit_sync(30)
            self.finished += is_first

    @contextmanager
    def command(self) -> Iterator[None]:
        """Keeps a job of `queue work` running for a block. It must run once, whatever happens to one broker."""
        runs = self.admin.folder / f"film-{self.commands}"
        script = 'echo begun >> "$0"; until [ -e "$0.end" ]; do sleep 1; done; echo ended >> "$0"'
        line = [str(self.admin.binary), "queue", "work", "films", "--concurrency=2"]
        line += [f"--bootstrap={self.admin.bootstrap}", f"--client-config={self.admin.client_config}"]
        self.admin.run("produce", "films", text=f"{self.commands}\n")
        with subprocess.Popen([*line, "--", "sh", "-c", script, runs], env=clean_environment()) as worker:
            try:
                until("the start of the command", runs.exists)
                end = time.monotonic() + JOB_SECONDS
                yield
                time.sleep(max(0, end - time.monotonic()))
                runs.with_suffix(".end").touch()
                expect(drain(self.admin, "films"), {})
                worker.terminate()
                expect((worker.wait(60), runs.read_text().split()), (0, ["begun", "ended"]))
            finally:
                worker.kill()
        self.commands += 1

    def judge(self) -> str:
        with repeating(0.05, *self.workers):
            expect(drain(self.admin, "videos"), {})
        expect(sorted(self.runs), list(range(1, self.sent + 1)))
        summary = (
            f"{self.sent} jobs in {self.runs.total()} runs, {self.early} before the finalization, none lost or dead; "
            f"{self.protected} under steady leaders and {self.commands} commands under faults ran once"
        )
        assert self.early and self.protected and self.commands, f"this proves nothing: {summary}"
        return summary
