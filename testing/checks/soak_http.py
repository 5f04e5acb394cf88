"""The workloads of the soak that use the HTTP interface: keys with locks, and schemas."""

from __future__ import annotations

import http.client
import io
import itertools
import json
import random
import time
import urllib.error
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import fastavro
from confluent_kafka import KafkaError
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext

from adoption_clients import read
from brokers import Cluster
from conditional_clients import CHECKS
from machine import run
from schemas import expect, record
from soak_kafka import TIERED, Workload, await_metadata, send
from tiered import create
from tiered_tools import TOOLS

# The statuses of a request that has not reached a broker, and of one without an answer.
NOT_SENT, UNKNOWN = 503, 504
ABSENT = -1


def ask(
    user: Cluster, rng: random.Random, method: str, path: str, body: object = None, own: dict[str, str] | None = None
) -> tuple[int, Any, str]:
    """Sends a request once, to any broker. Returns the status, the body and the ETag."""
    try:
        status, answer, headers = user.exchange(method, path, body, rng.choice(user.brokers), own or {})
    except (OSError, http.client.HTTPException) as error:
        is_refused = isinstance(error, urllib.error.URLError) and isinstance(error.reason, ConnectionRefusedError)
        return NOT_SENT if is_refused else UNKNOWN, {}, ""
    return status, answer, headers.get("etag", "")


def checker() -> Path:
    """Builds the program that judges the history of keys. Only the first build needs the network."""
    program = TOOLS / "soak-linearizable"
    run("go", "-C", CHECKS / "linearizable", "build", "-buildvcs=false", "-o", program, ".")
    return program


def micros() -> int:
    """Returns the time of the history of keys."""
    return time.monotonic_ns() // 1000


@dataclass
class Client:
    """The beliefs of one client about a group of keys. They may be out of date, which provokes refusals."""

    number: int
    rng: random.Random
    revisions: dict[int, int]
    group: int = -1
    token: int | None = None
    holder: int = 0


