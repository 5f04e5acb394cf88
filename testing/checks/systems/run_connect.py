#!/usr/bin/env python3
"""Runs a distributed Kafka Connect worker with an exactly-once file source, and kills it twice."""

from common import LOGS, RUN, Cluster, Process, arguments, check, free_port, http, java, properties, until

LINES = 20_000

(bootstrap,) = arguments("BOOTSTRAP")
cluster, url, source = Cluster(bootstrap), f"http://127.0.0.1:{free_port()}", LOGS / "lines.txt"
settings = {
    "bootstrap.servers": bootstrap,
    "group.id": RUN,
    "listeners": url,
    "exactly.once.source.support": "enabled",
    "key.converter": "org.apache.kafka.connect.storage.StringConverter",
    "value.converter": "org.apache.kafka.connect.storage.StringConverter",
    "offset.flush.interval.ms": 200,
    "plugin.discovery": "service_load",
    # A restarted worker gets the tasks of the killed one as soon as that one's session is over.
    "scheduled.rebalance.max.delay.ms": 0,
}
for store in ("config", "offset", "status"):
    settings |= {f"{store}.storage.topic": f"{RUN}-{store}", f"{store}.storage.replication.factor": -1}
command = java("org.apache.kafka.connect.cli.ConnectDistributed", properties("worker", settings))
connector = {"connector.class": "FileStreamSource", "file": str(source), "topic": RUN, "batch.size": "100"}

cluster.create(RUN, 1)
source.touch()
worker = Process("worker", command)
until("the connector", lambda: http("PUT", f"{url}/connectors/lines/config", connector)[0] in (200, 201))
for third in range(3):
    with open(source, "a") as file:
        file.writelines(f"{number}\n" for number in range(third * LINES, (third + 1) * LINES))
    if third < 2:
        until("the first of the new lines", lambda: len(cluster.read(RUN)) > third * LINES)
        worker.kill()
        worker = Process("worker", command)
until("the last line", lambda: ("", str(3 * LINES - 1)) in cluster.read(RUN))
values = [int(value) for _, value in cluster.read(RUN)]
check(values == list(range(3 * LINES)), f"{len(values)} records for {3 * LINES} lines, {len(set(values))} different")
print(f"Kafka Connect: {len(values)} lines, each once and in order, through two kills")
