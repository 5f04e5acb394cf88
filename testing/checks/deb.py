"""Checks the Debian package with lintian and systemd-analyze, and installs, upgrades and purges it in a chroot.

Usage: deb.py BINARY. No systemd runs here, so the check starts the unit's command itself, without the unit's sandbox.
"""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import quickstart
from brokers import clean_environment
from machine import ROOT, attempt, debian, isolate, need, passed, run

UNIT = "lib/systemd/system/millrace.service"


def build(binary: str, folder: Path, version: str) -> Path:
    level = os.environ.get("DEB_XZ_LEVEL", "0")
    script = ROOT / "packaging/debian/build.sh"
    return Path(run("env", f"DEB_VERSION={version}", f"DEB_XZ_LEVEL={level}", script, binary, folder).splitlines()[-1])


def install(system: Path, package: Path) -> None:
    shutil.copy(package, system / "tmp/millrace.deb")
    run("chroot", system, "dpkg", "--install", "/tmp/millrace.deb")


@contextmanager
def service(system: Path) -> Iterator[None]:
    """Runs the command of the unit as its user, and stops it as systemd does."""
    unit = dict(re.findall(r"^(\w+)=(.*)$", (system / UNIT).read_text(), re.MULTILINE))
    command = ["chroot", f"--userspec={unit['User']}:{unit['Group']}", str(system), *unit["ExecStart"].split()]
    name, value = unit["Environment"].split("=")
    variables = clean_environment() | quickstart.QUIET | {name: value, "NOTIFY_SOCKET": f"@{system}"}
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifications:
        notifications.bind(f"\0{system}")
        notifications.settimeout(60)
        broker = subprocess.Popen(command, stdout=subprocess.DEVNULL, env=variables)
        while not notifications.recv(4096).startswith(b"READY=1"):
            pass
    quickstart.wait_for_broker()
    yield
    broker.terminate()
    assert broker.wait() == 0


def check(binary: str, folder: Path) -> None:
    first, second = (build(binary, folder, version) for version in ("0.0.1", "0.0.2"))
    run("lintian", "--allow-root", "--fail-on", "error,warning", first)
    passed("lintian")

    system = folder / "system"
    run("cp", "--archive", f"{debian()}/.", system)
    run("mount", "-t", "proc", "proc", system / "proc")
    try:
        check_life(system, first, second)
    finally:
        run("umount", system / "proc")


def check_life(system: Path, first: Path, second: Path) -> None:
    millrace, config = system / "usr/bin/millrace", system / "etc/millrace/millrace.toml"
    install(system, first)
    flags = ["--man=no", "--recursive-errors=no"]
    assert run("systemd-analyze", "verify", f"--root={system}", *flags, system / UNIT) == ""
    passed("systemd-analyze verify")
    assert "replication-factor" in run("man", "--local-file", system / "usr/share/man/man1/millrace-topic.1.gz")
    with service(system):
        quickstart.follow(millrace)
        run(millrace, "produce", "kept", text="a record\n")

    def has_record() -> bool:
        with service(system):
            return "a record" in run("kcat", "-b", "127.0.0.1:9092", "-C", "-t", "kept", "-e")

    edited = config.read_text() + '"num.partitions" = 3\n'
    config.write_text(edited)
    install(system, second)
    assert config.read_text() == edited and has_record()
    passed("an upgrade keeps the configuration and the data")

    run("chroot", system, "dpkg", "--purge", "millrace")
    assert not millrace.exists() and not config.exists() and not (system / UNIT).exists()
    assert attempt("chroot", system, "id", "millrace")[0] == 0
    install(system, second)
    assert has_record()
    run("chroot", "--userspec=millrace", system, "millrace", "check", "/var/lib/millrace")
    passed("a purge keeps the data")


if __name__ == "__main__":
    need("apt-get install lintian systemd man-db", "lintian", "systemd-analyze", "man")
    quickstart.need_tools()
    debian()
    isolate()
    with tempfile.TemporaryDirectory() as temporary:
        check(sys.argv[1], Path(temporary))
