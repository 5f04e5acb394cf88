"""Real stores on the loopback address. The checks read them without any code of the broker."""

from __future__ import annotations

import base64
import getpass
import hmac
import json
import re
import signal
import socket
import struct
import subprocess
import tempfile
import urllib.parse
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from email.utils import formatdate
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Self

import tiered_tools as tools
from brokers import free_port, until

ONE_NODE_HDFS = """
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.server.datanode.DataNode;
import org.apache.hadoop.hdfs.server.namenode.NameNode;

public class OneNode {
    public static void main(String[] none) throws Exception {
        org.apache.hadoop.metrics2.lib.DefaultMetricsSystem.setMiniClusterMode(true);
        if (!new java.io.File("dfs/name/current").exists()) NameNode.format(new HdfsConfiguration());
        NameNode names = NameNode.createNameNode(none, new HdfsConfiguration());
        DataNode.createDataNode(none, new HdfsConfiguration());
        names.join();
    }
}
"""


def web(method: str, url: str, body: bytes | None = None, headers: Mapping[str, str] | None = None) -> bytes:
    """Returns the body of a successful response. Any other raises an `OSError`."""
    request = urllib.request.Request(url, body, dict(headers or {}), method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30) as response:
        return bytes(response.read())


class Store(ABC):
    """A store in a temporary folder, which runs inside `with`. `settings` are the broker's keys for it."""

    def __init__(self) -> None:
        self._temporary = tempfile.TemporaryDirectory(prefix="millrace-store-")
        self.folder = Path(self._temporary.name)
        self.credentials = self.folder / "credentials"
        self.settings: list[str] = []

    def __enter__(self) -> Self:
        try:
            self.up()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.down()
        self._temporary.cleanup()

    @abstractmethod
    def up(self) -> None:
        """Starts or resumes the store, and waits until it works."""

    @abstractmethod
    def down(self) -> None:
        """Makes all calls fail."""

    def hang(self) -> None:
        """Makes all calls wait, if the store can do that."""
        self.down()


class Readable(Store):
    """A store whose objects the checks can read."""

    @abstractmethod
    def entries(self, folder: str) -> list[tuple[str, bool]]:
        """Returns each name in `folder`, and whether it is a folder."""

    @abstractmethod
    def read(self, path: str) -> bytes:
        """Returns an object."""

    def paths(self, folder: str = "") -> Iterator[str]:
        """Yields the path of each object."""
        for name, is_folder in self.entries(folder):
            yield from self.paths(f"{folder}{name}/") if is_folder else [folder + name]

    def listed(self, manifest: str) -> tuple[set[str], bytes]:
        """Returns the paths of a manifest's pages and objects, and the fields after its entries."""
        data = manifest.split("manifests/")[0] + "data/"
        _, rest = names(self.read(manifest)[38:], 16)
        pages, rest = names(rest, 44)
        lists = [rest, *(self.read(data + page)[6:] for page in pages)]
        objects = [name for entries in lists for name in names(entries, 52)[0]]
        return {data + name for name in pages + objects}, names(rest, 52)[1]

    def audit(self) -> tuple[set[str], set[str]]:
        """Returns the paths in the folders of partitions, and the paths that their greatest manifests spare."""
        found = {path for path in self.paths() if "/data/" in path or "/manifests/" in path}
        manifests = sorted(path for path in found if "/manifests/" in path and not path.endswith("-0000000000"))
        needed = set()
        for place, manifest in {path.split("manifests/")[0]: path for path in manifests}.items():
            objects, spared = self.listed(manifest)
            needed |= {manifest, *objects}
            for name, first in anchors(spared):
                anchored = f"{place}manifests/{name}"
                needed |= {anchored, *(self.listed(anchored)[0] if anchored in found else [])}
                # An anchor spares a range of names, which can have orphans and merged objects.
                needed |= {path for path in found if f"{place}data/{first}" <= path < f"{place}data/{name}"}
            for first, last in unexplained(spared):
                needed |= {path for path in found if path.startswith(place) and first <= path[-21:] <= last}
        return found, needed


