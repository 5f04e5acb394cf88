"""Runs Apache Kafka's own integration tests against Millrace. `kafka_suite/README.md` has the details."""

from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from machine import ROOT, attempt, cannot_run, need, run
from tiered_tools import JAVA, KAFKA, TOOLS, installed

HERE = ROOT / "testing/checks/kafka_suite"
# A test with one of these causes in `results.tsv` is skipped.
NOT_RUN = ("internals", "deliberate", "missing", "harmless", "unsteady")
# The exit code of a JVM that has left a stuck test behind. Another JVM takes its place.
STUCK = 3
MAX_JVMS_PER_JOB = 30


def rows(file: Path) -> list[list[str]]:
    """Returns the fields of each line that is not a comment."""
    return [line.split("\t") for line in file.read_text().splitlines() if line and not line.startswith("#")]


def known_results() -> dict[str, tuple[str, str]]:
    """Returns the recorded verdict and cause of each test."""
    return {test: (verdict, cause) for test, verdict, cause in rows(HERE / "results.tsv")}


def isolated(folder: Path) -> list[str]:
    """Returns the start of a command that has only a loopback network, and a tmpfs as its working `folder`.

    All processes of that command end with it, and it ends with the thread that has started it.
    """
    user = ["--map-root-user"] if os.geteuid() else []
    unshare = ["unshare", *user, "--net", "--mount", "--pid", "--kill-child", "--mount-proc"]
    script = 'ip link set lo up && mount -t tmpfs -o size=4g none "$0" && cd "$0" && "$@"'
    return ["setpriv", "--pdeathsig", "KILL", *unshare, "bash", "-c", script, str(folder)]


def test_jars() -> Path:
    """Returns the folder with Kafka's tests and their dependencies."""
    goal = "dependency:copy-dependencies"
    command = ["mvn", "-q", "-B", goal, f"-Dkafka={KAFKA}", "-DoutputDirectory=jars"]
    try:
        return installed(f"kafka-tests-{KAFKA}", command, {"pom.xml": (HERE / "pom.xml").read_text()}) / "jars"
    except subprocess.CalledProcessError:
        cannot_run("Maven could not install Kafka's tests")


def build_harness(folder: Path, jars: Path, is_patched: bool) -> str:
    """Compiles the harness into `folder`, and returns the class path. Unless it is patched, tests start Kafka."""
    services = folder / "classes/META-INF/services"
    services.mkdir(parents=True)
    (services / "org.junit.jupiter.api.extension.Extension").write_text("suite.Runner\n")
    path = f"{folder}/classes:{jars}/*"
    flags = ["-J-XX:TieredStopAtLevel=1", "-nowarn", "-proc:none"]
    run("javac", *flags, "-cp", path, "-d", folder / "classes", *HERE.glob("*.java"))
    if not is_patched:
        return path
    (folder / "patched").mkdir()
    run(*JAVA, "-cp", path, "suite.Patch", folder / "patched")
    return f"{folder}/patched:{path}"


def newest_versions(binary: Path) -> str:
    """Returns `KEY=VERSION,...` for the APIs that Millrace serves."""
    found = re.findall(r"^\| (\d+) \|.*-(\d+) \|$", run(binary, "docs", "apis"), re.MULTILINE)
    return ",".join(f"{key}={version}" for key, version in found)


def prepare(out: Path, resumes: bool, skips: bool) -> None:
    """Removes the files of an earlier run, and lists the tests that the JVMs leave out."""
    shutil.rmtree(out / "harness", ignore_errors=True)
    if not resumes:
        for name in ("claims", "failures"):
            shutil.rmtree(out / name, ignore_errors=True)
        for file in [out / "raw.tsv", *out.glob("jvm-*.log")]:
            file.unlink(missing_ok=True)
    for name in ("claims", "failures", "tmp"):
        (out / name).mkdir(parents=True, exist_ok=True)
    (out / "raw.tsv").touch()
    left_out = [test for test, (_, cause) in known_results().items() if skips and cause.startswith(NOT_RUN)]
    (out / "left-out").write_text("".join(f"{test}\n" for test in left_out))


