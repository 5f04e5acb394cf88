"""The machine of the checks of packages: outside tools, a private network, and a minimal Debian."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import NoReturn

from brokers import clean_environment

ROOT = Path(__file__).resolve().parents[2]
# The commits of the earlier releases, the oldest first.
RELEASES: list[str] = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["metadata"]["release"]["commits"]

_ISOLATED = "CHECK_IS_ISOLATED"


def cannot_run(reason: str) -> NoReturn:
    """Ends a check that this machine cannot run. By the exit code, `cargo xtask` knows that it has found no fault."""
    print(reason, file=sys.stderr)
    sys.exit(77)


def need(remedy: str, *tools: str) -> None:
    """Fails unless all `tools` are installed."""
    if missing := [tool for tool in tools if not shutil.which(tool)]:
        cannot_run(f"{', '.join(missing)} not found: {remedy}")


def attempt(*command: str | Path, text: str = "") -> tuple[int, str]:
    """Runs a command with `text` as its input. Returns its exit code, and its output with its errors."""
    done = subprocess.run(
        command, input=text, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=clean_environment()
    )
    return done.returncode, done.stdout


def run(*command: str | Path, text: str = "") -> str:
    """Like `attempt`, for a command that must succeed."""
    code, output = attempt(*command, text=text)
    if code:
        raise RuntimeError(f"{' '.join(map(str, command))}: exit code {code}\n{output}")
    return output


def passed(what: str) -> None:
    print(f"ok: {what}", flush=True)


def need_root() -> None:
    if os.geteuid():
        cannot_run("this check needs root, for chroot and namespaces")


def debian() -> Path:
    """Returns the folder of a minimal Debian, which the first call downloads. Change only copies of it."""
    need_root()
    folder = ROOT / "target/checks/debian"
    if not folder.exists():
        need("apt-get install debootstrap", "debootstrap")
        partial = folder.with_suffix(".partial")
        partial.mkdir(parents=True, exist_ok=True)
        run("debootstrap", "--variant=minbase", "bookworm", partial)
        run("chroot", partial, "apt-get", "clean")
        partial.rename(folder)
    return folder


def isolate() -> None:
    """Starts this check again with its own network, mounts and processes, which all end with it.

    There it can use the default ports, and reaches no other machine.
    """
    need_root()
    need("apt-get install iproute2 util-linux", "ip", "unshare")
    if _ISOLATED not in os.environ:
        environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        flags = ["--net", "--mount", "--pid", "--kill-child", "--mount-proc"]
        os.execvpe("unshare", ["unshare", *flags, sys.executable, *sys.argv], environment | {_ISOLATED: "1"})
    run("ip", "link", "set", "lo", "up")
