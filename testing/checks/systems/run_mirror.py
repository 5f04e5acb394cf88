#!/usr/bin/env python3
"""Runs MirrorMaker 2 in both directions between a cluster and Apache Kafka."""

from common import RUN, Cluster, Process, arguments, check, java, properties, until

RECORDS, READ = 2000, 1500

own, kafka = arguments("BOOTSTRAP", "KAFKA")
# MirrorMaker names its own topics after these aliases, and puts the source's alias in front of each copied topic.
clusters = {f"m{RUN[-6:]}": Cluster(own), f"k{RUN[-6:]}": Cluster(kafka)}
routes = [tuple(clusters), tuple(reversed(clusters))]
settings = {"clusters": ",".join(clusters), "topics": RUN, "groups": f"{RUN}-.*", "plugin.discovery": "service_load"}
settings |= {"replication.factor": -1, "sync.group.offsets.enabled": "true", "offset.lag.max": 0}
for topic in ("checkpoints.topic", "heartbeats.topic", "offset-syncs.topic"):
    settings[f"{topic}.replication.factor"] = -1
for store in ("config", "offset", "status"):
    settings[f"{store}.storage.replication.factor"] = -1
for task in ("sync.group.offsets", "emit.checkpoints", "refresh.groups", "refresh.topics", "sync.topic.configs"):
    settings[f"{task}.interval.seconds"] = 2
records = [(f"key{number}", str(number)) for number in range(RECORDS)]
for source, target in routes:
    settings |= {f"{source}.bootstrap.servers": clusters[source].bootstrap, f"{source}->{target}.enabled": "true"}
    clusters[source].create(RUN, 1, "cleanup.policy=compact")
    clusters[source].write(RUN, records[:READ])
    clusters[source].read(RUN, "--group", f"{RUN}-{source}")

Process("mirror", java("org.apache.kafka.connect.mirror.MirrorMaker", properties("mirror", settings)))
for source, target in routes:
    copy, group, cluster = f"{source}.{RUN}", f"{RUN}-{source}", clusters[target]
    until(f"the records in {copy}", lambda: cluster.has(copy) and len(cluster.read(copy)) >= READ)
    until(f"the group {group}", lambda: group in cluster.millrace("group", "list").split())
    clusters[source].write(RUN, records[READ:])
    until(f"the later records in {copy}", lambda: len(cluster.read(copy)) >= RECORDS)
    check(cluster.read(copy) == records, f"{copy} differs from its source")
    check("compact" in cluster.millrace("topic", "describe", copy), f"{copy} is not compacted")
    # A translated offset may be lower than the true one, so that the group repeats records. It must never skip any.
    rest = cluster.read(copy, "--group", group)
    check(RECORDS - READ <= len(rest) < RECORDS and rest == records[-len(rest) :], f"{group} reads {len(rest)} records")
print(f"MirrorMaker 2: {RECORDS} records, the cleanup policy and a group's offset, in both directions")
