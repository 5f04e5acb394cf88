"""Checks the metrics, alerts and boards with Prometheus. Usage: monitoring.py BINARY"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer

from brokers import Cluster, free_port, until
from machine import attempt, need, passed, run

# Released names, which have successors in seconds. promtool asks for base units.
RELEASED = {"millrace_quota_throttled_microseconds_total", "millrace_storage_flush_microseconds_total"}

# A series has one value a minute, for an hour. RISES is a counter that counts one event shortly before the end.
ZERO, ONE, RISES = "0x60", "1x60", "0x57 1 1 1"
# A fault that has lasted for less than a minute.
BLIP = "0x59 1"
# The series of a target that has disappeared.
GONE = "1x10 stale"

Series = dict[str, str]


def flag(metric: str, *quiet: str) -> tuple[list[Series], list[Series]]:
    return [{metric: ONE}], [{metric: values} for values in (ZERO, *quiet)]


def event(metric: str) -> tuple[list[Series], list[Series]]:
    return [{metric: RISES}], [{metric: ONE}]


def either(first: str, second: str) -> tuple[list[Series], list[Series]]:
    return [{first: ONE, second: ZERO}, {first: ZERO, second: ONE}], [{first: BLIP, second: ZERO}]


LAG, AGE = 'group_lag_records{group="g"}', 'group_lag_seconds{group="g"}'
DEGRADED, SYMPTOM = 'broker_degraded{cause="disk"}', 'broker_symptom_seconds{cause="disk"}'
EXPIRY = "tls_certificate_expiry_timestamp_seconds"
OLD_POD, NEW_POD = 'build_info{pod="p"}', 'up{pod="%s",instance="new"}'
REFUSED = 'peer_hellos_refused_total{reason="%s"}'

# For each alert: sets of series with which it must fire after an hour, and sets with which it must not.
CASES: dict[str, tuple[list[Series], list[Series]]] = {
    "BrokerDown": (
        [{"up": "1x50 0x9", "build_info": "1x50"}, {OLD_POD: GONE, NEW_POD % "p": ZERO}],
        [{"up": ZERO}, {"up": ONE, "build_info": ONE}, {OLD_POD: GONE, NEW_POD % "other": ZERO}],
    ),
    "ClusterDown": (
        [{"build_info": GONE}, {'build_info{namespace="a"}': GONE, 'build_info{namespace="b"}': ONE}],
        [{"up": ZERO}, {"build_info": "1x58 stale"}, {OLD_POD: GONE, 'build_info{pod="other"}': ONE}],
    ),
    "ClusterUnavailable": flag('cluster_health{status="unavailable"}', BLIP),
    "ClusterDegraded": flag('cluster_health{status="degraded"}', BLIP),
    "BrokerDegraded": ([{DEGRADED: ONE, SYMPTOM: ZERO}], [{DEGRADED: BLIP, SYMPTOM: BLIP}]),
    "DeletionsHeld": flag("deletions_held", BLIP),
    "BrokerNotReady": ([{"broker_ready": ZERO}], [{"broker_ready": "1x55 0x4"}]),
    "FlushFailed": flag("storage_flush_groups_failed_total"),
    "WriteAheadLogClosed": flag("storage_store_closed"),
    "DiskHangs": either("arbiters_hung", "replicas_hung"),
    "DiskFull": flag("replicas_without_room"),
    "DiskNearlyFull": (
        [{"disk_free_bytes": "9x60", "disk_total_bytes": "100x60"}],
        [{"disk_free_bytes": "11x60", "disk_total_bytes": "100x60"}],
    ),
    "DiskFillsUp": (
        [{"disk_full_in_seconds": "80000x60"}],
        [{"disk_full_in_seconds": values} for values in ("90000x60", "90000x59 100")],
    ),
    "MoveWaits": either("replicas_waiting_for_space", "operations_waiting"),
    "MetadataStopped": flag("metadata_stopped"),
    "InternalTopicsShort": flag("internal_topics_short", BLIP),
    "LogDamaged": flag("logs_damaged_total"),
    "DamageUnrepaired": flag("log_damaged_ranges", BLIP),
    "DamageGivenUp": event("log_damage_given_up_total"),
    "DamageFound": event("log_damage_found_total"),
    "ReplicaFailed": flag("replicas_failed_total"),
    "RecoveryLoss": flag("recovery_losses_total"),
    "PartitionsLeaderless": flag("partitions_leaderless", BLIP),
    "PartitionsRefuseWrites": flag("partitions_under_min_in_sync", BLIP),
    "PartitionsUnderReplicated": flag("partitions_under_replicated", "0x55 1x4"),
    "UncleanRecovery": event("unclean_recovery_total"),
    "TransactionOutcomeLost": event("hanging_transactions_aborted_total"),
    "RecordsSetAside": flag("set_aside_files"),
    "PeerUnreachable": ([{'peer_up{broker="2"}': ZERO}], [{'peer_up{broker="2"}': "1x55 0x4"}]),
    "PeerRefused": ([{REFUSED % "cloned": RISES}], [{REFUSED % "cloned": ONE}, {REFUSED % "removed": RISES}]),
    "CertificateExpires": ([{EXPIRY: f"{13 * 86400}x60"}], [{EXPIRY: f"{15 * 86400}x60"}]),
    "CertificateUnusable": flag("tls_reload_failed", BLIP),
    "JwksFailing": flag("jwks_failing", BLIP),
    "PoolFull": flag("pool_alarm", BLIP),
    "TieringStalled": flag("tiered_trouble", BLIP),
    "RestorePointOld": (
        [{"restore_point_age_seconds": "0+60x60", "restore_point_max_age_seconds": "960x60"}],
        [{"restore_point_age_seconds": "300x60", "restore_point_max_age_seconds": "960x60"}],
    ),
    "MirrorBehind": ([{"mirror_lag_seconds": "0+60x60"}], [{"mirror_lag_seconds": "2x59 90"}]),
    "MirrorStopped": flag("mirror_partitions_stopped", BLIP),
    "StrayWrite": flag("mirror_partitions_stray"),
    "LinkFailing": flag("mirror_link_failing", BLIP),
    "KeysNearLimit": flag("key_index_fullest_ratio", "0.8x60"),
    "GroupFallsBehind": (
        [{AGE: "1000+60x60", LAG: "0+100x60"}],
        [{AGE: "1000+60x60", LAG: "5x60"}, {AGE: "1000x60", LAG: "9000-100x60"}, {AGE: "5x60", LAG: "0+100x60"}],
    ),
    "QueueFallsBehind": ([{"queue_oldest_due_seconds": "0+60x60"}], [{"queue_oldest_due_seconds": "60x59 3600"}]),
    "QueueWithoutWorkers": (
        [{"queue_waiting_jobs": ONE, "queue_workers": ZERO}],
        [{"queue_waiting_jobs": values, "queue_workers": values} for values in (ZERO, ONE)],
    ),
    "QueueHasDeadJobs": flag("queue_dead_jobs", BLIP),
    "JobsLost": event("queue_lost_jobs"),
    "JobsGivenUp": event("share_records_given_up_total"),
    "DeadLettersWait": flag("share_records_awaiting_letter", BLIP),
    "TransactionStaysOpen": (
        [{"transaction_oldest_age_seconds": "0+60x60"}],
        [{"transaction_oldest_age_seconds": "60x60"}],
    ),
}


def rule_test(alert: str, inputs: Series, fires: bool) -> dict[str, Any]:
    def selector(short: str) -> str:
        name, _, labels = short.partition("{")
        instance = "" if "instance=" in labels else 'instance="one",'
        return f'{"" if name == "up" else "millrace_"}{name}{{job="millrace",{instance}{labels or "}"}'

    firing = f'count(ALERTS{{alertname="Millrace{alert}",alertstate="firing"}}) or vector(0)'
    return {
        "interval": "1m",
        "input_series": [{"series": selector(name), "values": values} for name, values in inputs.items()],
        "promql_expr_test": [
            {"expr": firing, "eval_time": "60m", "exp_samples": [{"labels": "{}", "value": int(fires)}]}
        ],
    }


def check_rules(rules: Path) -> None:
    run("promtool", "check", "rules", rules)
    assert set(re.findall(r"alert: Millrace(\w+)", rules.read_text())) == set(CASES), "each alert needs a case"
    merged = re.findall(r"by \(job(?!, namespace).*", rules.read_text())
    assert not merged, f"these merge the clusters of different namespaces: {merged}"
    tests = [
        rule_test(alert, inputs, fires)
        for alert, (loud, quiet) in CASES.items()
        for fires, sets in ((True, loud), (False, quiet))
        for inputs in sets
    ]
    file = rules.with_name("tests.yml")
    file.write_text(json.dumps({"rule_files": [rules.name], "evaluation_interval": "1m", "tests": tests}))
    run("promtool", "test", "rules", file)
    passed(f"promtool test rules: {len(tests)} cases of {len(CASES)} alerts")


def check_metrics(cluster: Cluster) -> None:
    for broker in cluster.brokers:
        _, findings = attempt("promtool", "check", "metrics", text=cluster.http("GET", "/metrics", broker=broker)[1])
        assert {line.split()[0] for line in findings.splitlines()} <= RELEASED, findings
    passed("promtool check metrics")


def query(port: int, expression: str) -> list[Any]:
    """Returns the series of `expression` that have a number."""
    for name, value in {"$job": "millrace", "$topic": ".*", "$group": ".*", "$__rate_interval": "1m"}.items():
        expression = expression.replace(name, value)
    url = f"http://127.0.0.1:{port}/api/v1/query?" + urllib.parse.urlencode({"query": expression})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as response:
        return [series for series in json.load(response)["data"]["result"] if series["value"][1] != "NaN"]


def check_boards(cluster: Cluster, port: int) -> None:
    boards = [json.loads(line) for line in cluster.run("monitoring", "dashboards").splitlines()]
    empty = [target["expr"] for board in boards for panel in board["panels"] for target in panel["targets"]]
    count = len(empty)
    cluster.run("topic", "create", "orders", "--partitions", "6", "--replication-factor", "3")
    cluster.run("queue", "create", "mails")
    producer = Producer(cluster.librdkafka)
    consumer = Consumer(cluster.librdkafka | {"group.id": "billing", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    deadline = time.monotonic() + 120
    while empty and time.monotonic() < deadline:
        for number in range(60):
            producer.produce("orders", b"order", partition=number % 6)
        producer.flush(30)
        consumer.consume(30, 1)
        time.sleep(1)
        empty = [expression for expression in empty if not query(port, expression)]
    consumer.close()
    assert not empty, f"panels without data: {empty}"
    passed(f"{count} panels of {len(boards)} boards have data")


def check_kafka_table(port: int) -> None:
    """Runs after some traffic. Only the series of events that have not happened may be missing."""
    page = Path(__file__).parents[2] / "docs/reference/kafka_metrics.md"
    expressions = [text for text in page.read_text().split("`")[1::2] if "millrace_" in text]
    rare = re.compile("request_errors_total{|logins_total|quota_throttled")
    empty = [expression for expression in expressions if not query(port, expression) and not rare.search(expression)]
    until("data for the table of Kafka's metrics", lambda: all(query(port, expression) for expression in empty))
    passed(f"Prometheus evaluates the {len(expressions)} expressions for Kafka's metrics")


def check_alerts(cluster: Cluster, port: int) -> None:
    def raised() -> set[str]:
        names = {series["metric"]["alertname"] for series in query(port, "ALERTS")}
        return names - {"MillraceDiskNearlyFull", "MillraceDiskFillsUp"}  # Those tell of the machine.

    until("a healthy cluster without alerts", lambda: not raised())
    cluster.brokers[2].kill()
    expected = {"MillraceBrokerDown", "MillracePeerUnreachable", "MillracePartitionsUnderReplicated"}
    until(f"the alerts {expected}", lambda: expected <= raised())
    passed("a healthy cluster raises no alert, and a dead broker raises three")


def main() -> None:
    need("apt-get install prometheus", "prometheus", "promtool")
    with tempfile.TemporaryDirectory() as name, Cluster(sys.argv[1]) as cluster:
        rules, config, port = Path(name, "rules.yml"), Path(name, "prometheus.yml"), free_port()
        rules.write_text(cluster.run("monitoring", "rules"))
        check_rules(rules)
        targets = [broker.url.removeprefix("http://") for broker in cluster.brokers]
        scrapes = [{"job_name": "millrace", "static_configs": [{"targets": targets}]}]
        intervals = {"scrape_interval": "2s", "evaluation_interval": "2s"}
        config.write_text(json.dumps({"global": intervals, "rule_files": [str(rules)], "scrape_configs": scrapes}))
        flags = [f"--config.file={config}", f"--storage.tsdb.path={name}/data", "--log.level=error"]
        with subprocess.Popen(["prometheus", *flags, f"--web.listen-address=127.0.0.1:{port}"]) as prometheus:
            try:
                until("the first scrape", lambda: len(query(port, "millrace_build_info")) == 3)
                check_boards(cluster, port)
                check_kafka_table(port)
                check_metrics(cluster)
                check_alerts(cluster, port)
            finally:
                prometheus.kill()


if __name__ == "__main__":
    main()
