"""A rootless Docker engine. It needs no cgroups, and has no right to change the machine."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from brokers import until
from machine import attempt, cannot_run, run
from tiered_tools import installed

# The engine's root is this user of the machine.
FIRST_USER = 1_000_000
UNPACK = 'apt-get download docker.io containerd runc && for file in *.deb; do dpkg-deb -x "$file" .; done && rm *.deb'
START = """
mount -t tmpfs tmpfs /run
ip link set lo up
echo '{"deprecated-key-path": "/run/key.json"}' >/run/daemon.json
exec dockerd --rootless --config-file /run/daemon.json --data-root "$HOME/data" --host "$DOCKER_HOST" --iptables=false
"""


def programs() -> Path:
    """Unpacks Debian's Docker. An installation would start an engine, or replace the machine's own."""
    return installed("docker", ["sh", "unpack"], {"unpack": UNPACK}) / "usr"


class Docker:
    """A running engine with a network of its own. All users must be able to enter `folder`."""

    def __init__(self, folder: Path) -> None:
        if attempt("unshare", "--user", "true")[0]:
            cannot_run("this check needs user namespaces")
        home, log = folder / "docker", folder / "docker.log"
        shutil.copytree(programs(), home, symlinks=True)
        os.chown(home, FIRST_USER, FIRST_USER)
        path = f"PATH={home}/bin:{home}/sbin:{os.environ['PATH']}"
        variables = ["env", "-i", path, f"HOME={home}", "XDG_RUNTIME_DIR=/run", f"DOCKER_HOST=unix://{home}/socket"]
        self._holder = subprocess.Popen(["unshare", "--user", "--net", "--mount", "sleep", "infinity"])
        holder = Path(f"/proc/{self._holder.pid}")
        until("the namespaces", lambda: (holder / "comm").read_text() == "sleep\n")
        for name in ("uid_map", "gid_map"):
            (holder / name).write_text(f"0 {FIRST_USER} 65536\n")
        enter = ["nsenter", f"--target={self._holder.pid}", "--net", "--mount"]
        # The prefix of a command that uses the engine and its published ports.
        self.beside = [*enter, *variables]
        with log.open("w") as file:
            command = [*enter, "--user", *variables, "sh", "-ec", START]
            self._daemon = subprocess.Popen(command, stdout=file, stderr=file)

        def answers() -> bool:
            assert self._daemon.poll() is None, log.read_text()
            return "API listen on" in log.read_text()

        until("Docker", answers, 300)

    def run(self, *arguments: str | Path) -> str:
        return run(*self.beside, "docker", *arguments).strip()

    def remove_containers(self) -> None:
        """Removes the containers that a failed program has left, and prints their logs."""
        for container in self.run("ps", "--all", "--quiet").split():
            print(f"--- container {container}", self.run("logs", "--tail=25", container), sep="\n")
            self.run("rm", "--force", "--volumes", container)

    def close(self) -> None:
        for process in (self._daemon, self._holder):
            process.terminate()
            process.wait()
