"""Builds the packages around the headers of macOS programs, and tries them on this machine, which has no binary."""

from __future__ import annotations

import re
import struct
import tempfile
from pathlib import Path
from zipfile import ZipFile

from machine import ROOT, attempt, passed, run

PACKAGING = ROOT / "packaging"
WRAPPED = ROOT / "testing/checks/wrapped"


def mach_o(path: Path, processor: int, version_command: bytes) -> Path:
    """Writes the start of a program, with an LC_UUID before the load command that names its oldest macOS."""
    commands = struct.pack("<II16x", 0x1B, 24) + version_command
    path.write_bytes(struct.pack("<8I", 0xFEEDFACF, processor, 0, 2, 2, len(commands), 0, 0) + commands)
    return path


def refused(folder: Path, line: str, reason: str) -> None:
    code, output = attempt("sh", "-ec", f"cd '{folder}'; {line}")
    assert code and reason in output, f"{line}: {output}"


def npm(folder: Path) -> None:
    """Installs on this machine, and then from the lock file where npm sees a Mac."""
    manual = (ROOT / "docs/operating/testing_with_millrace.md").read_text()
    [install] = re.findall(r"^npm install .*", manual, re.MULTILINE)
    offline = f"export npm_config_offline=true npm_config_audit=false npm_config_cache='{folder}/cache'"
    (folder / "package.json").write_text("{}")
    run("sh", "-ec", f"cd '{folder}'; {offline}; {install}; npm ci; node -e 'require(`millrace`)'")
    refused(folder, "node -e 'require(`millrace`).Millrace.start()'", "no binary for this machine")
    refused(folder, "node_modules/.bin/millrace dev", "no binary for this machine")
    (folder / "mac.js").write_text(
        "Object.defineProperties(process, {platform: {value: 'darwin'}, arch: {value: 'x64'}})"
    )
    mac = f"cd '{folder}'; {offline} NODE_OPTIONS='--require ./mac.js'"
    found = run("sh", "-ec", f"{mac}; npm ci; node -p 'require(`millrace`).BINARY'")
    assert Path(found.splitlines()[-1]).read_bytes() == (folder / "intel").read_bytes()
    assert not (folder / "node_modules/millrace-darwin-arm64").exists()


def check() -> None:
    with tempfile.TemporaryDirectory(prefix="millrace-check-") as name:
        folder = Path(name)
        arm = mach_o(folder / "arm", 0x0100000C, struct.pack("<6I", 0x32, 24, 1, 0x0C0300, 0x0F0000, 0))
        intel = mach_o(folder / "intel", 0x01000007, struct.pack("<4I", 0x24, 16, 0x0A0D00, 0x0F0000))
        for binary, tag, arch in [(arm, "12_0_arm64", "aarch64"), (intel, "10_13_x86_64", "x86_64")]:
            assert run(PACKAGING / "python/build.sh", binary, folder).endswith(f"-py3-none-macosx_{tag}.whl\n")
            assert run(PACKAGING / "archive.sh", binary, folder).endswith(f"-macos-{arch}.tar.gz\n")
        refused(folder, f"{PACKAGING}/describe.sh {ROOT}/LICENSE", "no Linux or macOS program")
        refused(folder, f"{PACKAGING}/go/build.sh arm . arm", "second binary for darwin arm64")
        for kind in ("npm", "java", "go"):
            run(PACKAGING / kind / "build.sh", arm, folder, intel)
        passed("packages of macOS programs")

        npm(folder)
        [jar] = folder.glob("*.jar")
        with ZipFile(jar) as files:
            assert files.read("millrace/junit/darwin-arm64/millrace") == arm.read_bytes()
        refused(folder, f"java -cp {jar} {WRAPPED}/junit/Parent.java", "no binary for linux")
        unpack = f"tar -xzf millrace-go-*; cd millracetest; cp -r {WRAPPED}/go/parent ."
        refused(folder, f"{unpack}; go run ./parent", "no binary for linux")
        listed = run(
            "env", "GOOS=darwin", "GOARCH=arm64", "go", "list", "-C", folder / "millracetest", "-f={{.EmbedFiles}}"
        )
        assert listed == "[binary_darwin_arm64.gz]\n", listed
        passed("without a binary, the packages install and their use fails")
