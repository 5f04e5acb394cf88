"""The fixture `millrace` and its marker. pytest loads this module by the wheel's entry point."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

import pytest

from . import Millrace


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "millrace(brokers, topics, settings, binary, timeout): options of the fixture")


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