def jvm_command(options: argparse.Namespace, out: Path) -> list[str]:
    """Returns the command that runs tests until no unclaimed test is left."""
    jars = test_jars()
    path = build_harness(out / "harness", jars, is_patched=not options.kafka)
    properties = {
        "java.io.tmpdir": out / "tmp",
        "java.net.preferIPv4Stack": "true",
        "log4j2.configurationFile": HERE / "log4j2.xml",
        "suite.binary": "kafka" if options.kafka else options.binary,
        "suite.versions": "" if options.kafka else newest_versions(options.binary),
        "suite.out": out,
        "suite.seconds": options.seconds,
        "suite.log": options.client_log,
    }
    [mockito] = jars.glob("mockito-core-*.jar")
    java = ["java", "-ea", "-Xmx1g", "-Xss4m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]
    # The harness uses a second maker of mocks. An assertion in Mockito then fails in some JVMs, also without a broker.
    java += ["-da:org.mockito..."]
    java += [f"-javaagent:{mockito}", *(f"-D{key}={value}" for key, value in properties.items()), "-cp", path]
    arguments = [str(HERE / "classes.tsv"), options.filter, str(out / "left-out")]
    return [*isolated(out / "tmp"), *java, "suite.Runner", *arguments]


def run_job(command: list[str], log: Path) -> bool:
    """Runs JVMs one after the other. Returns whether the last one has reached the end of the list."""
    with log.open("ab") as file:
        for _ in range(MAX_JVMS_PER_JOB):
            code = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file).returncode
            if code != STUCK:
                break
    if code:
        print(f"a JVM gave up; see {log}", file=sys.stderr)
    return code == 0


def judge(test: str, seen: list[str], known: tuple[str, str]) -> tuple[str, str]:
    """Returns the verdict and the cause for a row of `raw.tsv`. Prints failures, and tests that have begun to pass."""
    verdict, _, notes, said = seen
    before, cause = known
    if verdict == "passed":
        if before not in ("passed", "new"):
            print(f"passes now: {test}")
        return verdict, "- (but for wording)" if "wording " in notes else "-"
    if verdict == "left out" or cause.startswith(NOT_RUN):
        return "skipped", cause
    if "internals " in notes:
        return "skipped", "internals: " + notes.split("internals ")[1].split(";")[0]
    if before == "failed":
        print(f"fails as before: {test}: {cause}")
        return verdict, cause
    print(f"FAILS: {test}: {said[:200]}")
    return verdict, "unsorted"


def summary(count: Counter[str]) -> str:
    return f"{count['passed']} passed, {count['failed']} failed, {count['skipped']} skipped"


def report(out: Path) -> bool:
    """Writes the run's `results.tsv`, and prints its counts. Returns whether some tests have passed and none failed."""
    known = known_results()
    jar_of = {name: jar for jar, name in rows(HERE / "classes.tsv")}
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    lines = []
    for test, seen in sorted({row[0]: row[1:] for row in rows(out / "raw.tsv")}.items()):
        if seen[0] in ("no broker", "aborted"):
            continue
        verdict, cause = judge(test, seen, known.get(test, ("new", "")))
        counts[jar_of.get(test.split("[")[0].rsplit(".", 1)[0], "another list")][verdict] += 1
        if cause != "-":
            lines.append(f"{test}\t{verdict}\t{cause}\n")
    (out / "results.tsv").write_text("".join(lines))
    for jar, count in counts.items():
        print(f"in {jar}, {summary(count)}")
    print(f"results in {out}/results.tsv; traces and the brokers' logs in {out}/failures")
    total = sum(counts.values(), Counter[str]())
    print(summary(total))
    return total["passed"] > 0 and total["failed"] == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("filter", nargs="?", default=".", help="a regular expression for CLASS.METHOD")
    parser.add_argument("--all", action="store_true", help="also run the tests that results.tsv marks as skipped")
    parser.add_argument("--kafka", action="store_true", help="test Kafka in place of the binary; implies --all")
    parser.add_argument("--jobs", type=int, default=4, help="the number of JVMs that run at once")
    parser.add_argument("--seconds", type=int, default=120, help="the time after which a test is interrupted")
    parser.add_argument("--out", type=Path, default=TOOLS / "kafka-suite", help="the folder of the results")
    parser.add_argument("--resume", action="store_true", help="continue the run in that folder")
    parser.add_argument("--client-log", default="ERROR", help="the level of the clients' log in jvm-N.log")
    options = parser.parse_intermixed_args()
    need("apt-get install default-jdk-headless iproute2 util-linux", "javac", "ip", "setpriv", "unshare")
    out = options.out.resolve()
    prepare(out, options.resume, skips=not (options.all or options.kafka))
    code, refusal = attempt(*isolated(out / "tmp"), "true")
    if code:
        cannot_run(f"this check needs root or user namespaces: {refusal}")
    command = jvm_command(options, out)
    # After a KeyboardInterrupt, the pool would wait for the JVMs.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    with ThreadPoolExecutor(options.jobs) as pool:
        jobs = [pool.submit(run_job, command, out / f"jvm-{number + 1}.log") for number in range(options.jobs)]
    has_passed = report(out)
    sys.exit(0 if has_passed and all(job.result() for job in jobs) else 1)


if __name__ == "__main__":
    main()