def names(fields: bytes, size: int) -> tuple[list[str], bytes]:
    """Reads a list of a manifest, whose items have `size` bytes and begin with a name. Also returns the rest."""
    end = 4 + int.from_bytes(fields[:4]) * size
    return ["{:010}-{:010}".format(*struct.unpack_from(">iI", fields, at)) for at in range(4, end, size)], fields[end:]


def unexplained(fields: bytes) -> Iterator[tuple[str, str]]:
    """Yields the ranges of names that only a command deletes, from the fields after a manifest's entries."""
    for at in range(20, 20 + 16 * int.from_bytes(fields[16:20]), 16):
        first, last = ("{:010}-{:010}".format(*struct.unpack_from(">iI", fields, one)) for one in (at, at + 8))
        yield first, last


def anchors(fields: bytes) -> Iterator[tuple[str, str]]:
    """Yields the manifest and the first object of each restore point, from the fields after a manifest's entries."""
    if len(fields) > 20:
        rest = names(fields[16:], 16)[1]
        count, rest = int.from_bytes(rest[:4]), rest[4:]
        for _ in range(count):
            name, first = ("{:010}-{:010}".format(*struct.unpack_from(">iI", rest, at)) for at in (0, 9 * rest[8]))
            yield name, first
            rest = rest[45 + 8 * rest[8] :]


class Directory(Readable):
    """A directory behind a link. In an outage the link leads to an empty one, like a mount point."""

    def __init__(self) -> None:
        super().__init__()
        self.root = self.folder / "mounted"
        self.settings = [f"remote.store.url={self.folder}/link"]

    def _point_at(self, target: Path) -> None:
        target.mkdir(exist_ok=True)
        (self.folder / "next").symlink_to(target)
        (self.folder / "next").replace(self.folder / "link")

    def up(self) -> None:
        self._point_at(self.root)

    def down(self) -> None:
        self._point_at(self.folder / "empty")

    def entries(self, folder: str) -> list[tuple[str, bool]]:
        return [(path.name, path.is_dir()) for path in (self.root / folder).iterdir()]

    def read(self, path: str) -> bytes:
        return (self.root / path).read_bytes()


