"""Installs, scales and upgrades the Helm chart against a real API server. Usage: chart.py BINARY."""

from __future__ import annotations

import base64
import itertools
import signal
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Message, Producer

from brokers import until
from containers import Container, Engine, consume, prepare, produce
from kubernetes import NAMESPACE, SUFFIX, ControlPlane, Kubelet
from machine import RELEASES, ROOT, attempt, need, passed, run


class Release:
    """A release of the packaged chart."""

    def __init__(self, kubelet: Kubelet, name: str, values: str, first_chart: Path | None = None) -> None:
        self.kubelet, self.name = kubelet, name
        [self.chart] = kubelet.engine.folder.glob("millrace-*.tgz")
        self.client = {"bootstrap.servers": f"{name}.{SUFFIX}:9092"}
        run("helm", "install", name, first_chart or self.chart, "--set", values)
        self.wait()

    def stateful_set(self) -> dict[str, dict[str, object]]:
        path = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{self.name}"
        return dict(self.kubelet.api.request("GET", path))

    def wait(self) -> None:
        def is_rolled_out() -> bool:
            assert self.kubelet.is_alive()
            found = self.stateful_set()
            counts = [found["status"].get(field) for field in ("replicas", "updatedReplicas", "readyReplicas")]
            is_seen = found["status"].get("observedGeneration") == found["metadata"]["generation"]
            return is_seen and counts == [found["spec"]["replicas"]] * 3

        until(f"the pods of {self.name}", is_rolled_out, 300)
        until("the Service", lambda: f"{self.name}.{SUFFIX}" in self.kubelet.engine.names)

    def upgrade(self, values: str) -> None:
        run("helm", "upgrade", self.name, self.chart, "--reuse-values", "--set", values)
        self.wait()

    def refuses(self, reason: str, *command: str | Path) -> None:
        replicas = self.stateful_set()["spec"]["replicas"]
        code, output = attempt("helm", *command)
        hook = self.kubelet.engine.containers[-1]
        assert code and "check-shrink" in output and reason in hook.output(), output
        assert self.stateful_set()["spec"]["replicas"] == replicas

    def refuses_to_shrink(self, replicas: int, reason: str) -> None:
        self.refuses(reason, "upgrade", self.name, self.chart, "--reuse-values", "--set", f"replicas={replicas}")

    def restart(self, *pods: str) -> None:
        before = self.brokers()
        for pod in pods:
            self.kubelet.api.request("DELETE", f"pods/{pod}")
        until("the new pods", lambda: len(self.brokers() - before) == len(pods))
        self.wait()

    def brokers(self) -> set[Container]:
        return {one for one in list(self.kubelet.pods.values()) if f".{self.name}-brokers." in one.name}

    def uninstall(self) -> None:
        run("helm", "uninstall", self.name)
        until("the end of the pods", lambda: not self.brokers())


def check_open(kubelet: Kubelet, binary: str) -> None:
    release = Release(kubelet, "millrace", "config.offsets.topic.num.partitions=3")
    bootstrap = f"--bootstrap={release.client['bootstrap.servers']}"
    produce(release.client, "checked")
    path = f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets/millrace"
    until("the budget", lambda: kubelet.api.request("GET", path)["status"]["disruptionsAllowed"] == 1)
    passed("three pods found a cluster")

    three = release.brokers()
    release.upgrade("replicas=4")
    assert three < release.brokers()
    passed("a fourth pod joins, and no other restarts")

    advice = "First run: millrace cluster decommission 3"
    release.refuses_to_shrink(3, advice)
    release.refuses(advice, "rollback", release.name, "1")
    # Helm leaves a refused rollback pending, until another one succeeds.
    run("helm", "rollback", release.name, "2")
    run(binary, "cluster", "decommission", "3", bootstrap)
    release.upgrade("replicas=3")
    passed("upgrade and rollback refuse to shrink before the decommission")

    kubelet.fewest_ready = 3
    release.upgrade("config.log.retention.bytes=10000000000")
    assert not three & release.brokers() and kubelet.fewest_ready == 2
    assert all(broker.process.returncode == 0 for broker in three)
    consume(release.client, "checked")
    passed("a new configuration restarts one pod at a time, at new addresses")

    for number in 0, 3:
        volume = kubelet.engine.volume(f"data-millrace-{number}")
        volume.rename(volume.with_suffix(".lost"))
    release.restart("millrace-0")
    release.upgrade("replicas=4")
    consume(release.client, "checked")
    passed("a member and a removed broker return with empty volumes")
    release.uninstall()


