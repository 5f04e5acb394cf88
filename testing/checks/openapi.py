"""Validates the OpenAPI document that a broker serves. Usage: openapi.py BINARY."""

from __future__ import annotations

import json
import sys

from brokers import Cluster
from machine import passed, run

if __name__ == "__main__":
    with Cluster(sys.argv[1], size=1) as cluster:
        status, document = cluster.http("GET", "/openapi.json")
    assert status == 200 and document["paths"], document
    run(sys.executable, "-m", "openapi_spec_validator", "-", text=json.dumps(document))
    passed(f"the OpenAPI document, with {len(document['paths'])} paths")
