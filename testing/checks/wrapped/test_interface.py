"""Tests the installed wheel beyond the manual's example. wrappers.py runs a copy outside the checkout."""

import subprocess
from typing import Any

import pytest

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
