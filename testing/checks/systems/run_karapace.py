#!/usr/bin/env python3
"""Runs the schema registry Karapace, kills it, and checks that it reads its schemas back from the cluster."""

import json
import os
import re
import shutil
import sys

from common import RUN, Process, arguments, check, free_port, http, installed, run, until

VERSION = "6.2.0"
# Starts Karapace with a placeholder for its Protobuf library, which Avro schemas never call.
START = """
import runpy, sys, unittest.mock
sys.modules["karapace.core.protobuf.protopace.protopace"] = unittest.mock.MagicMock()
runpy.run_module("karapace", run_name="__main__")
"""

(bootstrap,) = arguments("BOOTSTRAP")
check(sys.version_info >= (3, 12), "Karapace needs Python 3.12 or later")


def install(folder):
    source, pip = folder / "source", folder / "python" / "bin" / "pip"
    shutil.rmtree(source, ignore_errors=True)
    run("git", "clone", "-q", "--sparse", "--branch", VERSION, "https://github.com/Aiven-Open/karapace", source)
    run("git", "-C", source, "sparse-checkout", "set", "src", "requirements")
    run(sys.executable, "-m", "venv", folder / "python")
    # Karapace pins a fork of Avro that no registry has. Apache's release does for the schemas of this script.
    pinned = source / "requirements" / "requirements.txt"
    pinned.write_text(re.sub(r"avro @ \S+", "avro==1.12.0", pinned.read_text()))
    # Without setup.py the package is built without its Go library for Protobuf.
    (source / "setup.py").unlink()
    run(pip, "install", "-q", "--no-deps", "-r", pinned, source, env={**os.environ, "SETUPTOOLS_SCM_PRETEND_VERSION": VERSION})


def schema(*fields):
    return {"schema": json.dumps({"type": "record", "name": "Order", "fields": list(fields)})}


port = free_port()
url = f"http://127.0.0.1:{port}"
command = [installed("karapace", install) / "python" / "bin" / "python", "-c", START]
settings = {"bootstrap_uri": bootstrap, "port": port, "advertised_hostname": "127.0.0.1", "log_level": "INFO"}
settings |= {"karapace_registry": "true", "topic_name": RUN, "group_id": RUN}
environment = {f"KARAPACE_{key.upper()}": str(value) for key, value in settings.items()}
number, note = {"name": "number", "type": "long"}, {"name": "note", "type": "string", "default": ""}


def register(subject, *fields):
    return http("POST", f"{url}/subjects/{subject}/versions", schema(*fields))


registry = Process("karapace", command, environment)
until("the first schema", lambda: register("orders", number)[0] == 200)
second = register("orders", number, note)
check(second[0] == 200, f"a compatible schema gets {second}")
check(register("orders", {"name": "number", "type": "string"})[0] == 409, "an incompatible schema is not refused")
check(register("old", number)[0] == 200, "a second subject is refused")
for query in ("", "?permanent=true"):
    check(http("DELETE", f"{url}/subjects/old{query}")[0] == 200, "a subject is not deleted")

registry.kill()
Process("karapace", command, environment)
until("the stored versions", lambda: http("GET", f"{url}/subjects/orders/versions") == (200, [1, 2]))
until("a schema after the restart", lambda: register("later", note)[0] == 200)
check(sorted(http("GET", f"{url}/subjects?deleted=true")[1]) == ["later", "orders"], "the deleted subject is back")
check(register("orders", number, note) == second, "a known schema has another id")
print("Karapace: schemas, their ids and a deletion survive a kill")
