"""Validates the OpenAPI document, and lets generated clients call every operation on three secured brokers.

Usage: openapi.py BINARY [GENERATOR...]. The check fails for an operation that has never succeeded, so a new route needs
a call here.
"""

from __future__ import annotations

import itertools
import json
import re
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from confluent_kafka import Producer

import answers
from brokers import Broker, Cluster, until
from machine import passed, run
from openapi_clients import GENERATORS, Call, Client

SETTINGS = ["schema.registry.enable=true", "offsets.topic.num.partitions=2"]
SCHEMA = {"schema": json.dumps({"type": "record", "name": "Order", "fields": [{"name": "n", "type": "int"}]})}


def comparable(value: Any) -> Any:
    """Clients may add or drop `null` and parse UUIDs, and JavaScript rounds large integers."""

    def without_nulls(fields: dict[str, Any]) -> dict[str, Any]:
        return {name: field for name, field in fields.items() if field is not None}

    return json.loads(json.dumps(value, default=str), parse_int=float, object_hook=without_nulls)


class Api:
    """Calls operations by their ids, and notes those that have succeeded."""

    def __init__(self, cluster: Cluster, document: Any, client: Client) -> None:
        assert cluster.login
        self.cluster, self.document, self.client, self.login = cluster, document, client, cluster.login
        items = document["paths"].items()
        self.operations = {it["operationId"]: (verb, path, it) for path, item in items for verb, it in item.items()}
        self.left = set(self.operations)
        self.broker = cluster.brokers[0]

    def attempt(self, name: str, /, *path: object, body: Any = None, **others: object) -> tuple[int, Any]:
        """Returns the status and the parsed body, which must have lost nothing of the response."""
        verb, template, operation = self.operations[name]
        places = {"path": dict(zip(re.findall(r"{(\w+)}", template), path, strict=True))} if path else {}
        declared = {it["name"].lower(): it for it in operation.get("parameters", []) if it["in"] != "path"}
        for key, value in others.items():
            parameter = declared.get(key) or declared[key.strip("_").replace("_", "-")]
            places.setdefault(parameter["in"], {})[parameter["name"]] = value
        answer, parsed = self.client(Call(self.broker.url, self.login, operation["tags"][0], name, places, body))
        answers.check(self.document, verb.upper(), template, answer)
        if answer.media.endswith("json") and str(answer.status) in operation["responses"]:
            sent, got = comparable(answer.body), comparable(parsed)
            assert sent == got, f"{name}: the client has read {answer.text} as {parsed}"
        if answer.status < 300:
            self.left.discard(name)
        return answer.status, answer.text if parsed is None else parsed

    def __call__(self, name: str, /, *path: object, **others: Any) -> Any:
        """Makes a call that must succeed. It is repeated while the cluster is not ready for it."""
        last: list[Any] = []

        def is_decided() -> bool:
            last[:] = self.attempt(name, *path, **others)
            return last[0] not in (409, 503, 504)

        try:
            until(name, is_decided)
        except TimeoutError as error:
            raise TimeoutError(f"{error}: {last}") from None
        assert last[0] < 300, (name, last)
        return last[1]

    def each(self, names: str, *path: object) -> None:
        for name in names.split():
            self(name, *path)


def security(api: Api) -> None:
    api("post_session", body={"user": api.login[0], "password": api.login[1]})
    api("post_users", body={"name": "alice", "password": "alice-secret"})
    rule = {"principal": "User:alice", "operation": "READ", "resource_type": "TOPIC", "resource_name": "orders"}
    api("post_acls", body=rule)
    api("patch_quotas", body={"entity": {"user": "alice"}, "quotas": {"producer_byte_rate": 1000000}})
    api.each("get_session get_users get_acls get_acls_warnings get_quotas delete_session")
    administrator = api.login
    for password, status in (("alice-secret", 403), ("wrong", 401)):
        api.login = ("alice", password)
        assert api.attempt("get_cluster")[0] == status
        assert api.attempt("post_topics_name", "orders", body={"records": [{"value": "eA=="}]})[0] == status
    api.login = administrator
    assert len(api("get_acls", principal="User:alice")) == 1
    api("delete_acls", **rule)
    api("get_users_name", "alice")
    api("delete_users_name", "alice")


