"""Validates HTTP responses against a binary's OpenAPI document, by the rules of testing/kit/src/openapi/.

It needs no package, since some checks run with the system's Python.
"""

from __future__ import annotations

import functools
import json
import os
import re
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# The headers for HTTP itself, browsers and proxies, which no operation declares.
GENERAL = """allow cache-control connection content-length content-security-policy content-type date referrer-policy
    cross-origin-resource-policy transfer-encoding x-accel-buffering x-content-type-options x-frame-options
    millrace-ignored-parameters"""
# The keywords that are checked, and from `default` on those that only annotate, or limit requests.
KEYWORDS = """$ref additionalProperties allOf enum items minimum oneOf properties propertyNames required type
    default description format examples minLength pattern"""
TYPES = {type(None): "null", bool: "boolean", int: "integer number", float: "number", str: "string", list: "array"}


@dataclass
class Answer:
    """A response as it has arrived. The names of its headers are in lower case."""

    status: int
    headers: Mapping[str, str]
    text: str

    @property
    def media(self) -> str:
        return self.headers.get("content-type", "").split(";")[0]

    @property
    def body(self) -> Any:
        """The JSON, or else the text. The registry sends Protobuf under a media type of JSON."""
        try:
            return json.loads(self.text) if self.media.endswith("json") else self.text
        except ValueError:
            return self.text


@functools.cache
def document_of(binary: Path) -> Any:
    """Returns the document, or None for an earlier release, which lacks the command."""
    done = subprocess.run([binary, "docs", "openapi"], capture_output=True, check=False)
    return None if done.returncode == 2 else json.loads(done.stdout)


def check(document: Any, method: str, target: str, answer: Answer) -> None:
    """Fails for a mismatch, or appends it to the file that MILLRACE_MISMATCHES names."""
    path, verb = target.split("?")[0], method.lower().replace("head", "get")
    if is_registry := "schemaregistry" in answer.media:
        path = re.sub("^/registry/contexts/[^/]+/", "/registry/", path.rstrip("/"))
    error = {"schema": {"$ref": "ConfluentError" if is_registry else "ErrorBody"}}
    responses = {"default": {"content": {answer.media: error}}}
    for template, item in document["paths"].items():
        if verb in item and re.fullmatch(re.sub(r"{\w+}", "[^/]+", re.sub("(?<=.)/$", "/.*", template)), path):
            path, responses = template, item[verb]["responses"]
            break
    declared = responses.get(str(answer.status), responses["default"] if answer.status >= 400 else None)
    found = set(_compare(document, declared, answer)) if declared else {"the status is not declared"}
    if lines := "".join(f"{method} {path} {answer.status}: {line}\n" for line in sorted(found)):
        file = os.environ.get("MILLRACE_MISMATCHES")
        assert file, f"a response differs from the OpenAPI document:\n{lines}{answer.text[:2000]}"
        with open(file, "a") as collected:
            collected.write(lines)


def check_line(document: Any, line: str) -> None:
    """Validates a line of a transcript, which a broker or the check of the console has written."""
    method, path, status, media, text = json.loads(line)
    check(document, method, path, Answer(status, {"content-type": media}, text))


def _compare(document: Any, declared: Any, answer: Answer) -> Iterator[str]:
    known = GENERAL.split() + [name.lower() for name in declared.get("headers", {})]
    yield from (f"the header {name} is not declared" for name in answer.headers if name not in known)
    content = declared.get("content", {"": {}}).get(answer.media)
    if content is None:
        yield f"the media type {answer.media!r} is not declared"
    elif answer.media.endswith("json"):
        yield from _mismatches(document, content["schema"], answer.body, "body")
    elif "x-events" in content:
        for name, data in re.findall("^event: (.*)\n(?:id: .*\n)?data: (.*)", answer.text, re.MULTILINE):
            yield from _mismatches(document, content["x-events"][name], json.loads(data), f"event {name}")


def _parts(document: Any, schema: Any) -> Iterator[Any]:
    unknown = schema.keys() - KEYWORDS.split()
    assert not unknown, f"the validator lacks the keywords {unknown}"
    yield schema
    if "$ref" in schema:
        yield from _parts(document, document["components"]["schemas"][schema["$ref"].split("/")[-1]])
    for part in schema.get("allOf", []):
        yield from _parts(document, part)


def _mismatches(document: Any, schema: Any, value: Any, at: str) -> Iterator[str]:
    parts = [] if schema is True else list(_parts(document, schema))
    for part in parts:
        if "type" in part and not any(kind in part["type"] for kind in TYPES.get(type(value), "object").split()):
            yield f"{at} is no {part['type']}"
            return
        if value not in part.get("enum", [value]):
            yield f"{at} has the undeclared value {value}"
        if type(value) in (int, float) and value < part.get("minimum", value):
            yield f"{at} is below its minimum"
        for key in value if isinstance(value, dict) else []:
            yield from _mismatches(document, part.get("propertyNames", True), key, f"a key of {at}")
        tried = [list(_mismatches(document, one, value, at)) for one in part.get("oneOf", [])]
        if tried and tried.count([]) != 1:
            yield f"{at} must fit one alternative: {tried}"
        for item in value if isinstance(value, list) else []:
            yield from _mismatches(document, part.get("items", True), item, f"{at}[]")
    if isinstance(value, dict):
        yield from (f"{at}.{name} is missing" for it in parts for name in it.get("required", []) if name not in value)
        fields = {name: field for part in parts for name, field in part.get("properties", {}).items()}
        others = next((part["additionalProperties"] for part in parts if "additionalProperties" in part), not fields)
        for name, field in value.items():
            if fields.get(name, others) is False:
                yield f"{at}.{name} is not declared"
            else:
                yield from _mismatches(document, fields.get(name, others), field, f"{at}.{name}")