class Keys(Workload):
    """Four clients compete for a lock and three keys. The program in `linearizable/` judges their history."""

    ACLS = ("--topic=state --operation=write", "--topic=state --operation=read")
    # The clients keep moving to new keys, since the search grows fast with the unknown outcomes of one group.
    GROUP_SECONDS, TTL_MS = 15, 1500

    def start(self) -> list[tuple[float, Callable[[], object]]]:
        self.admin.run("kv", "create", "state", "--replication-factor=3")
        self.admin.run("topic", "alter", "state", "--config=segment.bytes=65536")
        await_metadata(self.admin)
        self.history: list[dict[str, Any]] = []
        self.values = itertools.count(1)
        clients = [Client(number, random.Random(self.seed + number), {}) for number in range(4)]
        return [(0.25, partial(self._step, client)) for client in clients]

    def _count(self) -> Counter[str]:
        return Counter(
            op.get("unmet") or (op["kind"] if op["phase"] == "ok" else op["phase"]) for op in self.history[:]
        )

    def progress(self) -> dict[str, int]:
        counts = self._count()
        return {"keys read": counts["get"], "keys written": counts["put"], "locks granted": counts["acquire"]}

    def _step(self, client: Client) -> None:
        group, rng = int(time.monotonic() / self.GROUP_SECONDS), client.rng
        if group != client.group:
            client.group, client.token, client.revisions = group, None, {}
        key, value = rng.randrange(1, 4), next(self.values)
        choices: list[dict[str, Any]] = [
            {"kind": "get", "key": rng.randrange(4)},
            {"kind": "put", "key": key, "value": value, "expected": client.revisions.get(key, ABSENT)},
            {"kind": rng.choice(["get", "get", "delete"]), "key": key},
        ]
        if client.token is None:
            choices += [{"kind": "acquire", "key": 0, "value": value, "expected": ABSENT}]
        else:
            # A holder does not watch its lease, so it also uses a token that has expired.
            choices += [
                {"kind": "put", "key": key, "value": value, "fence": client.token},
                {"kind": rng.choice(["renew", "release"]), "key": 0, "value": client.holder, "fence": client.token},
            ]
        op = {"op": "key", "process": client.number, "group": group, **rng.choice(choices)}
        self._call(op, rng)
        self.history.append(op)
        if op.get("unmet") == "Fence" or (op["kind"], op["phase"]) == ("release", "ok"):
            client.token = None
        elif (op["kind"], op["phase"]) == ("acquire", "ok"):
            client.token, client.holder = op["revision"], value
        elif "revision" in op:
            client.revisions[op["key"]] = ABSENT if op["kind"] == "delete" else op["revision"]

    def _call(self, op: dict[str, Any], rng: random.Random) -> None:
        """Sends an operation, and adds its times and its outcome."""
        kind, lock = op["kind"], f"{op['group']}-0"
        method = {"get": "GET", "delete": "DELETE", "release": "DELETE"}.get(kind, "PUT")
        path = f"keys/{op['group']}-{op['key']}" if op["key"] else f"locks/{lock}"
        query, headers = [], {}
        op["called"] = micros()
        if kind in ("acquire", "renew"):
            query.append(f"ttl={self.TTL_MS}ms")
            op["until"] = op["called"] + self.TTL_MS * 1000
        if "fence" in op:
            query.append(f"fence={op['fence']}:{lock}" if op["key"] else f"token={op['fence']}")
        elif kind == "put":
            headers = {"if-none-match": "*"} if op["expected"] == ABSENT else {"if-match": str(op["expected"])}
        path = f"/api/v1/topics/state/{path}?{'&'.join(query)}".rstrip("?")
        status, body, tag = ask(self.user, rng, method, path, op["value"] if method == "PUT" else None, headers)
        op["at"], op["phase"] = micros(), "ok" if status == 200 else "fail"
        if status >= 500:
            # The interface promises that only one of its errors can have written something.
            op["phase"] = "info" if status == UNKNOWN and kind != "get" else "fail"
        elif status == 200 and kind == "get" and op["key"]:
            op |= {"value": int(body), "revision": int(tag.strip('"'))}
        elif status == 200 and kind == "get":
            op |= {"value": int(body["value"]), "revision": body["revision"], "token": body["token"]}
        elif status == 200 and kind == "renew":
            expect(body["token"], op["fence"])
        elif status == 200:
            op["revision"] = body["token" if kind == "acquire" else "revision"]
        elif kind == "get" and body["error"] in ("KEY_NOT_FOUND", "LOCK_NOT_HELD"):
            op |= {"phase": "ok", "revision": ABSENT}
        elif kind == "acquire" and body["error"] == "LOCK_HELD":
            op["unmet"] = "KeyOffset"
        else:
            assert status == 412, f"{method} {path}: {status} {body}"
            unmet = {"fence": "Fence", "revision": "KeyOffset"}[body["condition"]["kind"]]
            op |= {"unmet": unmet, "revision": body["condition"]["found"]}

    def judge(self) -> str:
        file = self.admin.folder / "keys.jsonl"
        file.write_text("".join(json.dumps(op) + "\n" for op in self.history))
        verdict, counts = run(checker(), file).strip(), self._count()
        assert counts["Fence"] and counts["KeyOffset"] and counts["renew"], f"too few kinds of outcomes: {counts}"
        return (
            f"{verdict}; {counts['acquire']} grants, {counts['Fence']} old tokens and {counts['KeyOffset']} other "
            f"conditions refused, {counts['info']} unknown outcomes"
        )