@contextmanager
def producing(client: dict[str, str]) -> Iterator[None]:
    """Produces numbers meanwhile, and then checks that the topic has each acknowledged one."""
    producer, stopping = Producer({**client, "enable.idempotence": True, "log_level": 0}), threading.Event()
    acknowledged: set[bytes | None] = set()

    def note(error: KafkaError | None, message: Message) -> None:
        if error is None:
            acknowledged.add(message.value())

    def send() -> None:
        for number in itertools.takewhile(lambda _: not stopping.wait(0.02), itertools.count()):
            producer.produce("numbers", str(number).encode(), on_delivery=note)
            producer.poll(0)

    thread = threading.Thread(target=send, daemon=True)
    thread.start()
    until("the first record", lambda: acknowledged)
    yield
    stopping.set()
    thread.join()
    assert producer.flush(120) == 0
    count, consumer = len(acknowledged), Consumer({**client, "group.id": "numbers", "auto.offset.reset": "earliest"})
    consumer.subscribe(["numbers"])

    def has_all() -> bool:
        acknowledged.difference_update(message.value() for message in consumer.consume(1_000, 1))
        return not acknowledged

    until("all acknowledged records", has_all)
    consumer.close()
    passed(f"none of {count} acknowledged records is lost")


def check_life(kubelet: Kubelet, binary: str) -> None:
    released = kubelet.engine.folder / "released.tgz"
    run("git", "-C", ROOT, "archive", "--prefix=millrace/", "-o", released, f"{RELEASES[-1]}:packaging/helm/millrace")
    release = Release(kubelet, "millrace-life", "replicas=1,config.offsets.topic.num.partitions=3", released)
    bootstrap = f"--bootstrap={release.client['bootstrap.servers']}"
    with producing(release.client):
        release.upgrade("replicas=3")
        run(binary, "cluster", "rebalance", "--replicas=3", bootstrap)
        passed("a release of the previous chart upgrades, and grows from one pod to three")

        kubelet.fewest_ready = 3
        release.upgrade("config.log.retention.bytes=10000000000")
        assert kubelet.fewest_ready == 2

        upgrade = "upgrade", release.name, str(release.chart), "--reuse-values", "--set"
        three = release.brokers()
        release.refuses("did you mean `num.partitions`?", *upgrade, "config.num.partitons=6")
        assert three == release.brokers()
        passed("a mistyped key restarts no pod")

        [first] = (one for one in three if one.name.startswith(f"{release.name}-0."))
        kubelet.held.add(first)
        first.stop(signal.SIGKILL)
        until("the loss", lambda: attempt(binary, "cluster", "status", bootstrap)[1].startswith("degraded"))
        release.refuses("may not stop now", *upgrade, "config.num.partitions=6")
        assert three == release.brokers()
        release.restart(f"{release.name}-0")
        passed("no roll begins while a broker is down")

        release.restart(*(f"{release.name}-{number}" for number in range(3)))
        passed("all pods restart at once")
    release.uninstall()


