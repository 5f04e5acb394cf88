"""Runs the commands of the README's quickstart, as they are written there, against a broker on the default ports."""

from __future__ import annotations

import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from brokers import clean_environment, until
from machine import ROOT, attempt, need, passed

TYPED = "typed by hand"
QUIET = {"MILLRACE_LOG_LEVEL": "warn"}


def need_tools() -> None:
    need("apt-get install curl kcat", "curl", "kcat")


def wait_for_broker() -> None:
    until("the broker", lambda: attempt("curl", "--fail", "127.0.0.1:9644/health/ready")[0] == 0)


def commands() -> list[str]:
    """Returns the commands, without those of Kafka's tools, which need Java."""
    section = (ROOT / "README.md").read_text().split("\n## Quickstart\n")[1].split("\n## ")[0]
    blocks = re.findall(r"```sh\n(.*?)```", section.replace("\\\n", ""), re.DOTALL)
    return [line for block in blocks for line in block.splitlines() if not line.startswith("kafka-")]


def follow(binary: Path) -> None:
    """Runs the commands in an empty folder, with `binary` as `millrace`."""
    wait_for_broker()
    lines = commands()
    assert any(line.startswith("millrace consume") for line in lines), lines
    with tempfile.TemporaryDirectory() as folder:
        environment = clean_environment()
        environment["PATH"] = f"{binary.parent}:{environment['PATH']}"
        assert shutil.which("millrace", path=environment["PATH"]) == str(binary)
        for line in lines:
            follow_line(line, Path(folder), environment)
    passed(f"{len(lines)} commands of the quickstart")


def follow_line(line: str, folder: Path, environment: dict[str, str]) -> None:
    output = folder / "output"
    with output.open("w") as file:
        command = ["bash", "-o", "pipefail", "-c", line]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file, cwd=folder, env=environment, text=True)
    if line.startswith("millrace consume"):
        # The user sees a record, and presses Ctrl-C.
        until(f"a record from `{line}`", output.read_text)
        process.send_signal(signal.SIGINT)
    process.communicate(TYPED + "\n", timeout=60)
    assert process.returncode in (0, -signal.SIGINT, 128 + signal.SIGINT), f"{line}: exit code {process.returncode}"
    assert not line.startswith("curl") or '"error"' not in output.read_text()[:10], f"{line}: {output.read_text()}"
