"""Starts real brokers for the checks, on free ports of the loopback address.

As a program, `brokers.py BINARY [--brokers N] [--secure] [--set KEY=VALUE]...` prints the addresses as one line of
JSON. It then obeys the lines `kill N` and `start N` (from 0) on standard input, answers each with `ok`, and stops the
brokers at the end of the input. A line of JSON is a response, which it validates at the end.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import random
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from email.message import Message
from pathlib import Path
from typing import Any, Self, TypeVar

import answers

T = TypeVar("T")

DEADLINE_SECONDS = 120.0

_taken_ports: set[int] = set()


def free_port() -> int:
    """Returns a port below the ephemeral range, so that no connection takes it while its broker is down.

    It is also below the fixed ports of `millrace-bench`, which another check may be using meanwhile.
    """
    while True:
        port = random.randrange(10_000, 19_000)
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        if port not in _taken_ports:
            _taken_ports.add(port)
            return port


def until(what: str, condition: Callable[[], T | None], seconds: float = DEADLINE_SECONDS) -> T:
    """Polls `condition` until it returns a true value. A failed connection counts as false."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if found := condition():
                return found
        except OSError:
            pass
        time.sleep(0.1)
    raise TimeoutError(f"waited {seconds:.0f} s for {what}")


# Huge pages and the allocator's spare pages add 60 to 160 MiB to a broker's live data, and vary from run to run.
EXACT_MEMORY = {"MIMALLOC_ALLOW_THP": "0", "MIMALLOC_PURGE_DELAY": "0"}


def clean_environment() -> dict[str, str]:
    """Returns the environment without the variables that would configure a broker."""
    own = ("MILLRACE_", "KAFKA_", "CLUSTER_ID")
    return {name: value for name, value in os.environ.items() if not name.startswith(own)}


class Broker:
    """One broker, which keeps its addresses and its data across restarts. `flags` may be extended before a start."""

    def __init__(self, binary: Path, folder: Path, secure: bool) -> None:
        folder.mkdir()
        kafka, admin, peer = free_port(), free_port(), free_port()
        self.bootstrap = f"127.0.0.1:{kafka}"
        self.url = f"{'https' if secure else 'http'}://127.0.0.1:{admin}"
        self.peer = f"127.0.0.1:{peer}"
        self.log = folder / "log"
        self.transcript = folder / "transcript"
        self.transcript.touch()
        self.binary = binary
        # A program that runs the broker under its own process id.
        self.wrapper: list[str] = []
        self.flags = ["--listen", self.bootstrap, "--admin", f"127.0.0.1:{admin}", "--peer", self.peer]
        self.flags += ["--data-dir", str(folder / "data")]
        self.process: subprocess.Popen[bytes] | None = None
        # The OpenAPI document of the running binary, against which its responses are validated.
        self.document: Any = None

    def command(self) -> list[str]:
        """Returns the command line that runs the broker."""
        return [*self.wrapper, str(self.binary), "serve", *self.flags]

    def start(self) -> None:
        """Starts the process, and does not wait for it."""
        # The next process may be of another release, with another document.
        self.check_transcript()
        self.document = answers.document_of(self.binary)
        environment = clean_environment() | {"TEST_MILLRACE_TRANSCRIPT": str(self.transcript)}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command(), stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment
            )

    def check_transcript(self) -> None:
        """Validates the responses of the process that has ended, and forgets them."""
        # A broker that is killed can leave half a line.
        for line in self.transcript.read_bytes().split(b"\n")[:-1] if self.document else []:
            answers.check_line(self.document, line.decode())
        self.transcript.write_bytes(b"")

    def kill(self) -> None:
        """Ends the process by SIGKILL."""
        if self.process:
            if code := self.process.poll():
                print(f"{self.url} had ended with {code}:\n{self.log.read_text()[-4000:]}", file=sys.stderr)
            self.process.kill()
            self.process.wait()
            self.process = None


