"""Installs, scales and upgrades the Helm chart against a real API server. Usage: chart.py BINARY."""

from __future__ import annotations

import base64
import sys
import tempfile
from pathlib import Path

from brokers import until
from containers import Container, Engine, consume, prepare, produce
from kubernetes import NAMESPACE, SUFFIX, ControlPlane, Kubelet
from machine import ROOT, attempt, need, passed, run


class Release:
    """A release of the packaged chart."""

    def __init__(self, kubelet: Kubelet, name: str, values: str) -> None:
        self.kubelet, self.name = kubelet, name
        [self.chart] = kubelet.engine.folder.glob("millrace-*.tgz")
        self.client = {"bootstrap.servers": f"{name}.{SUFFIX}:9092"}
        run("helm", "install", name, self.chart, "--set", values)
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
    before = release.brokers()
    kubelet.api.request("DELETE", "pods/millrace-0")
    until("a new pod", lambda: release.brokers() - before)
    release.upgrade("replicas=4")
    consume(release.client, "checked")
    passed("a member and a removed broker return with empty volumes")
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
            check_open(stand_in, sys.argv[1])
            check_secured(stand_in, sys.argv[1])
            check_single(stand_in)
        except BaseException:
            engine.print_logs()
            raise
        finally:
            stand_in.stopping.set()
            stand_in.join()
