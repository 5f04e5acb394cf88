"""Installs the servers and Java clients of the checks under `target/checks`, at their first use."""

from __future__ import annotations

import fcntl
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

TOOLS = Path(__file__).resolve().parents[2] / "target/checks"
AZURITE, HADOOP, KAFKA, SEAWEEDFS = "3.35.0", "3.5.0", "4.3.1", "4.18"
JAVA = ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
HINTS = {
    "mvn": "apt-get install maven default-jdk-headless",
    "micromamba": "see https://mamba.readthedocs.io",
    "npm": "install Node.js 20 or later, with npm",
}


def installed(name: str, command: list[str], files: Mapping[str, str]) -> Path:
    """Returns the folder `name`, in which `command` has run once beside `files`."""
    folder = TOOLS / name
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        done, recipe = folder / "installed", "".join(files.values())
        if not done.exists() or done.read_text() != recipe:
            if not shutil.which(command[0]):
                raise RuntimeError(f"{command[0]} is missing: {HINTS[command[0]]}")
            for file, text in files.items():
                (folder / file).write_text(text)
            subprocess.run(command, cwd=folder, check=True)
            done.write_text(recipe)
    return folder


def maven(name: str, *artifacts: str) -> str:
    """Returns the class path of artifacts, each as `GROUP:NAME:VERSION`, with their dependencies."""
    form = "<dependency><groupId>{0}</groupId><version>{2}</version><artifactId>{1}</artifactId></dependency>"
    listed = "".join(form.format(*artifact.split(":")) for artifact in artifacts)
    own = "<modelVersion>4.0.0</modelVersion><groupId>local</groupId><artifactId>jars</artifactId><version>1</version>"
    pom = f"<project>{own}<dependencies>{listed}</dependencies></project>"
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies"
    command = ["mvn", "-q", "-B", goal, "-DincludeScope=runtime", "-DoutputDirectory=jars"]
    return str(installed(name, command, {"pom.xml": pom}) / "jars/*")


def jars(project: str, version: str, *artifacts: str) -> str:
    """Returns the class path of artifacts of an Apache project, with their dependencies."""
    return maven(f"{project}-{version}", *(f"org.apache.{project}:{name}:{version}" for name in artifacts))


def kafka_jars() -> str:
    """Returns the class path of Kafka's broker, clients, tools, Streams and MirrorMaker."""
    return jars("kafka", KAFKA, "kafka_2.13", "kafka-tools", "kafka-streams", "connect-mirror")


def hadoop() -> str:
    """Returns the class path of HDFS."""
    return jars("hadoop", HADOOP, "hadoop-common", "hadoop-hdfs", "hadoop-hdfs-client")


def seaweedfs() -> str:
    """Returns the program of an S3 server."""
    command = ["micromamba", "create", "-q", "-y", "-p", "./prefix", "-c", "conda-forge", f"seaweedfs={SEAWEEDFS}"]
    return str(installed(f"seaweedfs-{SEAWEEDFS}", command, {}) / "prefix/bin/weed")


def azurite() -> str:
    """Returns the program of Microsoft's emulator of Azure's blob storage."""
    command = ["npm", "install", "--loglevel=error", "--no-audit", "--ignore-scripts", f"azurite@{AZURITE}"]
    return str(installed(f"azurite-{AZURITE}", command, {"package.json": "{}"}) / "node_modules/.bin/azurite-blob")


def kafka_tool(script: str, bootstrap: str, *arguments: str) -> str:
    """Runs the class behind a script of Kafka's `bin` folder, and returns its output."""
    main = {
        "kafka-configs.sh": "kafka.admin.ConfigCommand",
        "kafka-console-consumer.sh": "org.apache.kafka.tools.consumer.ConsoleConsumer",
        "kafka-console-share-consumer.sh": "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
        "kafka-get-offsets.sh": "org.apache.kafka.tools.GetOffsetShell",
        "kafka-share-groups.sh": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    }[script]
    command = [*JAVA, "-cp", kafka_jars(), main, "--bootstrap-server", bootstrap]
    done = subprocess.run([*command, *arguments], capture_output=True, text=True, timeout=900, check=False)
    if done.returncode:
        raise RuntimeError(f"{script}: {done.stdout[-2000:]}{done.stderr}")
    return done.stdout
