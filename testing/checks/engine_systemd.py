"""Boots Debian in QEMU, where engine_guest.sh checks the package. On the machine, systemd would change its cgroups."""

from __future__ import annotations

import platform
import shutil
import subprocess
from pathlib import Path

import deb
from machine import ROOT, cannot_run, debian, need, run
from tiered_tools import installed

# The cloud kernel has NVMe and ext4 built in, so it needs neither modules nor an initrd.
INSTALL = """
rm -rf root
cp --archive "$1" root
chroot root apt-get -qq update
chroot root apt-get -qq install --no-install-recommends systemd-sysv adduser
kernel=$(chroot root apt-cache depends linux-image-cloud-amd64 | sed -n 's/.*Depends: //p')
chroot root apt-get -qq download "$kernel"
dpkg-deb --fsys-tarfile root/linux-image-*.deb | tar -xO --wildcards './boot/vmlinuz-*' >kernel
chroot root apt-get clean
rm -r root/linux-image-*.deb root/var/lib/apt/lists/*
"""
UNIT = """
[Unit]
After=millrace.service
SuccessAction=reboot
FailureAction=reboot
[Service]
ExecStart=/bin/bash /check/engine_guest.sh
StandardOutput=tty
"""


def guest() -> Path:
    """Returns the folder with the guest's `root` and `kernel`."""
    if platform.machine() != "x86_64":
        cannot_run("the guest is built only for x86-64")
    need("apt-get install qemu-system-x86 e2fsprogs dpkg-dev", "qemu-system-x86_64", "mke2fs", "dpkg-shlibdeps")
    return installed("guest", ["sh", "-e", "install", str(debian())], {"install": INSTALL})


def boot(disk: Path) -> bool:
    # With -icount, the guest's clock follows its instructions, so a busy machine causes no timeouts there.
    machine = "-accel tcg -cpu Westmere -icount shift=2 -m 1024 -nodefaults -display none -serial stdio -no-reboot"
    drive = ["-drive", f"file={disk},format=raw,if=none,id=root,cache=unsafe", "-device", "nvme,drive=root,serial=1"]
    options = "root=/dev/nvme0n1 rw console=ttyS0 quiet panic=-1 cryptomgr.notests mitigations=off"
    options += " systemd.wants=check.service systemd.mask=getty.target"
    kernel = ["-kernel", str(guest() / "kernel"), "-append", options]
    command = ["timeout", "--foreground", "1200", "qemu-system-x86_64", *machine.split(), *drive, *kernel]
    log = disk.with_name("guest.log")
    with log.open("w") as file:
        subprocess.run(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    lines = log.read_text(errors="replace").splitlines()
    has_passed = "this boot has passed" in lines
    print(*(line for line in lines if line.startswith("ok: ") or not has_passed), sep="\n", flush=True)
    return has_passed


def check(binary: str, folder: Path) -> bool:
    root, disk = folder / "root", folder / "disk"
    run("cp", "--archive", guest() / "root", root)
    package = deb.build(binary, root / "check", "0.0.1")
    # Emulated, this step would be the longest. It runs none of the package's scripts.
    run("chroot", root, "dpkg", "--unpack", f"/check/{package.name}")
    shutil.copy(ROOT / "testing/checks/engine_guest.sh", root / "check")
    (root / "etc/systemd/system/check.service").write_text(UNIT)
    run("mke2fs", "-q", "-t", "ext4", "-d", root, disk, "16G")
    return boot(disk) and boot(disk)
