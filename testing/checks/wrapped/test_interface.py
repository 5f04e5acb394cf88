"""Tests the installed wheel beyond the manual's example. wrappers.py runs a copy outside the checkout."""

import subprocess
from contextlib import closing
from typing import Any

import pytest
from confluent_kafka import Consumer

from millrace import Millrace, MillraceError

pytestmark = pytest.mark.millrace(topics="replaced", settings={"auto.create.topics.enable": False})


@pytest.mark.millrace(brokers=3, topics={"orders": 2})
def test_a_broker_returns_at_its_address(millrace: Millrace) -> None:
    broker = millrace.brokers[2]
    command = ["millrace", "topic", "list", "--bootstrap", broker.kafka]
    millrace.stop_broker(broker.id)
    assert subprocess.run([*command, "--timeout=1"]).returncode
    millrace.start_broker(broker.id)
    topics = subprocess.check_output(command, text=True)
    assert "orders" in topics and "replaced" not in topics


def test_faults_are_listed_removed_and_refused(millrace: Millrace) -> None:
    first = millrace.add_fault("delay", client="nobody", delay_ms=5)
    second = millrace.add_fault("error", api="Produce", client="nobody", error=6, count=2)
    millrace.remove_fault(first.id)
    assert millrace.faults() == [(second.id, 0, 2)]
    millrace.clear_faults()
    assert not millrace.faults()
    with pytest.raises(MillraceError, match="Prodcue"):
        millrace.add_fault("disconnect-after", api="Prodcue")


def test_a_stop_removes_the_data(millrace: Millrace) -> None:
    assert millrace.data_dir.exists()
    millrace.stop()
    assert not millrace.data_dir.exists()
    with pytest.raises(MillraceError, match="does not answer"):
        millrace.faults()


@pytest.mark.parametrize(
    ("options", "cause"),
    [({"settings": {"num.partitions": "x"}}, "num.partitions"), ({"binary": "./missing"}, "missing")],
)
def test_a_failed_start_names_its_cause(options: dict[str, Any], cause: str) -> None:
    with pytest.raises(MillraceError, match=cause):
        Millrace(**options)


@pytest.mark.millrace(brokers=3, topics="orders:1", settings={"node.id": 0})
def test_a_leader_moves_and_a_paused_or_killed_broker_does_not_answer(millrace: Millrace) -> None:
    command = ["millrace", "topic", "list", "--bootstrap", millrace.brokers[0].kafka]
    assert millrace.move_leader("orders", 0, 0) == 0
    assert millrace.move_leader("orders", 0) != 0
    millrace.pause_broker(0)
    assert subprocess.run([*command, "--timeout=1"]).returncode
    millrace.resume_broker(0)
    subprocess.run(command, check=True)
    millrace.kill_broker(0)
    assert subprocess.run([*command, "--timeout=1"]).returncode


@pytest.mark.millrace(topics="orders:1:compact")
def test_waits_end_with_their_events(millrace: Millrace) -> None:
    group = "a b/c"
    missed = [
        millrace.add_fault("error", transactional_id="nobody"),
        millrace.add_fault("error", group="nobody"),
        millrace.add_fault("error", api="Fetch", topic="orders", partition=1),
    ]
    fault = millrace.add_fault("delay", api="Fetch", topic="orders", partition=0, delay_ms=5)
    with closing(Consumer({"bootstrap.servers": millrace.bootstrap, "group.id": group})) as consumer:
        consumer.subscribe(["orders"])
        millrace.wait_for_group(group, members=1)
        # The consumer takes its partitions, and begins to fetch, only in a poll.
        assert any(consumer.poll(0.1) or consumer.assignment() for _ in range(600))
        assert millrace.wait_for_fault(fault.id).hits == 1
        with pytest.raises(MillraceError, match="504"):
            millrace.wait_for_group(group, members=2, timeout=0.05)
    with pytest.raises(MillraceError, match="504"):
        millrace.wait_for_fault(missed[0].id, timeout=0.05)
    with pytest.raises(MillraceError, match="never gets 2"):
        millrace.wait_for_fault(fault.id, hits=2)
    assert millrace.faults()[:3] == missed


@pytest.fixture(scope="session")
def millrace_session_options() -> dict[str, Any]:
    return {"topics": "lasting"}


@pytest.mark.parametrize("earlier", [0, 1])
def test_wider_fixtures_keep_brokers(millrace_module: Millrace, millrace_session: Millrace, earlier: int) -> None:
    for cluster, topic in [(millrace_module, "replaced"), (millrace_session, "lasting")]:
        command = ["millrace", "topic", "list", "--bootstrap", cluster.bootstrap]
        assert topic in subprocess.check_output(command, text=True)
        assert len(cluster.faults()) == earlier
        cluster.add_fault("delay", client="nobody")
