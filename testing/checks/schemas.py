"""Checks the schema registry with Confluent's serializers: `schemas.py BINARY [CHECK]...`."""

from __future__ import annotations

import base64
import http.client
import itertools
import json
import random
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    SchemaRegistryError,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2

from brokers import EXACT_MEMORY, Cluster, anonymous_mib, free_port, until

ON = ["schema.registry.enable=true"]
PARTITIONS = "/api/v1/topics/_schemas/partitions"
WRITERS = 16
KILLS = 6
MANY = 50_000


def expect(found: object, wanted: object) -> None:
    """Fails unless the two are equal."""
    if found != wanted:
        raise AssertionError(f"found {found!r}, wanted {wanted!r}")


def refusal(request: Callable[[], object]) -> int:
    """Returns the error code with which the registry refuses a request."""
    try:
        request()
    except SchemaRegistryError as error:
        return int(error.error_code)
    raise AssertionError("the request was not refused")


def record(name: str, **fields: object) -> str:
    """Returns an Avro record. A field is a type, or a pair of a type and a default."""
    listed = [
        {"name": key, "type": kind[0], "default": kind[1]} if isinstance(kind, tuple) else {"name": key, "type": kind}
        for key, kind in fields.items()
    ]
    return json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": listed})


def avro(text: str, *references: SchemaReference) -> Schema:
    """Returns an Avro schema for the client."""
    return Schema(text, "AVRO", list(references))


