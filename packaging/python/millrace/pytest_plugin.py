"""The fixtures and their marker. pytest loads this module by the wheel's entry point."""

from __future__ import annotations

import re
from collections.abc import Generator, Iterator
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


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    report = (yield).get_result()
    for name, cluster in (getattr(item, "funcargs", None) or {}).items():
        if name in ("millrace", "millrace_module", "millrace_session") and isinstance(cluster, Millrace):
            log = cluster.log()
            if report.failed and log:
                report.sections.append((f"Log of {name}", log))
            for warning in re.findall(r"Unlike Millrace, .*? follows Kafka\.", log):
                _differences.setdefault(warning, item.nodeid)


def _marked(request: pytest.FixtureRequest) -> dict[str, Any]:
    options: dict[str, Any] = {}
    for marker in request.node.iter_markers("millrace"):
        if marker.args:
            raise TypeError("the marker takes only keywords, as in @pytest.mark.millrace(topics=['orders'])")
        options = {**marker.kwargs, **options}
    return options


@pytest.fixture
def millrace(request: pytest.FixtureRequest) -> Iterator[Millrace]:
    """New brokers for this test. `@pytest.mark.millrace` takes the arguments of `Millrace`; the closest marker wins."""
    with Millrace(**_marked(request)) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def millrace_module(request: pytest.FixtureRequest) -> Iterator[Millrace]:
    """Brokers that the tests of a module share, with the options of the module's `pytestmark`."""
    with Millrace(**_marked(request)) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def millrace_session_options() -> dict[str, Any]:
    """The arguments of `Millrace` for `millrace_session`. A session has no marker, so override this in conftest.py."""
    return {}


@pytest.fixture(scope="session")
def millrace_session(millrace_session_options: dict[str, Any]) -> Iterator[Millrace]:
    """Brokers that all tests of this process share."""
    with Millrace(**millrace_session_options) as cluster:
        yield cluster