def records(api: Api) -> None:
    topic = {"name": "orders", "partitions": 1, "replication_factor": 3}
    api("post_topics", body=topic | {"validate_only": True})
    api("post_topics", body=topic)
    api("patch_topics_name", "orders", body={"configs": {"remote.storage.enable": "true", "retention.ms": None}})
    rows: list[Any] = [
        {"key": "k", "value": "v", "headers": [{"key": "h", "value_base64": "/w=="}]},
        {"value_base64": "/w=="},
    ]
    rows.append({"value": {"n": 1}, "headers": {"h": "v"}})
    assert api("post_topics_name_records", "orders", body={"records": rows})["results"][1]["offset"] == 1
    api("post_topics_name", "orders", body={"records": [{"value": "eA=="}]})
    api("post_topics_name_partitions_partition", "orders", 0, body={"records": [{"value": "eA=="}]})
    assert api("get_topics_name_records", "orders")["records"][-1]["value"] == "x"
    api.each("get_topics_name get_topics_name_explain get_topics_name_timeline get_topics_name_partitions", "orders")
    api.each("get_topics_name_partitions_partition get_topics_name_partitions_partition_explain", "orders", 0)
    assert api("patch_topics_name", "orders", body={"replication_factor": 1, "dry_run": True})["moves"]["total"] == 1
    api("patch_topics_name_partitions_partition", "orders", 0, body={"leader": 1})
    api("delete_topics_name_records", "orders", before="1")
    assert api.attempt("get_topics_name", "absent")[0] == 404


def transaction(api: Api) -> None:
    cluster, (user, password) = api.cluster, api.login
    secured = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(cluster.ca), "sasl.mechanism": "SCRAM-SHA-512"}
    login = {"bootstrap.servers": cluster.bootstrap, "sasl.username": user, "sasl.password": password}
    producer = Producer({**secured, **login, "transactional.id": "stuck"})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("held", b"one")
    assert producer.flush(60) == 0
    api("delete_transactions_id", "stuck")


def keys(api: Api) -> None:
    api.cluster.run("kv", "create", "store")
    revision = api("put_topics_name_keys_key", "store", key="a/b", body=b"\xff\0", if_none_match="*")["revision"]
    assert api("get_topics_name_keys_key", "store", key="a/b") == [255, 0]
    assert api.attempt("put_topics_name_keys_key", "store", key="a/b", body=b"x", if_none_match="*")[0] == 412
    token = api("put_topics_name_locks_key", "store", key="job", body=b"me", ttl="1h")["token"]
    assert api("get_topics_name_locks_key", "store", key="job")["value"] == "me"
    api.each("get_topics_name_keys get_topics_name_locks", "store")
    api("delete_topics_name_locks_key", "store", key="job", token=token)
    api("delete_topics_name_keys_key", "store", key="a/b", if_match=str(revision))
    api("put_topics_name_keys_key", "store", key="..", body=b"x")
    api("delete_topics_name_keys_key", "store", key="..")
    api("delete_topics_name", "store")


def streams(api: Api) -> None:
    """The Python clients return a stream only at its end, which the deletion of its topic brings about."""

    def is_open() -> bool:
        return bool(re.search(r'record_readers{kind="tail\w*"} 1', api.cluster.http("GET", "/metrics")[1]))

    for name, start in (("tail", "beginning"), ("watch", 0)):
        api.cluster.run("kv", "create", name)
        api("put_topics_name_keys_key", name, key="k", body=b"v")
        until("no stream", lambda: not is_open())
        with ThreadPoolExecutor() as pool:
            events = pool.submit(api, f"get_topics_name_{name}", name, from_=start)
            until("the stream", is_open)
            api.cluster.http("PUT", f"/api/v1/topics/{name}/keys/k", "later")
            assert api.cluster.http("DELETE", f"/api/v1/topics/{name}")[0] == 204
            assert '"reason"' in events.result()


