"""Installs the packages for Python, Node.js, Java and Go by the manual's commands, and runs its examples.

Usage: wrappers.py BINARY [FOLDER]. FOLDER has packages to try in place of new ones. The examples run outside the
checkout, and without Rust on the PATH.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import wrappers_platforms
from brokers import clean_environment, until
from machine import ROOT, attempt, need, passed, run

SIDE_BY_SIDE = 8
JAVA_AND_GO = "testing_java_go.md"
# The user's programs, and those that the scripts of Maven and Gradle call.
TOOLS = ["node", "npm", "java", "mvn", "gradle", "go", "tar", "gzip", "sh"]
TOOLS += ["dirname", "expr", "ls", "readlink", "sed", "tr", "uname", "which", "xargs"]
# Each program starts brokers, prints their process id, and waits for its input.
PARENTS = [
    ["python", "-uc", "import millrace; cluster = millrace.Millrace(); print(cluster.pid); input()"],
    ["node", "-e", "require('millrace').Millrace.start().then((m) => console.log(`${m.pid}`)); process.stdin.resume()"],
]


def block(page: str, heading: str, language: str) -> str:
    """Returns the first block of code in this language below a heading of a guide."""
    section = (ROOT / "docs/guides" / page).read_text().split(f"# {heading}\n")[1]
    return section.split(f"```{language}\n")[1].split("```")[0]


def has_ended(pid: int) -> bool:
    """A process without a parent stays a zombie in a container whose first process does not wait for it."""
    return attempt("ps", "-o", "stat=", "-p", str(pid))[1].strip()[:1] in ("", "Z")


class Project:
    """A user's folder with the packages as files, and an empty Python environment."""

    def __init__(self, folder: Path, binary: Path, packages: Path | None) -> None:
        self.folder, self.temporary, programs = folder, folder / "tmp", folder / ".venv/bin"
        self.temporary.mkdir()
        self.version = run(binary, "--version").split()[1]
        if packages:
            shutil.copytree(packages, folder, dirs_exist_ok=True)
        else:
            for kind in ("python", "npm", "java", "go"):
                run(ROOT / "packaging" / kind / "build.sh", binary, folder)
        shutil.copytree(ROOT / "testing/checks/wrapped", folder, dirs_exist_ok=True)
        (folder / "package.json").write_text("{}")
        run(sys.executable, "-m", "venv", programs.parent)
        for tool in TOOLS:
            if path := shutil.which(tool):
                (programs / tool).symlink_to(Path(path).resolve())
        pins = re.sub(r"\[.*\]", "", (ROOT / "testing/checks/requirements.txt").read_text())
        (folder / "pins.txt").write_text(pins)
        own = {"PATH": str(programs), "TMPDIR": str(self.temporary), "PYTHONPATH": "", "PIP_CONSTRAINT": "pins.txt"}
        self.environment = clean_environment() | own | {"NODE_DISABLE_COMPILE_CACHE": "1"}
        # The unpacked binaries and the installed jar stay out of the user's folders, and the downloads are kept.
        kept = ROOT / "target/checks/wrappers"
        self.environment |= {
            "XDG_CACHE_HOME": str(folder / "cache"),
            "GOCACHE": str(kept / "go"),
            "GRADLE_USER_HOME": str(kept / "gradle"),
            "MAVEN_OPTS": f"{os.environ.get('MAVEN_OPTS', '')} -Dmaven.repo.local={kept / 'maven'}",
        }

    def shell(self, line: str) -> str:
        """Runs a line that must succeed, and returns its output."""
        done = subprocess.run(
            ["sh", "-ec", line], cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=600
        )
        assert done.returncode == 0, f"{line}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def follow(self, heading: str, language: str, verdict: str) -> None:
        """Follows a section of the manual. The last word of its commands names the file of its example."""
        commands, example = (block("testing.md", heading, kind) for kind in ("sh", language))
        install, test = commands.splitlines()
        (self.folder / test.split()[-1]).write_text(example)
        self.shell(install)
        with ThreadPoolExecutor(SIDE_BY_SIDE) as pool:
            for output in pool.map(self.shell, [test] * SIDE_BY_SIDE):
                assert verdict in output, output
        assert not (left := list(self.temporary.iterdir())), left
        passed(f"{SIDE_BY_SIDE} examples for {heading} side by side")

    def quote(self, heading: str, language: str) -> str:
        """Returns a block of the guide for Java and Go, with the packages' version."""
        return block(JAVA_AND_GO, heading, language).replace("VERSION", self.version)

    def expect(self, lines: str, verdict: str, what: str) -> None:
        """Runs tests, whose output must show that they have run, and whose brokers must remove their data."""
        output = self.shell(lines)
        assert verdict in output, output
        until("the removal of the brokers' data", lambda: not any(self.temporary.glob("millrace-*")))
        passed(what)

    def kill(self, command: list[str]) -> None:
        """Kills a program that has started brokers. They must end, and remove their data."""
        pipe = subprocess.PIPE
        with subprocess.Popen(command, cwd=self.folder, env=self.environment, stdin=pipe, stdout=pipe) as parent:
            assert parent.stdout
            pid = int(parent.stdout.readline())
            assert not has_ended(pid) and any(self.temporary.glob("millrace-*"))
            parent.kill()
        until("the end of the brokers and data", lambda: has_ended(pid) and not any(self.temporary.glob("millrace-*")))
        passed(f"nothing stays after a kill of {command[0]}")