def check_secured(kubelet: Kubelet, binary: str) -> None:
    folder, name = kubelet.engine.folder / "secure", "millrace-secured"
    run(binary, "secure", folder, "--broker", f"{name}.{SUFFIX},*.{name}-brokers.{SUFFIX},localhost")
    for secret, source in ("broker", folder / f"brokers/{name}.{SUFFIX}"), ("client", folder / "clients"):
        files = {file.name: base64.b64encode(file.read_bytes()).decode() for file in source.iterdir()}
        kubelet.api.request("POST", "secrets", {"metadata": {"name": secret}, "data": files})
    release = Release(kubelet, name, "security.brokerSecret=broker,security.clientSecret=client")
    lines = (folder / "clients/admin.librdkafka.conf").read_text().splitlines()
    produce(dict(line.split("=", 1) for line in lines), "checked")
    for broker in release.brokers():
        assert broker.status(9640, "/metrics") == 200
    release.refuses_to_shrink(2, "First run: millrace cluster decommission 2")
    passed("a secured cluster")
    release.uninstall()


def check_parts(kubelet: Kubelet, binary: str) -> None:
    kubelet.api.request("POST", "secrets", {"metadata": {"name": "store"}, "stringData": {"credentials": "none"}})
    name = "millrace-parts"
    values = f"""replicas=1,dev=true,ipv6=true,schemaRegistry=true,serviceAccount.create=true,monitoring.showNames=true,
        external.address={name}-{{id}}.{name}-brokers.{SUFFIX}:9094,external.type=ClusterIP,
        rackLabel=zone,podLabels.zone=a,extraVolumes[0].name=store,extraVolumes[0].secret.secretName=store,
        extraVolumeMounts[0].name=store,extraVolumeMounts[0].mountPath=/etc/store"""
    release = Release(kubelet, name, "".join(values.split()))
    [broker] = release.brokers()
    produce({"bootstrap.servers": f"{broker.name}:9094"}, "checked")
    assert broker.status(8081, "/subjects") == 200
    assert '"rack":"a"' in run(binary, "cluster", "status", "--json", f"--bootstrap={broker.name}:9094")
    assert kubelet.api.request("GET", f"services/{name}-external-0")["spec"]["ports"][0]["targetPort"] == 9094
    release.upgrade("config.num.partitions=2")
    monitor = run("helm", "template", release.chart, "--set", "monitoring.serviceMonitor=true")
    assert "kind: ServiceMonitor" in monitor
    passed("an outer listener, a rack, the registry, an account and a further volume")
    release.uninstall()


def check_single(kubelet: Kubelet) -> None:
    release = Release(kubelet, "millrace-single", "replicas=1,dev=true")
    produce(release.client, "checked")
    assert [broker.status(9644, "/api/v1/topics/checked") for broker in release.brokers()] == [200]
    release.upgrade("replicas=3")
    consume(release.client, "checked")
    passed("a single pod grows to three")

    # A cluster that is down must not block the upgrade that repairs it.
    kubelet.api.request("DELETE", f"services/{release.name}")
    until("the end of the Service", lambda: f"{release.name}.{SUFFIX}" not in kubelet.engine.names)
    release.refuses_to_shrink(2, "The cluster does not answer")
    release.upgrade("replicas=3")
    passed("without an answer from the cluster, only a shrink is refused")
    release.uninstall()


if __name__ == "__main__":
    remedy = "micromamba create -p DIR -c conda-forge etcd kubernetes-server kubernetes-helm, and add DIR/bin to PATH"
    need(remedy, "etcd", "kube-apiserver", "kube-controller-manager", "helm")
    need("apt-get install openssl", "openssl")
    prepare()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        run(ROOT / "packaging/helm/build.sh", temporary)
        engine = Engine(sys.argv[1], Path(temporary))
        stand_in = Kubelet(ControlPlane(engine.folder), engine)
        stand_in.start()
        try:
            check_life(stand_in, sys.argv[1])
            check_parts(stand_in, sys.argv[1])
            check_open(stand_in, sys.argv[1])
            check_secured(stand_in, sys.argv[1])
            check_single(stand_in)
        except BaseException:
            engine.print_logs()
            raise
        finally:
            stand_in.stopping.set()
            stand_in.join()
