"""Installs packages, starts and kills processes, and reads and writes records for the scripts of this folder."""

import atexit
import json
import os
import signal
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path

HERE = Path(__file__).resolve().parent
TARGET = HERE.parents[2] / "target"
FOLDER = Path(os.environ.get("SYSTEMS_FOLDER", TARGET / "systems")).resolve()
MILLRACE = os.environ.get("MILLRACE", str(TARGET / "release" / "millrace"))
# The name of this run. It is part of the names of topics and groups, so that runs do not meet.
RUN = f"{Path(sys.argv[0]).stem.removeprefix('run_')}-{int(time.time())}"
LOGS = FOLDER / RUN
# How long any one step may take, in seconds.
TIMEOUT = 240


def arguments(*names):
    """Returns the command line's arguments, which `names` describes, and creates the folder of this run."""
    if len(sys.argv) != len(names) + 1 or sys.argv[1].startswith("-"):
        sys.exit(f"usage: {sys.argv[0]} {' '.join(names)}")
    LOGS.mkdir(parents=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    return sys.argv[1:]


def check(holds, text):
    if not holds:
        sys.exit(f"FAILED: {text}\nlogs: {LOGS}")


def until(text, condition):
    """Waits until `condition` returns a true value, and returns that."""
    deadline = time.monotonic() + TIMEOUT
    while not (value := condition()):
        check(time.monotonic() < deadline, f"waited {TIMEOUT} s for {text}")
        time.sleep(0.5)
    return value


def run(*command, **options):
    """Runs a command that must succeed, and returns its output."""
    try:
        done = subprocess.run([str(word) for word in command], capture_output=True, text=True, **options)
    except FileNotFoundError:
        check(False, f"the program {command[0]} is missing")
    check(done.returncode == 0, f"{' '.join(map(str, command))}\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def installed(name, install):
    """Returns the folder of a package. Calls `install` with it, unless an earlier run has completed that."""
    folder = FOLDER / f"packages-{name}"
    if not (folder / "complete").exists():
        folder.mkdir(exist_ok=True)
        install(folder)
        (folder / "complete").touch()
    return folder


def jars(profile):
    """Returns the folder with the jars of a profile of pom.xml."""
    goal = ["mvn", "-q", "-B", "-f", HERE / "pom.xml", "-P", profile, "dependency:copy-dependencies"]
    return installed(profile, lambda folder: run(*goal, f"-DoutputDirectory={folder}"))


def java(*words):
    return ["java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{jars('kafka')}/*", *words]


def properties(name, values):
    path = LOGS / f"{name}.properties"
    path.write_text("".join(f"{key}={value}\n" for key, value in values.items()))
    return path


class Process:
    """A process in the background, which writes to NAME.log. It is killed with its children when the script ends."""

    def __init__(self, name, command, environment=None):
        with open(LOGS / f"{name}.log", "a") as log:
            self.child = subprocess.Popen(
                [str(word) for word in command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=LOGS,
                env={**os.environ, **(environment or {})},
                start_new_session=True,
            )
        atexit.register(self.kill)

    def kill(self):
        if self.child.poll() is None:
            os.killpg(self.child.pid, signal.SIGKILL)
            self.child.wait()


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def http(method, url, body=None):
    """Returns the status and the JSON body of the response. The status is 0 while nothing listens at the address."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"Content-Type": "application/json"}, method=method)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return response.status, json.load(response)
    except urllib.error.HTTPError as error:
        return error.code, None
    except OSError:
        return 0, None


class Cluster:
    """Any cluster with the Kafka protocol, used through the command line of millrace."""

    def __init__(self, bootstrap):
        self.bootstrap = bootstrap

    def millrace(self, *words, **options):
        return run(MILLRACE, *words, "--bootstrap", self.bootstrap, "--timeout", 60, **options)

    def create(self, topic, partitions, *configs):
        self.millrace("topic", "create", topic, "-p", partitions, *(f"--config={config}" for config in configs))

    def has(self, topic):
        return topic in self.millrace("topic", "list").split()

    def write(self, topic, pairs):
        self.millrace("produce", topic, "-k", ":", input="".join(f"{key}:{value}\n" for key, value in pairs))

    def read(self, topic, *flags):
        """Returns the committed records as pairs of key and value."""
        lines = self.millrace("consume", topic, "--exit-at-end", "--read-committed", "-f", r"%k:%v\n", *flags)
        return [tuple(line.split(":", 1)) for line in lines.splitlines()]
