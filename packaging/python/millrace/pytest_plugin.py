"""The fixture `millrace` and its marker. pytest loads this module by the wheel's entry point."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from . import Millrace

# Each difference from Kafka on which a test has relied, with the first such test.
_differences: dict[str, str] = {}


def pytest_configure(config: pytest.Config) -> None:
    options = "brokers, topics, settings, strict, binary, timeout"
    config.addinivalue_line("markers", f"millrace({options}): options of the fixture")


def pytest_terminal_summary(terminalreporter: Any) -> None:
    # A Python warning would fail the tests of a project that treats warnings as errors.
    for warning, test in _differences.items():
        terminalreporter.write_line(f"{test}: {warning}", yellow=True)


@pytest.fixture
def millrace(request: pytest.FixtureRequest) -> Iterator[Millrace]:
    """New brokers for this test. `@pytest.mark.millrace` takes the arguments of `Millrace`; the closest marker wins."""
    options: dict[str, Any] = {}
    for marker in request.node.iter_markers("millrace"):
        if marker.args:
            raise TypeError("the marker takes only keywords, as in @pytest.mark.millrace(topics=['orders'])")
        options = {**marker.kwargs, **options}
    with Millrace(**options) as cluster:
        yield cluster
    # pytest shows this output only for a failed test.
    sys.stderr.write(cluster.log())
    for warning in re.findall(r"Unlike Millrace, .*? follows Kafka\.", cluster.log()):
        _differences.setdefault(warning, request.node.nodeid)