def python_and_node(project: Project) -> None:
    project.follow("Python", "python", "2 passed")
    project.follow("Node.js", "js", "pass 2")
    project.shell("pytest --strict-markers -W error test_interface.py")
    project.shell("node --test interface.test.cjs")
    passed("the other options, calls and errors")
    for command in PARENTS:
        project.kill(command)
    project.shell("npm install typescript@5.9.3 @types/node@20.19.0")
    project.shell("node_modules/.bin/tsc --noEmit --strict --checkJs --module node16 *.test.?js")
    passed("the types, from ESM and CommonJS")


def java(project: Project) -> None:
    jar = f"millrace-junit-{project.version}.jar"
    junit, spring = project.folder / "junit", project.folder / "spring"
    for folder in (junit, spring):
        shutil.copy(project.folder / jar, folder)
        pom = folder / "pom.xml"
        pom.write_text(pom.read_text().replace("</dependencies>", project.quote("Maven", "xml") + "</dependencies>"))
    (junit / "src/test/java/RetryTest.java").write_text(project.quote("JUnit", "java"))
    (spring / "src/test/java/shop/OrdersTest.java").write_text(project.quote("Spring Boot", "java"))
    ran = "Tests run: {}, Failures: 0, Errors: 0, Skipped: 0".format
    project.expect(f"cd junit; {project.quote('Maven', 'sh')}", ran(2), "the example for JUnit")
    project.expect("cd junit; mvn test '-Dtest=InterfaceTest*'", ran(8), "the other options and calls in Java")
    project.expect(f"cd spring; {project.quote('Spring Boot', 'sh')}", ran(2), "the example for Spring Boot")
    project.expect("cd spring; mvn test '-Dtest=CacheTest*'", ran(4), "Spring's cache of contexts")
    project.kill(["java", "-cp", jar, "junit/Parent.java"])
    if shutil.which("gradle"):
        with (junit / "build.gradle").open("a") as script:
            script.write(project.quote("Gradle", "kotlin"))
        project.expect("cd junit; gradle --no-daemon test --tests RetryTest", "PASSED", "the example with Gradle")
    else:
        print("skipped: the example with Gradle, since gradle is missing")


def go(project: Project) -> None:
    shutil.copy(project.folder / f"millrace-go-{project.version}.tar.gz", project.folder / "go")
    (project.folder / "go/retry_test.go").write_text(project.quote("Go", "go"))
    project.expect(f"cd go; {project.quote('Go', 'sh')}", "PASS: TestATimeout", "the example for Go")
    vendored = "cd go; go mod vendor; go test -v -run TestInterface; go build -o ../parent ./parent"
    project.expect(vendored, "PASS: TestInterface", "the other options and calls in Go, from a vendored copy")
    project.kill(["./parent"])


def main(binary: Path, packages: Path | None = None) -> None:
    need("install Node.js 20 or later, with npm", "node", "npm")
    need("apt-get install maven default-jdk-headless procps", "mvn", "java", "ps")
    need("see https://go.dev/doc/install", "go")
    if not packages:
        need("apt-get install binutils", "readelf")
        wrappers_platforms.check()
    with tempfile.TemporaryDirectory(prefix="millrace-check-") as folder:
        project = Project(Path(folder), binary, packages)
        python_and_node(project)
        java(project)
        go(project)


if __name__ == "__main__":
    main(*(Path(argument).resolve() for argument in sys.argv[1:]))