def values(cluster: Cluster, topic: str) -> Iterator[bytes]:
    """Yields the values of a topic with one partition."""
    consumer = Consumer({**cluster.librdkafka, "group.id": "check", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    end = consumer.get_watermark_offsets(TopicPartition(topic, 0), timeout=60)[1]
    offset = -1
    while offset + 1 < end:
        message = until("a record", lambda: consumer.consume(1, 1.0))[0]
        offset = message.offset() or 0
        yield message.value() or b""
    consumer.close()


def send(cluster: Cluster, topic: str, records: list[tuple[Any, Any]]) -> list[object]:
    """Produces pairs of key and value, and returns the errors."""
    errors: list[object] = []
    producer = Producer(dict(cluster.librdkafka))
    for key, value in records:
        producer.produce(topic, value, key, on_delivery=lambda error, _: errors.append(error))
    expect(producer.flush(60), 0)
    return [error for error in errors if error]


def round_trip(cluster: Cluster, topic: str, written: list[tuple[Any, Any]], reader: Any, decoded: Any) -> list[Any]:
    """Writes each object with its serializer, and returns them as `reader` sees them.

    `decoded` is the first one as the command line and the HTTP interface must show it.
    """
    context = SerializationContext(topic, MessageField.VALUE)
    cluster.run("topic", "create", topic, "--partitions", "1")
    expect(send(cluster, topic, [(None, serializer(value, context)) for serializer, value in written]), [])
    expect(json.loads(cluster.run("consume", topic, "-b", "-n", "1", "--decode")), decoded)
    found = cluster.http("GET", f"/api/v1/topics/{topic}/records", broker=cluster.brokers[2])[1]["records"]
    expect(json.loads(found[0]["value_decoded"]["json"]), decoded)
    return [reader(value, context) for value in values(cluster, topic)]


def check_avro(cluster: Cluster, writer: SchemaRegistryClient, reader: SchemaRegistryClient) -> None:
    """A reference, an added field, and a field without a default."""
    writer.register_schema("shop.Money", avro(record("Money", cents="long")))
    money = SchemaReference("shop.Money", "shop.Money", 1)
    old = avro(record("Order", price="shop.Money"), money)
    new = avro(record("Order", price="shop.Money", note=("string", "none")), money)
    first, second = {"price": {"cents": 2**60 + 1}}, {"price": {"cents": 5}, "note": "<b>"}
    written = [(AvroSerializer(writer, old), first), (AvroSerializer(writer, new), second)]
    read = round_trip(cluster, "avro", written, AvroDeserializer(reader, new), first)
    expect(read, [{**first, "note": "none"}, second])
    broken = avro(record("Order", price="shop.Money", count="int"), money)
    expect(reader.test_compatibility("avro-value", broken), False)
    expect(refusal(lambda: writer.register_schema("avro-value", broken)), 409)
    context = SerializationContext("avro", MessageField.VALUE)
    for options in [{"use.latest.version": True}, {}]:
        strict = AvroSerializer(reader, new, conf={"auto.register.schemas": False, **options})
        expect(strict(second, context), written[1][0](second, context))


def order_class(more_fields: str) -> Any:
    """Returns a Protobuf message with a reference and a well-known import. It is the second one of its file."""
    money = """name: "shop/money.proto" package: "shop" syntax: "proto3"
        message_type { name: "Money" field { name: "cents" number: 1 type: TYPE_INT64 label: LABEL_OPTIONAL } }"""
    order = f"""name: "shop/order.proto" package: "shop" syntax: "proto3"
        dependency: "shop/money.proto" dependency: "google/protobuf/timestamp.proto"
        message_type {{ name: "Unused" }}
        message_type {{ name: "Order"
          field {{ name: "price" number: 1 type: TYPE_MESSAGE type_name: ".shop.Money" label: LABEL_OPTIONAL }}
          field {{ name: "at" number: 2 type: TYPE_MESSAGE type_name: ".google.protobuf.Timestamp"
                   label: LABEL_OPTIONAL }}
          {more_fields} }}"""
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    for text in [money, order]:
        pool.AddSerializedFile(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def check_protobuf(cluster: Cluster, writer: SchemaRegistryClient, reader: SchemaRegistryClient) -> None:
    """The serializer registers its imports itself, as descriptors."""
    old, new = order_class(""), order_class('field { name: "note" number: 3 type: TYPE_STRING label: LABEL_OPTIONAL }')
    written = [
        (ProtobufSerializer(old, writer), old(price={"cents": 7})),
        (ProtobufSerializer(new, writer), new(price={"cents": 8}, note="n")),
    ]
    read = round_trip(cluster, "proto", written, ProtobufDeserializer(new, None, reader), {"price": {"cents": 7}})
    expect([(order.price.cents, order.note) for order in read], [(7, ""), (8, "n")])
    latest = reader.get_latest_version("proto-value")
    expect((latest.version, "string note = 3;" in (latest.schema.schema_str or "")), (2, True))
    expect(writer.register_schema("proto-value", latest.schema), latest.schema_id)
    broken = order_class('field { name: "note" number: 3 type: TYPE_DOUBLE label: LABEL_OPTIONAL }')
    context = SerializationContext("proto", MessageField.VALUE)
    expect(refusal(lambda: ProtobufSerializer(broken, writer)(broken(), context)), 409)


def check_json(cluster: Cluster, writer: SchemaRegistryClient, reader: SchemaRegistryClient) -> None:
    """A `$ref` to another subject, and a closed object that gains a property."""

    def closed(*references: SchemaReference, **properties: object) -> Schema:
        draft = "http://json-schema.org/draft-07/schema#"
        text = {"$schema": draft, "type": "object", "properties": properties, "additionalProperties": False}
        return Schema(json.dumps(text), "JSON", list(references))

    writer.register_schema("money.json", closed(cents={"type": "integer"}))
    money, price = SchemaReference("money.json", "money.json", 1), {"$ref": "money.json"}
    old, new = closed(money, price=price), closed(money, price=price, note={"type": "string"})
    first, second = {"price": {"cents": 1}}, {"price": {"cents": 2}, "note": "n"}
    written = [(JSONSerializer(old, writer), first), (JSONSerializer(new, writer), second)]
    expect(round_trip(cluster, "json", written, JSONDeserializer(new, None, reader), first), [first, second])
    broken = closed(money, price=price, note={"type": "null"})
    expect(refusal(lambda: writer.register_schema("json-value", broken)), 409)


def check_administration(one: SchemaRegistryClient, other: SchemaRegistryClient) -> None:
    """The remaining calls of the client."""
    expect(sorted(one.get_schema_types()), ["AVRO", "JSON", "PROTOBUF"])
    expect(other.get_subjects(subject_prefix="shop", offset=1), ["shop/money.proto"])
    one.set_compatibility("100% ä/b", "full_transitive")
    expect((other.get_compatibility("100% ä/b"), other.get_compatibility()), ("FULL_TRANSITIVE", "BACKWARD"))
    expect(refusal(lambda: other.get_compatibility("none")), 40408)
    one.delete_config("100% ä/b")
    schema_id = one.register_schema("100% ä/b", avro('"int"'))
    expect([(use.subject, use.version) for use in other.get_schema_versions(schema_id)], [("100% ä/b", 1)])
    expect(one.update_mode("100% ä/b", "READONLY"), other.get_mode("100% ä/b"))
    expect(refusal(lambda: other.delete_subject("100% ä/b")), 42205)
    one.delete_mode("100% ä/b")
    expect([other.delete_subject("100% ä/b"), one.delete_subject("100% ä/b", permanent=True)], [[1], [1]])
    expect(refusal(lambda: one.get_schema(schema_id)), 40403)
    expect(len(other.get_referenced_by("shop.Money", 1)), 2)
    expect(refusal(lambda: one.delete_subject("shop.Money")), 42206)
    staged = one.register_schema(":.staging:a", avro('"int"'))
    expect((other.get_schema(staged, ":.staging:a").schema_str, other.get_contexts()), ('"int"', [".", ".staging"]))


def check_limits(cluster: Cluster) -> None:
    """Schemas that are too large or too deep are refused at once."""
    deep = 30_000
    cases = [
        ("AVRO", '"int"' + " " * 1_500_000, 42209),
        ("AVRO", '"int"' + " " * 3_000_000, 42209),
        ("AVRO", '{"type":"array","items":' * deep + '"int"' + "}" * deep, 42201),
        ("JSON", '{"not":' * deep + "{}" + "}" * deep, 42201),
        ("PROTOBUF", 'syntax = "proto3";' + "message M {" * deep + "}" * deep, 42201),
    ]
    for kind, text, code in cases:
        began = time.monotonic()
        status, body = cluster.http("POST", "/registry/subjects/big/versions", {"schemaType": kind, "schema": text})
        seconds = time.monotonic() - began
        print(f"  {kind}, {len(text):,} bytes, {seconds * 1000:.0f} ms: {body['message']}")
        expect((status, body["error_code"], seconds < 5), (422, code, True))


def clients(binary: str) -> None:
    """The serializers, through `schema.registry.listener` of one broker and `/registry` of another."""
    cluster, port = Cluster(binary, settings=ON), free_port()
    cluster.brokers[0].flags += ["--set", f"schema.registry.listener=127.0.0.1:{port}"]
    with cluster:
        writer = SchemaRegistryClient({"url": f"http://127.0.0.1:{port}"})
        reader = SchemaRegistryClient({"url": f"{cluster.brokers[1].url}/registry"})
        for check in [check_avro, check_protobuf, check_json]:
            check(cluster, writer, reader)
        check_administration(writer, reader)
        check_limits(cluster)


def shop_schemas(registry: SchemaRegistryClient) -> dict[str, tuple[Any, Any]]:
    """Registers an order with a reference in each format. Returns a serializer and a deserializer for each."""
    registry.register_schema("shop.Money", avro(record("Money", cents="long")))
    in_avro = avro(
        record("Order", price="shop.Money", note=["null", "string"]), SchemaReference("shop.Money", "shop.Money", 1)
    )
    registry.register_schema("money.json", Schema('{"properties": {"cents": {"type": "integer"}}}', "JSON"))
    text = '{"type": "object", "properties": {"price": {"$ref": "money.json"}, "note": {"type": "string"}}}'
    in_json = Schema(text, "JSON", [SchemaReference("money.json", "money.json", 1)])
    order = order_class('field { name: "note" number: 3 type: TYPE_STRING label: LABEL_OPTIONAL }')
    to_protobuf, from_protobuf = ProtobufSerializer(order, registry), ProtobufDeserializer(order, None, registry)

    def read_protobuf(value: bytes, context: SerializationContext) -> object:
        found: Any = from_protobuf(value, context)
        return {"price": {"cents": found.price.cents}, "note": found.note}

    return {
        "AVRO": (AvroSerializer(registry, in_avro), AvroDeserializer(registry)),
        "JSON": (JSONSerializer(in_json, registry), JSONDeserializer(None, None, registry)),
        "PROTOBUF": (lambda value, context: to_protobuf(order(**value), context), read_protobuf),
    }


def check_header(cluster: Cluster, registry: SchemaRegistryClient) -> None:
    """A GUID in a header passes the validation, and its record is decoded."""
    headers: list[Any] = []
    serializer = AvroSerializer(
        registry, record("G", n="int"), conf={"schema.id.serializer": header_schema_id_serializer}
    )
    cluster.run("topic", "create", "guids", "--partitions", "1", "-c", "confluent.value.schema.validation=true")
    producer = Producer(dict(cluster.librdkafka))
    producer.produce(
        "guids", serializer({"n": 7}, SerializationContext("guids", MessageField.VALUE, headers)), headers=headers
    )
    expect(producer.flush(60), 0)
    expect(json.loads(cluster.run("consume", "guids", "-b", "-e", "--decode")), {"n": 7})
    expect(cluster.http("GET", "/api/v1/topics/guids/records")[1]["records"][0]["value_decoded"]["json"], '{"n":7}')
    # A new client has no GUID in its cache, and takes it from the latest version.
    latest = {"auto.register.schemas": False, "use.latest.version": True}
    serializer = AvroSerializer(
        SchemaRegistryClient({"url": f"{cluster.brokers[0].url}/registry"}),
        record("G", n="int"),
        conf=latest | {"schema.id.serializer": header_schema_id_serializer},
    )
    again: list[Any] = []
    serializer({"n": 8}, SerializationContext("guids", MessageField.VALUE, again))
    expect(again, headers)


def validated(binary: str) -> None:
    """Python and JavaScript read what the command line and HTTP produce, and their records pass the validation."""
    orders = [{"price": {"cents": cents}, "note": f"größe {cents}"} for cents in (1, -2, 2**40)]
    with Cluster(binary, settings=ON) as cluster:
        registry = SchemaRegistryClient({"url": f"{cluster.brokers[0].url}/registry"})
        for kind, (serializer, deserializer) in shop_schemas(registry).items():
            topic, message = kind.lower(), "Order" if kind == "PROTOBUF" else None
            context = SerializationContext(topic, MessageField.VALUE)
            cluster.run("topic", "create", topic, "--partitions", "1", "-c", "confluent.value.schema.validation=true")
            expect(send(cluster, topic, [(None, serializer(orders[0], context))]), [])
            flags = ["--value-message", message] if message else []
            cluster.run("produce", topic, "--value-schema", "latest", *flags, text=json.dumps(orders[1]))
            body = {"value_schema": {"message": message}, "records": [{"value": orders[2]}]}
            expect(cluster.http("POST", f"/api/v1/topics/{topic}/records", body, cluster.brokers[1])[0], 200)
            encoded = [base64.b64encode(value).decode() for value in values(cluster, topic)]
            script = Path(__file__).parent / "serializers" / "main.js"
            printed = subprocess.check_output(
                ["node", script, f"{cluster.brokers[2].url}/registry", topic, kind, *encoded]
            )
            lines = [json.loads(line) for line in printed.splitlines()]
            expect([line["read"] for line in lines], orders)
            expect(send(cluster, topic, [(None, base64.b64decode(line["written"])) for line in lines]), [])
            expect([deserializer(value, context) for value in values(cluster, topic)], orders * 2)
            for wrong in [b"plain", b"\0\0\0\0\1\0"]:
                errors: list[Any] = send(cluster, topic, [(None, wrong)])
                expect([error.code() for error in errors], [KafkaError.INVALID_RECORD])
        check_header(cluster, registry)


def many(binary: str) -> None:
    """A copied topic has 50,000 Protobuf schemas of 3 kB that import one file of 330 kB."""

    def fields(count: int, tag: int) -> str:
        return "".join(f" string field_{tag}_{number} = {number};" for number in range(2, count))

    def text(number: int) -> str:
        return (
            f'syntax = "proto3"; import "common"; message E{number} {{ T{number % 1000} t = 1;{fields(105, number)} }}'
        )

    def version(number: int, schema: str, **more: object) -> tuple[str, str]:
        place = {"subject": f"s{number}", "version": 1}
        value = {**place, "id": number, "schemaType": "PROTOBUF", "schema": schema, **more}
        return json.dumps({"keytype": "SCHEMA", **place, "magic": 1}), json.dumps(value)

    shared = [{"name": "common", "subject": "s1", "version": 1}]
    common = 'syntax = "proto3";' + "".join(f"message T{number} {{{fields(16, 0)} }}" for number in range(1000))
    with Cluster(binary, size=1, settings=["memory.budget.bytes=4GiB"]) as cluster:
        cluster.run("topic", "create", "_schemas", "--partitions", "1", "-c", "cleanup.policy=compact")
        all_versions = [version(1, common), *(version(n, text(n), references=shared) for n in range(2, MANY + 1))]
        expect(send(cluster, "_schemas", all_versions), [])
        cluster.brokers[0].kill()
        cluster.brokers[0].flags += ["--set", *ON]
        cluster.brokers[0].wrapper = ["env", *(f"{name}={value}" for name, value in EXACT_MEMORY.items())]
        cluster.start(cluster.brokers[0])
        expect(len(cluster.http("GET", "/registry/subjects")[1]), MANY)
        for number, wanted in [(MANY - 1, MANY - 1), (MANY + 1, MANY + 1)]:
            began, body = (
                time.monotonic(),
                {"schemaType": "PROTOBUF", "schema": f" {text(number)}", "references": shared},
            )
            expect(cluster.http("POST", f"/registry/subjects/new{number}/versions", body)[1].get("id"), wanted)
            print(f"  a registration: {(time.monotonic() - began) * 1000:.0f} ms")
        cluster.run("topic", "create", "events", "--partitions", "1")
        expect(
            send(cluster, "events", [(None, b"\0" + n.to_bytes(4, "big") + b"\0\n\0") for n in range(2, MANY, 10)]), []
        )
        most = 0.0
        for first in range(0, MANY // 10, 100):
            page = cluster.http("GET", f"/api/v1/topics/events/records?partition=0&from={first}&limit=100")[1][
                "records"
            ]
            expect(["value_decoded" in one for one in page], [True] * 100)
            most = max(most, anonymous_mib(cluster))
        print(f"  {MANY:,} schemas of {len(text(MANY)):,} bytes, a tenth of them in use: {most:.0f} MiB")
        # The schemas, the parsed ones, and a broker without them.
        expect(most < 256 + 64 + 16, True)


def race(binary: str) -> None:
    """Writers register and delete through all brokers, while the leader of `_schemas` is killed again and again."""
    answers: list[tuple[str, int, str]] = []
    has_ended = threading.Event()

    def write(writer: int) -> None:
        rng = random.Random(writer)
        for number in itertools.takewhile(lambda _: not has_ended.is_set(), itertools.count()):
            # Half of the schemas are also registered by other writers.
            text = record("R", **{f"f{number}_{rng.choice([writer, WRITERS])}": "int"})
            subject, broker = f"{rng.choice(['kept', 'gone'])}-{writer}-{number}", rng.choice(cluster.brokers)
            if broker.process is None:
                continue
            path = f"/registry/subjects/{subject}"
            try:
                status, body = cluster.http("POST", f"{path}/versions", {"schema": text}, broker)
                if status != 200:
                    expect(status // 100, 5)
                    continue
                answers.append((subject, body["id"], text))
                for query in ["", "?permanent=true"] if subject.startswith("gone") else []:
                    cluster.http("DELETE", path + query, broker=broker)
            except (OSError, http.client.HTTPException):
                # A starting broker refuses connections, and needs the processor more than this loop does.
                has_ended.wait(0.1)

    def await_answers() -> None:
        wanted = len(answers) + 60
        until("registrations", lambda: len(answers) >= wanted)

    with Cluster(binary, settings=ON) as cluster, ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(write, writer) for writer in range(WRITERS)]
        try:
            for _ in range(KILLS):
                await_answers()
                leader = cluster.brokers[until("a leader", lambda: cluster.http("GET", PARTITIONS)[1][0]["leader"]) - 1]
                leader.kill()
                await_answers()
                cluster.start(leader)
        finally:
            has_ended.set()
        for writer in writers:
            writer.result()
        logged = [value for value in map(json.loads, filter(None, values(cluster, "_schemas"))) if "schema" in value]
        named: dict[int, str] = {}
        for schema_id, text in [answer[1:] for answer in answers] + [(one["id"], one["schema"]) for one in logged]:
            expect((schema_id, named.setdefault(schema_id, text)), (schema_id, text))
        for (subject, schema_id, text), broker in zip(answers, itertools.cycle(cluster.brokers), strict=False):
            if subject.startswith("kept"):
                found = cluster.http("GET", f"/registry/subjects/{subject}/versions/latest", broker=broker)[1]
                del found["guid"]
                expect(found, {"subject": subject, "version": 1, "id": schema_id, "schema": text})
        print(f"  {len(answers)} registrations, {len(named)} ids, {KILLS} kills")


def mirror(binary: str) -> None:
    """A topic that clients have filled becomes the registry's, and keeps its ids."""
    key = json.dumps({"keytype": "SCHEMA", "subject": "old", "version": 3, "magic": 1})
    value = json.dumps({"subject": "old", "version": 3, "id": 41, "schema": '"int"', "deleted": False})
    with Cluster(binary, size=1) as cluster:
        expect(cluster.http("GET", "/registry/subjects")[0], 404)
        cluster.run("topic", "create", "_schemas", "--partitions", "1")
        expect(send(cluster, "_schemas", [("deleted", "by retention"), (key, value)]), [])
        cluster.brokers[0].kill()
        cluster.brokers[0].flags += ["--set", *ON]
        cluster.start(cluster.brokers[0])
        registry = SchemaRegistryClient({"url": f"{cluster.brokers[0].url}/registry"})
        expect([registry.register_schema("old", avro(text)) for text in ['{"type":"int"}', '"long"']], [41, 42])
        configs = cluster.http("GET", "/api/v1/topics/_schemas")[1]["configs"]
        expect([one["value"] for one in configs if one["key"] == "cleanup.policy"], ["compact"])
        expect(len(send(cluster, "_schemas", [(key, None)])), 1)


@contextmanager
def user(cluster: Cluster, name: str, *acl: str) -> Iterator[SchemaRegistryClient]:
    """Creates a user with one ACL, and yields its client of the last broker."""
    cluster.run("user", "add", name, "--password-stdin", text="a long password")
    cluster.run("acl", "add", "--principal", name, *acl)
    own, cluster.login = cluster.login, (name, "a long password")
    until("the ACL", lambda: cluster.http("GET", "/registry/config/t-value", broker=cluster.brokers[2])[0] == 404)
    cluster.login = own
    options = {"url": f"{cluster.brokers[2].url}/registry", "ssl.ca.location": str(cluster.ca)}
    with SchemaRegistryClient({**options, "basic.auth.user.info": f"{name}:a long password"}) as client:
        yield client


def secured(binary: str) -> None:
    """A producer and a consumer need no other ACLs than those of their topic."""
    with Cluster(binary, secure=True, settings=ON) as cluster:
        hidden = cluster.http("POST", "/registry/subjects/hidden-value/versions", {"schema": '"int"'})[1]["id"]
        context = SerializationContext("t", MessageField.VALUE)
        with user(cluster, "producer", "--producer", "--topic", "t") as client:
            written = AvroSerializer(client, record("R", a="int"))({"a": 1}, context)
            expect(refusal(lambda: client.get_latest_version("t-value")), 40301)
            expect(refusal(lambda: client.register_schema("hidden-value", avro('"long"'))), 40301)
        with user(cluster, "consumer", "--consumer", "--topic", "t", "--group", "g") as client:
            expect(AvroDeserializer(client)(written, context), {"a": 1})
            expect((client.get_subjects(), refusal(lambda: client.get_schema(hidden))), (["t-value"], 40403))
            expect(refusal(lambda: client.delete_subject("t-value")), 40301)
        cluster.login = None
        status, body = cluster.http("GET", "/registry/subjects")
        expect((status, body["error_code"]), (401, 40101))


def main() -> None:
    """Runs the checks that the arguments name, or all."""
    for check in [clients, validated, many, race, mirror, secured]:
        if check.__name__ in sys.argv[2:] or not sys.argv[2:]:
            print(check.__name__, flush=True)
            check(sys.argv[1])
    print("passed")


if __name__ == "__main__":
    main()