def registry(api: Api) -> None:
    subject, of_version = "orders-value", "get_registry_subjects_subject_versions_version"
    schema = SCHEMA | {"metadata": {"properties": {"owner": "me"}}}
    new = api(
        "post_registry_subjects_subject_versions", subject, body=schema, confluent_accept_unknown_properties="true"
    )
    assert api("post_registry_subjects_subject", subject, body=schema)["id"] == new["id"]
    assert api("get_registry_subjects") == [subject]
    api.each("get_registry get_registry_contexts get_registry_schemas get_registry_schemas_types")
    api.each("get_registry_v1_metadata_id get_registry_v1_metadata_version")
    api.each("get_registry_schemas_guids_guid get_registry_schemas_guids_guid_ids", new["guid"])
    for part in ("", "_schema", "_subjects", "_versions"):
        api(f"get_registry_schemas_ids_id{part}", str(new["id"]))
    api("get_registry_subjects_subject_versions", subject)
    api("get_registry_subjects_subject_metadata", subject, key=["owner"], value=["me"])
    api.each(f"{of_version} {of_version}_schema {of_version}_referencedby", subject, "latest")
    api("post_registry_compatibility_subjects_subject_versions", subject, body={"schema": '"int"'}, verbose=True)
    api("post_registry_compatibility_subjects_subject_versions_version", subject, "1", body=SCHEMA)
    api("post_topics_name_records", "orders", body={"records": [{"value": {"n": 1}}], "value_schema": {"version": 1}})
    assert api("get_topics_name_records", "orders")["records"][-1]["value_decoded"]["schema_id"] == new["id"]
    for scope, path in (("", []), ("_subject", [subject])):
        api(f"put_registry_config{scope}", *path, body={"compatibility": "FULL"})
        api(f"put_registry_mode{scope}", *path, body={"mode": "READWRITE"})
        api.each(f"get_registry_config{scope} get_registry_mode{scope} delete_registry_config{scope}", *path)
    api("delete_registry_mode_subject", subject)
    assert api("delete_registry_subjects_subject_versions_version", subject, 1) == 1
    api("delete_registry_subjects_subject", subject, permanent=True)
    assert api.attempt(of_version, subject, "1")[1]["error_code"] == 40401


def groups_and_backups(api: Api) -> None:
    api("patch_groups_id_offsets", "readers", body={"offsets": [{"topic": "orders", "partition": 0, "offset": 2}]})
    api("patch_groups_id_configs", "readers", body={"configs": {"consumer.session.timeout.ms": "50s"}})
    api.each("get_groups_id get_groups_id_configs get_groups_id_offsets", "readers")
    api("put_queues_id", "jobs", body={"partitions": 1})
    api("post_topics_name_records", "jobs", body={"records": [{"value": "a"}]})
    receipt = api("post_queues_id_take", "jobs", body={})["jobs"][0]["receipt"]
    api("post_queues_id_renew", "jobs", body={"receipt": receipt})
    api("post_queues_id_acknowledge", "jobs", body={"receipt": receipt, "outcome": "accept"})
    api("post_queues_id_redrive", "jobs", body={})
    api.each("get_groups get_queues get_transactions")
    api.each("post_queues_id_retry post_queues_id_purge get_queues_id delete_queues_id", "jobs")
    api("post_restore_points", body={"name": "first"})
    until("the point", lambda: any(it.get("name") == "first" for it in api("get_restore_points")["points"]))
    api("get_restore_points_id", "first")
    api("get_topics_name_undo", "orders")
    api("post_topics_name_restore", "orders", body={"point": "first", "new_name": "copy"})
    until("the restore", lambda: api("get_topics_name_restore", "copy")["state"] == "done")
    api("post_groups_id_restore", "readers", body={"point": "first"})
    api("post_restore", body={"survey": {}})
    api("delete_groups_id_offsets", "readers", topic="orders")
    api("patch_groups_id_offsets", "others", body={"to": "end", "topics": ["orders"]})
    api("delete_groups_id", "others")
    api.each("delete_topics_name delete_topics_name_restore_points", "copy")
    api("delete_restore_points_id", "first")


