#!/usr/bin/env python3
"""Runs a query of Spark Structured Streaming with a checkpoint, kills it, and starts it again."""

import json
import sys
from pathlib import Path
from urllib.parse import unquote, urlparse

from common import HERE, LOGS, RUN, Cluster, Process, arguments, check, installed, jars, run, until

RECORDS = 40_000

(bootstrap,) = arguments("BOOTSTRAP")


def install(folder):
    run(sys.executable, "-m", "venv", folder)
    run(folder / "bin" / "pip", "install", "-q", "pyspark==4.3.0")


def output():
    """Returns the values in the files that Spark has committed. A killed query may leave other files behind."""
    commits = (LOGS / "output" / "_spark_metadata").glob("[0-9]*")
    files = {json.loads(line)["path"] for commit in commits for line in commit.read_text().splitlines()[1:]}
    return [int(value) for file in files for value in Path(unquote(urlparse(file).path)).read_text().split()]


# Spark has the other dependencies of its Kafka source already.
needed = [jar for name in ("*kafka*", "commons-pool2*") for jar in jars("spark").glob(name)]
python = installed("pyspark", install) / "bin" / "python"
command = [python, HERE / "spark_query.py", bootstrap, RUN, ":".join(map(str, needed))]
cluster = Cluster(bootstrap)
cluster.create(RUN, 4)
cluster.write(RUN, ((number, number) for number in range(RECORDS // 2)))
query = Process("spark", command)
until("the first output", output)
query.kill()
cluster.write(RUN, ((number, number) for number in range(RECORDS // 2, RECORDS)))
Process("spark", command)
until("all output", lambda: len(set(output())) >= RECORDS)
check(sorted(output()) == list(range(RECORDS)), f"{len(output())} values for {RECORDS} records")
print(f"Spark Structured Streaming: {RECORDS} records, each once, through a kill")
