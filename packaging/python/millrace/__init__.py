"""Runs `millrace dev` for a test: real brokers for any Kafka client, with faults on request."""

from __future__ import annotations

import http.client
import json
import os
import selectors
import subprocess
import tempfile
from collections.abc import Iterable, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any, Literal, NamedTuple
from urllib.parse import quote, urlsplit

__all__ = ["BINARY", "Broker", "Fault", "Millrace", "MillraceError"]

BINARY = Path(__file__).parent / "bin/millrace"
_LOG_BYTES = 1 << 16


class MillraceError(RuntimeError):
    """The brokers did not start, or a request to control them has failed."""


class Broker(NamedTuple):
    """A broker, with its address for Kafka clients and the URL of its HTTP interface."""

    id: int
    kafka: str
    admin: str


class Fault(NamedTuple):
    """The state of a fault at the time of the call."""

    id: int
    hits: int
    remaining: int


class Millrace:
    """Brokers with temporary data on free loopback ports. They end with `stop`, a `with` block, or this process."""

    def __init__(
        self,
        *,
        brokers: int = 1,
        topics: str | Iterable[str] | Mapping[str, int] = (),
        settings: Mapping[str, str | float | bool] | None = None,
        strict: bool = False,
        binary: str | os.PathLike[str] = BINARY,
        timeout: float = 60,
    ) -> None:
        """Returns when the brokers are ready and the topics exist.

        `topics` has each as `NAME[:PARTITIONS[:compact]]`, or the numbers of partitions by name. `settings` has
        configuration keys. `strict` selects Kafka's limits, defaults and delays. `timeout` limits the start and each
        call, in seconds.
        """
        if isinstance(topics, Mapping):
            topics = [f"{name}:{partitions}" for name, partitions in topics.items()]
        # The input closes even if this process is killed, and the brokers then remove their data.
        command = [binary, "dev", "--exit-with-stdin", f"--brokers={brokers}"]
        command += [f"--topic={topic}" for topic in ([topics] if isinstance(topics, str) else topics)]
        for key, value in (settings or {}).items():
            command.append(f"--set={key}={str(value).lower() if isinstance(value, bool) else value}")
        if strict:
            command.append("--strict")
        self._timeout, self._last_log = timeout, ""
        # A pipe would block the brokers when it is full.
        self._log = tempfile.TemporaryFile()  # noqa: SIM115
        try:
            # Ctrl-C must not reach the brokers, since a debugger, a notebook or a teardown goes on after it.
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log, start_new_session=True
            )
        except OSError as error:
            self._log.close()
            raise MillraceError(f"millrace dev did not start: {error}") from error
        try:
            ready = json.loads(self._ready_line())
        except BaseException:
            self.stop()
            raise
        self.bootstrap: str = ready["bootstrap"]
        self.admin: str = ready["admin"]
        self.registry: str = ready["registry"]
        self.control: str = ready["control"]
        self.data_dir = Path(ready["data_dir"])
        self.pid: int = ready["pid"]
        self.brokers = [Broker(broker["id"], broker["kafka"], broker["admin"]) for broker in ready["brokers"]]

    def _ready_line(self) -> bytes:
        assert self._process.stdout
        with selectors.DefaultSelector() as selector:
            selector.register(self._process.stdout, selectors.EVENT_READ)
            if not selector.select(self._timeout):
                reason = f"not ready after {self._timeout} s; raise timeout"
            elif line := self._process.stdout.readline():
                return bytes(line)
            else:
                reason = f"it ended with {self._process.wait()}"
        raise MillraceError(f"millrace dev did not start: {reason}\n{self.log()}")

    def __enter__(self) -> Millrace:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Stops the brokers, and removes their data. A second call does nothing."""
        if self._log.closed:
            return
        with self._log, self._process as process:
            # Closing the input is not enough, since a fork of this process may keep it open.
            process.terminate()
            try:
                process.communicate(timeout=max(self._timeout, 60))
            except subprocess.TimeoutExpired:
                process.kill()
            self._last_log = self.log()

    def log(self) -> str:
        """Returns the end of the brokers' log."""
        if self._log.closed:
            return self._last_log
        file = self._log.fileno()
        return os.pread(file, _LOG_BYTES, max(0, os.fstat(file).st_size - _LOG_BYTES)).decode(errors="replace")

    def add_fault(
        self,
        action: Literal["error", "delay", "disconnect-before", "disconnect-after"],
        *,
        api: str | None = None,
        topic: str | None = None,
        partition: int | None = None,
        group: str | None = None,
        transactional_id: str | None = None,
        client: str | None = None,
        broker: int | None = None,
        count: int = 1,
        error: str | int | None = None,
        delay_ms: int | None = None,
    ) -> Fault:
        """Hits the next `count` requests that match all given fields from `api` to `broker`, or all for -1."""
        fields = {"api": api, "topic": topic, "client": client, "broker": broker}
        fields |= {"partition": partition, "group": group, "transactional_id": transactional_id}
        fields |= {"action": action, "count": count, "error": error, "delay_ms": delay_ms}
        return _fault(self._call("POST", "/faults", fields))

    def wait_for_fault(self, id: int, *, hits: int = 1, timeout: float = 30) -> Fault:
        """Returns the fault when it has hit `hits` requests. Raises `MillraceError` after `timeout` seconds."""
        return _fault(self._call("POST", f"/faults/{id}/wait", {"hits": hits}, wait=timeout))

    def faults(self) -> list[Fault]:
        """Returns the faults, with their hits so far."""
        return [_fault(fault) for fault in self._call("GET", "/faults")]

    def remove_fault(self, id: int) -> None:
        """Removes one fault."""
        self._call("DELETE", f"/faults/{id}")

    def clear_faults(self) -> None:
        """Removes all faults."""
        self._call("DELETE", "/faults")

    def stop_broker(self, id: int) -> None:
        """Returns when the broker has stopped. It keeps its ports and its data."""
        self._call("POST", f"/brokers/{id}/stop")

    def start_broker(self, id: int) -> None:
        """Returns when the broker runs again."""
        self._call("POST", f"/brokers/{id}/start")

    def kill_broker(self, id: int) -> None:
        """Ends the broker as a crash does. `start_broker` brings it back."""
        self._call("POST", f"/brokers/{id}/kill")

    def pause_broker(self, id: int) -> None:
        """The broker keeps its connections, and answers nothing until `resume_broker`."""
        self._call("POST", f"/brokers/{id}/pause")

    def resume_broker(self, id: int) -> None:
        """Lets a paused broker go on."""
        self._call("POST", f"/brokers/{id}/resume")

    def move_leader(self, topic: str, partition: int, broker: int | None = None) -> int:
        """Moves the leadership to `broker`, by default to another in-sync replica. Returns the new leader's id."""
        route = f"/topics/{quote(topic, safe='')}/partitions/{partition}/leader"
        return int(self._call("POST", route, {"broker": broker})["leader"])

    def wait_for_group(self, id: str, *, members: int | None = None, timeout: float = 30) -> None:
        """Returns when the group is stable, with exactly `members` if given. Raises after `timeout` seconds."""
        self._call("POST", f"/groups/{quote(id, safe='')}/wait", {"members": members}, wait=timeout)

    def _call(self, method: str, route: str, fields: Mapping[str, object] = {}, wait: float | None = None) -> Any:
        given = {name: value for name, value in fields.items() if value is not None}
        if wait is not None:
            given["timeout_ms"] = round(wait * 1000)
        body = json.dumps(given) if given else None
        url = urlsplit(self.control)
        try:
            # Unlike urllib, this ignores the proxy of the environment.
            with closing(http.client.HTTPConnection(url.netloc, timeout=self._timeout + (wait or 0))) as connection:
                connection.request(method, url.path + route, body, {"content-type": "application/json"})
                response = connection.getresponse()
                answer = response.read().decode()
        except OSError as error:
            raise MillraceError(f"millrace dev does not answer: {error}\n{self.log()}") from error
        if response.status >= 400:
            raise MillraceError(f"{method} {route}: {response.status} {answer}")
        return json.loads(answer) if answer else None


def _fault(fields: Mapping[str, int]) -> Fault:
    return Fault(fields["id"], fields["hits"], fields["remaining"])