class Server(Store):
    """A store in one process."""

    command: list[str]
    process: subprocess.Popen[bytes] | None = None

    @abstractmethod
    def prepare(self) -> None:
        """Creates the bucket. Raises an `OSError` until the server accepts writes."""

    def up(self) -> None:
        if self.process:
            self.process.send_signal(signal.SIGCONT)
            return
        with (self.folder / "log").open("ab") as log:
            process = subprocess.Popen(self.command, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.process = process

        def is_ready() -> bool:
            if process.poll() is not None:
                raise RuntimeError(f"the store has ended:\n{(self.folder / 'log').read_text()[-4000:]}")
            self.prepare()
            return True

        until(type(self).__name__, is_ready, 300)

    def down(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def hang(self) -> None:
        assert self.process
        self.process.send_signal(signal.SIGSTOP)


class S3(Server, Readable):
    """SeaweedFS. The checks read through its filer, which needs no signature."""

    SECRET = "secret-of-the-check"

    def __init__(self) -> None:
        super().__init__()
        services = ("master", "volume", "filer", "s3")
        ports = {f"{name}.port{kind}": free_port() for name in services for kind in ("", ".grpc")}
        self.endpoint = f"http://127.0.0.1:{ports['s3.port']}"
        self.bucket = f"http://127.0.0.1:{ports['filer.port']}/buckets/millrace"
        key = {"accessKey": "millrace", "secretKey": self.SECRET}
        identity = {"name": "millrace", "credentials": [key], "actions": ["Read", "Write", "List"]}
        (self.folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
        self.credentials.write_text(f"aws_access_key_id=millrace\naws_secret_access_key={self.SECRET}\n")
        self.settings = ["remote.store.url=s3://millrace/tier", f"remote.store.endpoint={self.endpoint}"]
        self.settings += [f"remote.credentials.file={self.credentials}"]
        self.command = [tools.seaweedfs(), "-logtostderr", "server", f"-dir={self.folder}", "-filer", "-s3"]
        self.command += ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3.ip.bind=127.0.0.1", "-s3.port.iceberg=0"]
        self.command += ["-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=1024"]
        self.command += ["-volume.max=32", "-s3.config=s3.json", *(f"-{flag}={port}" for flag, port in ports.items())]

    def prepare(self) -> None:
        web("GET", f"{self.endpoint}/status")
        web("PUT", f"{self.bucket}/ready", b"up", {"content-type": "application/octet-stream"})

    def entries(self, folder: str) -> list[tuple[str, bool]]:
        page = json.loads(web("GET", f"{self.bucket}/tier/{folder}?limit=100000", None, {"accept": "application/json"}))
        return [(Path(entry["FullPath"]).name, bool(entry["Mode"] >> 31)) for entry in page["Entries"] or []]

    def read(self, path: str) -> bytes:
        return web("GET", f"{self.bucket}/tier/{path}")


class WatchedS3(S3):
    """SeaweedFS behind a proxy, which notes the verb and the path of each call, and answers 403 to `refused` verbs."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: list[tuple[str, str]] = []
        self.refused: set[str] = set()
        answer = self._answer

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def handle(self) -> None:
                # The checks kill brokers in the middle of calls.
                with suppress(ConnectionError):
                    super().handle()

            def do_GET(self) -> None:
                answer(self)

            do_HEAD = do_PUT = do_POST = do_DELETE = do_GET

        self._proxy = ThreadingHTTPServer(("127.0.0.1", free_port()), Handler)
        self._proxy.socket.listen(128)
        own = f"http://127.0.0.1:{self._proxy.server_port}"
        self.settings = [setting.replace(self.endpoint, own) for setting in self.settings]
        Thread(target=self._proxy.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self._proxy.shutdown()
        self._proxy.server_close()
        super().__exit__()

    def _answer(self, call: BaseHTTPRequestHandler) -> None:
        body, url = call.rfile.read(int(call.headers.get("content-length", 0))), urllib.parse.urlsplit(call.path)
        verb, path = call.command, urllib.parse.unquote(url.path).removeprefix("/millrace/")
        if prefix := urllib.parse.parse_qs(url.query).get("prefix"):
            verb, path = "LIST", prefix[0]
        elif verb == "POST" and (key := re.search(b"<Key>(.*?)</Key>", body)):
            verb, path = "DELETE", key[1].decode()
        self.calls.append((verb, path.removeprefix("tier/")))
        status, headers, content = 403, {}, b"<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>"
        if verb not in self.refused:
            with closing(HTTPConnection(self.endpoint.removeprefix("http://"), timeout=60)) as server:
                # The signature covers the header `Host`, so that stays.
                server.request(call.command, call.path, body or None, dict(call.headers))
                response = server.getresponse()
                status, headers, content = response.status, dict(response.getheaders()), response.read()
        headers.pop("Transfer-Encoding", None)
        call.send_response_only(status)
        for name, value in ({"Content-Length": str(len(content))} | headers).items():
            call.send_header(name, value)
        call.end_headers()
        call.wfile.write(content)


class Hdfs(Server, Readable):
    """A namenode and a datanode in one JVM."""

    def __init__(self) -> None:
        super().__init__()
        servers = ("namenode.http-", "namenode.rpc-", "datanode.", "datanode.http.", "datanode.ipc.")
        keys = {f"dfs.{name}address": f"127.0.0.1:{free_port()}" for name in servers}
        self.address = keys["dfs.namenode.http-address"]
        keys |= {
            "fs.defaultFS": f"hdfs://{keys['dfs.namenode.rpc-address']}",
            "hadoop.tmp.dir": str(self.folder),
            "hadoop.http.authentication.signature.secret.file": str(self.credentials),
            "dfs.datanode.hostname": "127.0.0.1",
            "dfs.replication": "1",
            "dfs.namenode.safemode.extension": "0",
        }
        rows = "".join(f"<property><name>{key}</name><value>{value}</value></property>" for key, value in keys.items())
        for file in ("core-site.xml", "hdfs-site.xml"):
            (self.folder / file).write_text(f"<configuration>{rows}</configuration>")
        # The jars have no web pages, but the HTTP servers need their folders.
        for name in ("hdfs", "datanode", "static"):
            (self.folder / "webapps" / name).mkdir(parents=True)
        self.credentials.write_text("secret-of-the-check")
        (self.folder / "hosts").write_text(f"127.0.0.1 localhost {socket.gethostname()}\n")
        (self.folder / "OneNode.java").write_text(ONE_NODE_HDFS)
        self.settings = [f"remote.store.url=webhdfs://millrace@{self.address}/tier"]
        self.command = [*tools.JAVA, "--add-opens=java.base/java.lang=ALL-UNNAMED", "-Djava.net.preferIPv4Stack=true"]
        self.command += ["-Djdk.net.hosts.file=hosts", f"-Djava.io.tmpdir={self.folder}"]
        self.command += ["-cp", f"{self.folder}:{tools.hadoop()}", "OneNode.java"]

    def _ask(self, method: str, path: str, operation: str) -> bytes:
        return web(method, f"http://{self.address}/webhdfs/v1/{path}?user.name={getpass.getuser()}&op={operation}")

    def prepare(self) -> None:
        self._ask("PUT", "tier", "MKDIRS")
        self._ask("PUT", "tier", "SETOWNER&owner=millrace")
        datanode = json.loads(self._ask("PUT", "ready", "CREATE&overwrite=true&noredirect=true"))["Location"]
        web("PUT", datanode, b"up", {"content-type": "application/octet-stream"})

    def entries(self, folder: str) -> list[tuple[str, bool]]:
        listed = json.loads(self._ask("GET", f"tier/{folder}", "LISTSTATUS"))["FileStatuses"]["FileStatus"]
        return [(status["pathSuffix"], status["type"] == "DIRECTORY") for status in listed]

    def read(self, path: str) -> bytes:
        return self._ask("GET", f"tier/{path}", "OPEN")


class Azure(Server):
    """Azurite, in memory."""

    KEY = b"secret-of-the-check"

    def __init__(self) -> None:
        super().__init__()
        port, key = free_port(), base64.b64encode(self.KEY).decode()
        self.endpoint = f"http://127.0.0.1:{port}/account"
        self.credentials.write_text(f"account_key={key}\n")
        self.settings = ["remote.store.url=az://account/millrace/tier", f"remote.store.endpoint={self.endpoint}"]
        self.settings += [f"remote.credentials.file={self.credentials}"]
        self.command = ["env", f"AZURITE_ACCOUNTS=account:{key}", tools.azurite(), "--disableTelemetry", "--silent"]
        self.command += ["--inMemoryPersistence", "--skipApiVersionCheck"]
        self.command += ["--blobHost", "127.0.0.1", "--blobPort", str(port)]

    def prepare(self) -> None:
        headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        lines = ["PUT", *[""] * 11, *map(":".join, headers.items()), "/account/account/millrace", "restype:container"]
        signature = base64.b64encode(hmac.digest(self.KEY, "\n".join(lines).encode(), "sha256")).decode()
        headers["authorization"] = f"SharedKey account:{signature}"
        web("PUT", f"{self.endpoint}/millrace?restype=container", None, headers)
