"""Runs binaries on the real glibc 2.17 of conda-forge's sysroots, and under QEMU if they are for another architecture.

Usage: portable.py BINARY... With only one, it adds those that `cargo xtask package --arch` has put beside it.
"""

from __future__ import annotations

import platform
import shlex
import sys
import tempfile
from pathlib import Path

from brokers import Cluster
from machine import ROOT, need, passed, run
from tiered_tools import installed

GLIBC = "2.17"
SYSROOTS = {"x86_64": "sysroot_linux-64", "aarch64": "sysroot_linux-aarch64"}
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


def launcher(binary: Path, arch: str, folder: Path) -> Path:
    """Writes a script that runs `binary` with the old loader and its libraries."""
    create = ["micromamba", "create", "-q", "-y", "-p", "./prefix", "-c", "conda-forge", "--no-deps"]
    prefix = installed(f"glibc-{GLIBC}-{arch}", [*create, f"{SYSROOTS[arch]}={GLIBC}"], {}) / "prefix"
    libraries = prefix / f"{arch}-conda-linux-gnu/sysroot/lib64"
    emulator = [] if arch == platform.machine() else [f"qemu-{arch}"]
    need("apt-get install qemu-user", *emulator)
    loader = [*emulator, f"{libraries}/ld-{GLIBC}.so", "--inhibit-cache", "--library-path", str(libraries)]
    loaded = [line for line in run(*loader, "--list", binary).splitlines() if "=> /" in line]
    assert loaded and all(str(libraries) in line for line in loaded), loaded
    script = folder / "millrace"
    script.write_text(f'#!/bin/sh\nexec {shlex.join([*loader, str(binary)])} "$@"\n')
    script.chmod(0o755)
    return script


def exercise(program: Path, other: Path) -> None:
    """Uses the parts with C or assembly code: TLS, logins, checksums and codecs. `other` reads them after a kill."""
    lines = "".join(f"record {number}\n" for number in range(2000))
    with Cluster(program, size=1, secure=True) as cluster:
        cluster.run("topic", "create", "orders", "--partitions=1", "--timeout=120")
        for codec in CODECS:
            cluster.run("produce", "orders", "--codec", codec, "--timeout=120", text=lines)
        cluster.brokers[0].kill()
        cluster.start(cluster.brokers[0])
        cluster.binary = other
        read = cluster.run("consume", "orders", "--group=readers", "--exit-at-end", "--timeout=120")
        assert read == lines * len(CODECS)


def main(binaries: list[Path]) -> None:
    need("see https://mamba.readthedocs.io", "micromamba")
    if len(binaries) == 1:
        binaries += [path for arch in SYSROOTS if (path := binaries[0].parent / arch / "millrace").exists()]
    with tempfile.TemporaryDirectory(prefix="millrace-check-") as folder:
        programs: list[Path] = []
        for binary in binaries:
            _, arch, glibc, _ = run(ROOT / "packaging/describe.sh", binary).split()
            assert glibc == GLIBC, f"{binary} needs glibc {glibc}: build it with `cargo xtask package binary`"
            programs.append(launcher(binary, arch, Path(tempfile.mkdtemp(dir=folder))))
            exercise(programs[-1], programs[0])
            passed(f"{run(programs[-1], '--version').strip()} for {arch} on glibc {GLIBC}")


if __name__ == "__main__":
    main([Path(argument).resolve() for argument in sys.argv[1:]])