class Cluster:
    """Brokers in a temporary folder. `with` starts them, waits until they are ready, and kills them at the end."""

    def __init__(self, binary: str | Path, size: int = 3, secure: bool = False, settings: Sequence[str] = ()) -> None:
        self._temporary = tempfile.TemporaryDirectory(prefix="millrace-check-")
        self.folder = Path(self._temporary.name)
        self.binary = Path(binary).resolve()
        self.brokers = [Broker(self.binary, self.folder / f"broker-{n + 1}", secure) for n in range(size)]
        self.bootstrap = ",".join(broker.bootstrap for broker in self.brokers)
        self.ca: Path | None = None
        self.client_config: Path | None = None
        self.login: tuple[str, str] | None = None
        self.librdkafka = {"bootstrap.servers": self.bootstrap}
        flags = [word for setting in settings for word in ("--set", setting)] + (self._secure() if secure else [])
        for number, broker in enumerate(self.brokers):
            seeds = ["--join", self.brokers[0].peer] if number else []
            broker.flags += ["--broker-id", str(number + 1), *seeds, *flags]

    def _secure(self) -> list[str]:
        folder = self.folder / "secure"
        self.run("secure", str(folder), "--broker", "127.0.0.1,localhost")
        lines = (folder / "clients/admin.librdkafka.conf").read_text().splitlines()
        self.librdkafka = dict(line.split("=", 1) for line in lines) | self.librdkafka
        self.ca, self.client_config = folder / "clients/ca.pem", folder / "clients/admin.properties"
        self.login = (self.librdkafka["sasl.username"], self.librdkafka["sasl.password"])
        return ["--secure", str(folder / "brokers/127.0.0.1")]

    def __enter__(self) -> Self:
        try:
            for broker in self.brokers:
                self.start(broker)
            if len(self.brokers) >= 3:
                status = "/api/v1/cluster/status"
                until("three acceptors", lambda: len(self.http("GET", status)[1].get("acceptors", [])) >= 3)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for broker in self.brokers:
            broker.kill()
        with self._temporary:
            for broker in self.brokers:
                broker.check_transcript()

    def start(self, broker: Broker) -> None:
        """Starts a broker, and waits until it is ready."""
        broker.start()

        def is_ready() -> bool:
            if broker.process is None or broker.process.poll() is not None:
                raise RuntimeError(f"the broker has ended:\n{broker.log.read_text()}")
            return self.http("GET", "/health/ready", broker=broker)[0] == 200

        until(f"the broker at {broker.url}", is_ready)

    def http(self, method: str, path: str, body: object = None, broker: Broker | None = None) -> tuple[int, Any]:
        """Sends a request as the administrator. Returns the status, and the body as JSON or else as text."""
        return self.exchange(method, path, body, broker, {})[:2]

    def exchange(
        self, method: str, path: str, body: object, broker: Broker | None, own: Mapping[str, str]
    ) -> tuple[int, Any, Message]:
        """Like `http`, with `own` headers. Also returns the headers of the response."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"content-type": "application/json", **own} if data else dict(own)
        if self.login:
            headers["authorization"] = "Basic " + base64.b64encode(":".join(self.login).encode()).decode()
        broker = broker or self.brokers[0]
        request = urllib.request.Request(broker.url + path, data, headers, method=method)
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca) if self.ca else None)
        try:
            response = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls).open(request, timeout=60)
        except urllib.error.HTTPError as refusal:
            response = refusal
        with response:
            text = response.read().decode()
            if broker.document:
                received = {name.lower(): value for name, value in response.headers.items()}
                answers.check(broker.document, method, path, answers.Answer(response.status, received, text))
            is_json = text and "json" in response.headers.get("content-type", "")
            return response.status, json.loads(text) if is_json else text, response.headers

    def run(self, *arguments: str, text: str = "") -> str:
        """Runs a command of `millrace` against the cluster, with `text` as its input. Returns its output."""
        environment = clean_environment() | {"MILLRACE_BOOTSTRAP": self.bootstrap}
        if self.client_config:
            environment["MILLRACE_CLIENT_CONFIG"] = str(self.client_config)
        command = [str(self.binary), *arguments]
        done = subprocess.run(command, input=text, capture_output=True, text=True, env=environment, check=False)
        if done.returncode:
            raise RuntimeError(f"millrace {' '.join(arguments)}: {done.stderr}")
        return done.stdout


def anonymous_mib(cluster: Cluster, broker: int = 0) -> float:
    """Returns a broker's resident memory without mapped files."""
    process = cluster.brokers[broker].process
    lines = Path(f"/proc/{process.pid}/status").read_text().splitlines() if process else []
    return next(int(line.split()[1]) for line in lines if line.startswith("RssAnon:")) / 1024


def main() -> None:
    """Serves a cluster to a check in another language."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--brokers", type=int, default=3)
    parser.add_argument("--secure", action="store_true")
    parser.add_argument("--set", action="append", default=[])
    options = parser.parse_args()
    with Cluster(options.binary, options.brokers, options.secure, options.set) as cluster:
        facts = {
            "brokers": [{"bootstrap": broker.bootstrap, "url": broker.url} for broker in cluster.brokers],
            "ca": cluster.ca,
            "client_config": cluster.client_config,
            "login": cluster.login,
            "librdkafka": cluster.librdkafka,
        }
        print(json.dumps(facts, default=str), flush=True)
        responses = set()
        for line in sys.stdin:
            if line.startswith("["):
                responses.add(line)
                continue
            verb, number = line.split()
            {"kill": Broker.kill, "start": cluster.start}[verb](cluster.brokers[int(number)])
            print("ok", flush=True)
    for line in sorted(responses):
        answers.check_line(cluster.brokers[0].document, line)


if __name__ == "__main__":
    main()