def adoption(api: Api) -> None:
    def await_jobs() -> None:
        until("the jobs", lambda: all(job["state"] != "running" for job in api("get_adoption_jobs")))

    with Cluster(api.cluster.binary, 1) as source:
        source.run("topic", "create", "old", "--partitions", "1")
        source.run("produce", "old", text="one\n")
        for name in ("post_adoption_plan", "put_adoption"):
            api(name, body={"addresses": [source.bootstrap]})
        until("the copy", lambda: [it["state"] for it in api("get_adoption")["topics"]] == ["following"])
        api("get_adoption_topics_name", "old")
        api("post_adoption_catch_up", body={})
        api("post_adoption_verify", body={"all": True})
        await_jobs()
        api("post_adoption_recopy", body={"topic": "old"})
        api("post_adoption_promote", body={"all": True, "waive": ["open-access"]})
        api("post_adoption_return", body={"all": True})
        await_jobs()
        api("delete_adoption_jobs")
        api("delete_adoption", report=True, waive="open-access")


def brokers(api: Api) -> None:
    api.each("get get_console_css get_console_js get_openapi_json post_cluster_finalize")
    api("get_console_folder_file", "shared", "api.js")
    api("patch_cluster_configs", body={"configs": {"log.retention.ms": "86400000"}})
    number = api("post_cluster_operations", body={"kind": "drain", "broker": 3})["number"]
    api.each("get_cluster_operations_number delete_cluster_operations_number", number)
    api("post_cluster_operations", body={"kind": "drain", "broker": 3})
    api("delete_brokers_id_drain", 3)
    for broker in reversed(api.cluster.brokers):
        api.broker = broker
        api.each("get_health_live get_health_ready get_metrics get_brokers get_topics get_history get_log_dirs")
        api("get_brokers_id", 2)
        for part in ("", "_bundle", "_configs", "_health", "_may_stop", "_moves", "_operations", "_sizes", "_status"):
            api(f"get_cluster{part}")


def disaster(api: Api) -> None:
    for broker in api.cluster.brokers[1:]:
        broker.kill()
    until("the lost majority", lambda: api.attempt("get_health_ready")[0] == 503)
    api.each("get_cluster_metadata_logs get_cluster_status get_cluster_health get_brokers")
    api("post_cluster_force", body={"survivors": [1], "accept_loss": True})
    forced = {"voters": [1], "accept_loss": True}
    api("post_topics_name_partitions_partition_force_configuration", "orders", 0, body=forced)


def removal(api: Api) -> None:
    """Only a broker without replicas can be forgotten, so a fourth one joins for that."""
    fourth = Broker(api.cluster.binary, api.cluster.folder / "broker-4", secure=True)
    fourth.flags += ["--broker-id", "4", *itertools.dropwhile("--join".__ne__, api.cluster.brokers[1].flags)]
    try:
        api.cluster.start(fourth)
    finally:
        fourth.kill()
    api("delete_brokers_id", 4)


def main(binary: Path, generators: list[str]) -> None:
    document = answers.document_of(binary)
    run(sys.executable, "-m", "openapi_spec_validator", "-", text=json.dumps(document))
    passed(f"the OpenAPI document, with {len(document['paths'])} paths")
    for name in generators:
        with (
            tempfile.TemporaryDirectory() as store,
            Cluster(binary, secure=True, settings=[*SETTINGS, f"remote.store.url={store}"]) as cluster,
        ):
            assert cluster.http("GET", "/openapi.json")[1] == document
            (cluster.folder / "openapi.json").write_text(json.dumps(document))
            with GENERATORS[name](cluster.folder, str(cluster.ca)) as client:
                api = Api(cluster, document, client)
                for part in PARTS:
                    part(api)
        assert not api.left, f"these operations need a call that succeeds: {sorted(api.left)}"
        passed(f"{name} has called all {len(api.operations)} operations")


PARTS = (
    security,
    records,
    transaction,
    keys,
    streams,
    registry,
    groups_and_backups,
    adoption,
    brokers,
    removal,
    disaster,
)

if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), sys.argv[2:] or list(GENERATORS))
