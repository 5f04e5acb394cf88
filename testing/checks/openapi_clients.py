"""Generates clients from the file openapi.json in a folder, and gives them one way to be called."""

from __future__ import annotations

import base64
import importlib
import inspect
import io
import json
import os
import ssl
import subprocess
import sys
import typing
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from answers import Answer
from machine import run


@dataclass
class Call:
    """One request. `places` has the parameters under `path`, `query` and `header`."""

    url: str
    login: tuple[str, str]
    tag: str
    operation: str
    places: dict[str, dict[str, Any]]
    body: Any

    def arguments(self, function: Any) -> dict[str, Any]:
        """Returns the parameters by their names in Python. A generator renames keywords."""
        known, found = inspect.signature(function).parameters, {}
        for values in self.places.values():
            for name, value in values.items():
                name = name.lower().replace("-", "_")
                forms = (name, f"{name}_", f"var_{name}")
                found[next(form for form in forms if form in known)] = value
        return found


# It returns the response, and the value that the generated code has parsed from it.
Client = Callable[[Call], tuple[Answer, Any]]


def plain(value: Any) -> Any:
    """Converts generated models to JSON, and bytes to a list of numbers."""
    if isinstance(value, list | bytes | bytearray):
        return [plain(item) for item in value]
    if hasattr(value, "payload"):
        return list(value.payload.read())
    # The model of a union returns a list of models, if that is the variant.
    return plain(value.to_dict()) if hasattr(value, "to_dict") else value


def model(kind: Any, body: Any) -> Any:
    """Builds the generated model that a parameter of the type `kind` takes."""
    return next((one.from_dict(body) for one in (kind, *typing.get_args(kind)) if hasattr(one, "from_dict")), body)


@contextmanager
def openapi_python_client(folder: Path, ca: str) -> Iterator[Client]:
    (folder / "config.json").write_text('{"post_hooks": [], "literal_enums": true}')
    paths = [f"--path={folder}/openapi.json", f"--config={folder}/config.json", f"--output-path={folder}/with_httpx"]
    # A warning means that an operation or a model is left out.
    run("openapi-python-client", "generate", "--meta=none", "--fail-on-warning", *paths)
    sys.path.append(str(folder))
    package, tls = importlib.import_module("with_httpx"), ssl.create_default_context(cafile=ca)

    def send(call: Call) -> tuple[Answer, Any]:
        module = importlib.import_module(f"with_httpx.api.{call.tag}.{call.operation}")
        arguments = call.arguments(module.sync_detailed)
        if isinstance(call.body, bytes):
            arguments["body"] = module.File(io.BytesIO(call.body))
        elif call.body is not None:
            arguments["body"] = model(module.sync_detailed.__annotations__["body"], call.body)
        token = base64.b64encode(":".join(call.login).encode()).decode()
        options = {"verify_ssl": tls, "timeout": 100, "httpx_args": {"trust_env": False}}
        with package.AuthenticatedClient(call.url, token=token, prefix="Basic", **options) as client:
            got = module.sync_detailed(client=client, **arguments)
        return Answer(int(got.status_code), dict(got.headers), got.content.decode(errors="replace")), plain(got.parsed)

    yield send


@contextmanager
def openapi_generator(folder: Path, ca: str) -> Iterator[Client]:
    run("openapi-generator-cli", "generate", "-g", "python", "-i", folder / "openapi.json", "-o", folder / "python")
    sys.path.append(str(folder / "python"))
    package = importlib.import_module("openapi_client")

    def send(call: Call) -> tuple[Answer, Any]:
        config = package.Configuration(call.url, username=call.login[0], password=call.login[1], ssl_ca_cert=ca)
        config.proxy = None
        api = getattr(package, f"{call.tag.title()}Api")(package.ApiClient(config))
        function = getattr(api, f"{call.operation}_with_http_info")
        arguments = call.arguments(function)
        if call.body is not None:
            body = next(it for it in inspect.signature(function).parameters.values() if it.name not in arguments)
            arguments[body.name] = model(body.annotation, call.body)
        try:
            got = function(**arguments, _request_timeout=100.0)
            status, text = got.status_code, got.raw_data.decode(errors="replace")
        except package.ApiException as refusal:
            got, status, text = refusal, refusal.status, refusal.body
        return Answer(status, {name.lower(): value for name, value in got.headers.items()}, text), plain(got.data)

    yield send


@contextmanager
def typescript(folder: Path, ca: str) -> Iterator[Client]:
    command = ["node", str(Path(__file__).parent / "generated/main.js"), str(folder)]
    environment = os.environ | {"NODE_EXTRA_CA_CERTS": ca}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment) as node:

        def send(call: Call) -> tuple[Answer, Any]:
            assert node.stdin and node.stdout
            binary = {"body": None, "bytes": list(call.body)} if isinstance(call.body, bytes) else {}
            print(json.dumps({**asdict(call), **binary}), file=node.stdin, flush=True)
            status, headers, text, parsed = json.loads(node.stdout.readline())
            return Answer(status, headers, text), parsed

        yield send
    assert node.returncode == 0, "the calls or their results do not fit the generated types"


GENERATORS = {one.__name__: one for one in (openapi_python_client, openapi_generator, typescript)}
