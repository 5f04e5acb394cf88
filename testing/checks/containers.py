"""Builds and unpacks the image, and runs containers of it in namespaces, as a container engine would."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
import subprocess
import urllib.error
import urllib.request
from collections.abc import Mapping, Sequence
from pathlib import Path

from confluent_kafka import Consumer, Producer

from brokers import until
from machine import ROOT, attempt, debian, isolate, need, run

GATEWAY = "10.90.0.1"
USER = 9092


def prepare() -> None:
    """Checks the tools, and moves the check into its own network."""
    need("apt-get install buildah umoci procps", "buildah", "umoci", "ps")
    debian()
    isolate()


def build_image(binary: str, folder: Path) -> Path:
    """Builds the image on a base from debootstrap, since no registry may be reachable. Returns its archive."""
    storage = folder / "storage.conf"
    storage.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{folder}/store"\nrunroot = "{folder}/run"\n')
    os.environ["CONTAINERS_STORAGE_CONF"] = str(storage)
    run("buildah", "from", "--name", "base", "scratch")
    run("buildah", "add", "base", f"{debian()}/", "/")
    run("buildah", "commit", "--rm", "base", "localhost/base")
    run(ROOT / "packaging/image/build.sh", binary, folder, "localhost/base")
    return folder / "millrace-image.tar"


def unpack(binary: str, folder: Path) -> Path:
    """Builds the image, and returns its OCI bundle."""
    image = run("buildah", "pull", "--quiet", f"docker-archive:{build_image(binary, folder)}").split()[-1]
    run("buildah", "push", "--disable-compression", image, f"oci:{folder}/layout:image")
    run("umoci", "unpack", "--image", f"{folder}/layout:image", folder / "bundle")
    return folder / "bundle"


class Engine:
    """A bridge, and one hosts file for the check and all its containers."""

    def __init__(self, binary: str, folder: Path) -> None:
        self.folder = folder
        bundle = unpack(binary, folder)
        self.root = bundle / "rootfs"
        self.process = json.loads((bundle / "config.json").read_text())["process"]
        self.proc_options = "rw"
        self.hosts = folder / "hosts"
        self.names = {"localhost": "127.0.0.1"}
        self.containers: list[Container] = []
        self.publish()
        run("mount", "--bind", self.hosts, "/etc/hosts")
        Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
        script = f"link add bridge0 type bridge\naddress add {GATEWAY}/24 dev bridge0\nlink set bridge0 up\n"
        run("ip", "-batch", "-", text=script)

    def publish(self) -> None:
        """Writes `names`. The file is mounted, so it changes in place, and keeps its size for those who read it."""
        self.hosts.touch()
        with self.hosts.open("r+") as file:
            file.write("".join(f"{address} {name}\n" for name, address in self.names.items()).ljust(4000, "\n"))

    def volume(self, name: str) -> Path:
        """Returns a folder of the image's user, which is new at the first call."""
        folder = self.folder / "volumes" / name
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, USER, USER)
        return folder

    def print_logs(self) -> None:
        for container in self.containers:
            print(f"--- {container.name}", *container.output().splitlines()[-25:], sep="\n")


class Container:
    """A running container with an address of its own. Only /tmp and its volumes can be written."""

    def __init__(
        self,
        engine: Engine,
        name: str,
        arguments: Sequence[str] = (),
        variables: Mapping[str, str] | None = None,
        volumes: Mapping[str, Path] | None = None,
    ) -> None:
        engine.containers.append(self)
        self.engine, self.name, self.id = engine, name, f"c{len(engine.containers)}"
        self.address = f"10.90.0.{len(engine.containers) + 1}"
        self.log = engine.folder / f"{self.id}.log"
        self.tmp = engine.volume(f"{self.id}-tmp")
        self._connect()
        anonymous = engine.volume(os.urandom(32).hex())
        mounts = {"/tmp": self.tmp, "/var/lib/millrace": anonymous, "/etc/hosts": engine.hosts}
        mounts |= {device: Path(device) for device in ("/dev/null", "/dev/urandom")}
        root = engine.root
        steps: list[list[str | Path]] = [["hostname", name.split(".")[0]], ["mount", "--bind", "-o", "ro", root, root]]
        for path, source in (mounts | dict(volumes or {})).items():
            target = root / path[1:]
            target.parent.mkdir(parents=True, exist_ok=True)
            target.mkdir(exist_ok=True) if source.is_dir() else target.touch()
            steps.append(["mount", "--bind", source, target])
        steps.append(["mount", "-t", "proc", "-o", engine.proc_options, "proc", root / "proc"])
        environment = engine.process["env"] + [f"{key}={value}" for key, value in (variables or {}).items()]
        user = "--userspec={uid}:{gid}".format(**engine.process["user"])
        chroot = [shutil.which("chroot") or "chroot", user, str(root)]
        steps.append(["exec", "env", "-i", *environment, *chroot, *engine.process["args"], *arguments])
        self._script = " && ".join(shlex.join(map(str, step)) for step in steps)
        self.start()

    def _connect(self) -> None:
        outside = f"netns add {self.id}\nlink add {self.id} master bridge0 up type veth peer name eth0 netns {self.id}"
        run("ip", "-batch", "-", text=outside + "\n")
        inside = f"link set lo up\naddress add {self.address}/24 dev eth0\nlink set eth0 up\n"
        inside += f"route add default via {GATEWAY}\n"
        run("ip", "-netns", self.id, "-batch", "-", text=inside)
        self.engine.names[self.name] = self.address
        self.engine.publish()

    def start(self) -> None:
        namespaces = ["nsenter", f"--net=/run/netns/{self.id}", "unshare", "--mount", "--uts", "--pid", "--kill-child"]
        with self.log.open("a") as log:
            command = [*namespaces, "sh", "-c", self._script]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def output(self) -> str:
        return self.log.read_text()

    def wait_for(self, text: str) -> None:
        def is_printed() -> bool:
            has_ended = self.process.poll() is not None
            assert text in self.output() or not has_ended, f"{self.name} has ended"
            return text in self.output()

        until(f"`{text}` from {self.name}", is_printed)

    def status(self, port: int, path: str) -> int:
        """Returns the status of an HTTP request from outside, or 0 if nothing answers."""
        try:
            with urllib.request.urlopen(f"http://{self.address}:{port}{path}", timeout=5) as response:
                return int(response.status)
        except urllib.error.HTTPError as refusal:
            return refusal.code
        except OSError:
            return 0

    def stop(self, ending: signal.Signals = signal.SIGTERM) -> int:
        """Sends a signal to the first process of the container, and returns its exit code."""
        if self.process.poll() is None:
            for first in attempt("ps", "-o", "pid=", "--ppid", str(self.process.pid))[1].split():
                os.kill(int(first), ending)
        code = self.process.wait(120)
        self.engine.names.pop(self.name, None)
        self.engine.publish()
        return code


def produce(settings: Mapping[str, str], topic: str) -> None:
    """Writes one record with librdkafka, and waits for its acknowledgement."""
    results: list[object] = []
    producer = Producer({**settings, "log_level": 0})
    producer.produce(topic, b"a record", on_delivery=lambda error, _: results.append(error))
    producer.flush(120)
    assert results == [None], results


def consume(settings: Mapping[str, str], topic: str) -> None:
    """Reads the record of `produce` in a new group."""
    group = {"group.id": os.urandom(8).hex(), "auto.offset.reset": "earliest"}
    consumer = Consumer({**settings, **group, "log_level": 0})
    consumer.subscribe([topic])
    assert until(f"the record in {topic}", lambda: consumer.poll(1)).value() == b"a record"
    consumer.close()
