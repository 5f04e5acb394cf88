"""Starts the image with Testcontainers on a Docker engine, and the Debian package under systemd.

Usage: engine.py BINARY [PART...]. The parts are java, python, go, node and systemd; by default all run.
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

import engine_systemd
from containers import build_image
from engine_docker import Docker, programs
from machine import ROOT, attempt, cannot_run, debian, isolate, need, passed
from tiered_tools import JAVA, installed

STARTERS = ROOT / "testing/checks/starters"
PARTS = ["java", "python", "go", "node", "systemd"]
# Some modules read the tag as a version of Confluent's platform.
RETAGGED = "millrace:8.0.0"
# The reaper's image would come from a registry.
VARIABLES = ["TESTCONTAINERS_RYUK_DISABLED=true", "TESTCONTAINERS_HOST_OVERRIDE=localhost"]
# The language, the image's name in the manual, and further arguments of the program.
CASES: list[tuple[str, str, list[str]]] = [
    ("java", "millrace", []),
    ("java", "millrace", ["confluent"]),
    ("python", "millrace", []),
    ("python", RETAGGED, ["kraft"]),
    ("go", "millrace", []),
    ("node", RETAGGED, []),
]


def sources(*names: str) -> dict[str, str]:
    return {name: (STARTERS / name).read_text() for name in names}


def starter(language: str) -> list[str]:
    """Returns the command of a language's program, and builds it at the first call."""
    if language == "java":
        need("apt-get install maven default-jdk-headless", "mvn", "javac")
        goal = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies"
        build = f"rm -rf jars && mvn -q -B {goal} -DoutputDirectory=jars && javac -cp 'jars/*' Main.java"
        folder = installed("starter-java", ["sh", "-c", build], sources("pom.xml", "Main.java"))
        return [*JAVA, "-Dorg.slf4j.simpleLogger.log.org.apache=warn", "-cp", f"{folder}:{folder}/jars/*", "Main"]
    if language == "go":
        need("see https://go.dev/doc/install", "go")
        command = ["env", "CGO_ENABLED=0", "go", "build", "-buildvcs=false"]
        return [str(installed("starter-go", command, sources("go.mod", "go.sum", "main.go")) / "starters")]
    return ["node", f"{STARTERS}/main.js"] if language == "node" else [sys.executable, f"{STARTERS}/starter.py"]


def check_testcontainers(binary: str, folder: Path, starters: Mapping[str, list[str]]) -> list[str]:
    """Returns the cases that have failed."""
    failed = []
    with closing(Docker(folder)) as docker:
        image = docker.run("load", "--input", build_image(binary, folder)).split()[-1]
        for tag in ("millrace", RETAGGED):
            docker.run("tag", image, tag)
        docker.run("run", "--rm", image, "--version")
        passed(f"Docker {docker.run('version', '--format={{.Server.Version}}')} runs the image")
        for language, tag, flags in (case for case in CASES if case[0] in starters):
            arguments = [tag, *flags]
            name = f"Testcontainers for {language} with {' '.join(arguments)}"
            code, output = attempt(*docker.beside, *VARIABLES, "timeout", "300", *starters[language], *arguments)
            if code == 0 and "read: a record" in output.splitlines():
                passed(name)
            else:
                failed.append(name)
                print(f"--- {name}: exit code {code}", *output.splitlines()[-60:], sep="\n", flush=True)
            docker.remove_containers()
    return failed


def main(binary: str, parts: list[str]) -> None:
    if unknown := [part for part in parts if part not in PARTS]:
        cannot_run(f"{unknown[0]} is no part: choose from {', '.join(PARTS)}")
    debian()
    if starters := {part: starter(part) for part in parts if part != "systemd"}:
        need("use Debian, and apt-get install buildah", "apt-get", "buildah")
        programs()
    if "systemd" in parts:
        engine_systemd.guest()
    isolate()
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        folder.chmod(0o711)
        failed = check_testcontainers(binary, folder, starters) if starters else []
        if "systemd" in parts and not engine_systemd.check(binary, folder):
            failed.append("systemd")
    if failed:
        sys.exit("\n".join(f"failed: {name}" for name in failed))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:] or PARTS)