class Schemas(Workload):
    """Writes records with ever new versions of a subject. Other schemas are deleted for good, which frees no id."""

    ACLS = (
        *(f"--topic=readings --operation={one}" for one in ("read", "write")),
        *(f"--topic=scratch. --prefix --operation={one}" for one in ("read", "write", "delete")),
    )
    SUBJECT = "readings-value"

    def start(self) -> list[tuple[float, Callable[[], object]]]:
        create(self.admin, "readings", TIERED)
        await_metadata(self.admin)
        self.rng, self.turns = random.Random(self.seed), itertools.count()
        # The text of each id that was answered, and the ids of the subject with their own fields.
        self.texts: dict[int, str] = {}
        self.versions: list[tuple[int, str]] = []
        self.written: dict[tuple[int | None, int | None], dict[str, int]] = {}
        self.is_validated = False
        self.deleted = self.refused = 0
        self.sender = self.producer()
        return [(0.5, self._step)]

    def progress(self) -> dict[str, int]:
        return {"schemas registered": len(self.texts), "records with schemas": len(self.written)}

    def finalized(self) -> None:
        self.admin.run("topic", "alter", "readings", "--config=confluent.value.schema.validation=true")
        await_metadata(self.admin)
        self.is_validated = True

    def _ask(self, method: str, path: str, body: object = None) -> Any:
        """Returns the answer, or nothing if a broker is away. No request of this workload may be refused."""
        status, answer, _ = ask(self.user, self.rng, method, f"/registry/{path}", body)
        assert status == 200 or status >= 500, f"{method} {path}: {status} {answer}"
        return answer if status == 200 else None

    def _register(self, subject: str, field: str) -> int | None:
        """Registers a schema that is new to the registry, and reads it back through any broker."""
        text = record("Reading", turn="long", **{field: ("long", 0)})
        if not (answer := self._ask("POST", f"subjects/{subject}/versions", {"schema": text})):
            return None
        number = int(answer["id"])
        assert number not in self.texts, f"id {number} names both {self.texts[number]} and {text}"
        self.texts[number] = text
        if found := self._ask("GET", f"schemas/ids/{number}"):
            expect(json.loads(found["schema"]), json.loads(text))
        return number

    def _step(self) -> None:
        turn = next(self.turns)
        field, scratch = f"f{turn}", f"scratch.{turn}-value"
        # A subject has at most 1,000 versions.
        if (turn % 20 == 0 and len(self.versions) < 900) or not self.versions:
            if number := self._register(self.SUBJECT, field):
                self.versions.append((number, field))
        elif turn % 4 == 0 and self._register(scratch, field) and self._ask("DELETE", f"subjects/{scratch}"):
            self.deleted += bool(self._ask("DELETE", f"subjects/{scratch}?permanent=true"))
        if self.versions:
            self._write(turn, *(self.versions[-1] if turn % 2 == 0 else self.rng.choice(self.versions)))
        if self.is_validated and turn % 10 == 0:
            foreign = self.rng.choice([*(self.texts.keys() - dict(self.versions).keys()), 2**31 - 1])
            error = send(self.sender, "readings", b"\0" + foreign.to_bytes(4) + b"\0\0").error()
            assert error and error.code() == KafkaError.INVALID_RECORD, f"a record with the id {foreign} got {error}"
            self.refused += 1

    def _write(self, turn: int, number: int, field: str) -> None:
        value, encoded = {"turn": turn, field: number}, io.BytesIO()
        fastavro.schemaless_writer(encoded, json.loads(self.texts[number]), value)
        report = send(self.sender, "readings", b"\0" + number.to_bytes(4) + encoded.getvalue())
        assert not report.error(), f"a record with the id {number} got {report.error()}"
        self.written[report.partition(), report.offset()] = value

    def judge(self) -> str:
        (self.admin.folder / "schemas.json").write_text(json.dumps(self.texts, indent=0))
        for broker in self.admin.brokers:
            status, listed = self.user.http("GET", "/registry/schemas?subjectPrefix=readings", broker=broker)
            expect(status, 200)
            found = {one["id"]: json.loads(one["schema"]) for one in listed}
            expect(len(found), len(listed))
            # A registration with an unknown outcome may be listed too, but not with the id of another schema.
            for number in dict(self.versions).keys() | (found.keys() & self.texts.keys()):
                expect((number, found.get(number)), (number, json.loads(self.texts[number])))
        login = {"ssl.ca.location": str(self.user.ca), "basic.auth.user.info": ":".join(self.user.login or ())}
        with SchemaRegistryClient({"url": f"{self.user.brokers[0].url}/registry", **login}) as registry:
            decode, context = AvroDeserializer(registry), SerializationContext("readings", MessageField.VALUE)
            decoded = {(it.partition(), it.offset()): decode(it.value(), context) for it in read(self.user, "readings")}
        wrong = [
            place for place in decoded.keys() | self.written.keys() if decoded.get(place) != self.written.get(place)
        ]
        assert not wrong, f"{len(wrong)} records differ from the acknowledged ones, as those at {wrong[:5]}"
        assert self.deleted and self.refused, f"{self.deleted} deletions and {self.refused} refusals prove nothing"
        return (
            f"{len(self.texts)} ids, none given twice or changed, {self.deleted} deleted; {len(decoded)} records of "
            f"{len(self.versions)} versions decode, {self.refused} with other ids refused"
        )
