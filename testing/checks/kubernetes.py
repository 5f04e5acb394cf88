"""A real control plane of Kubernetes, and a stand-in for the kubelet and the cluster's DNS.

The stand-in runs the pods that the real controllers create, with their arguments, variables, volumes and readiness
probes, and reports their status. It knows nothing of scheduling, resources, security contexts or other probes.
"""

from __future__ import annotations

import base64
import json
import os
import re
import secrets
import ssl
import subprocess
import threading
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from brokers import until
from containers import GATEWAY, Container, Engine
from machine import run

NAMESPACE = "logs"
SUFFIX = f"{NAMESPACE}.svc.cluster.local"

_SERVER = "https://127.0.0.1:6443"


class ControlPlane:
    """etcd, the API server and the controllers. They end with the check's namespace of processes."""

    def __init__(self, folder: Path) -> None:
        self.token, self.ca = secrets.token_hex(), folder / "apiserver.crt"
        key, tokens, config = folder / "accounts.key", folder / "tokens.csv", folder / "kubeconfig"
        run("openssl", "genrsa", "-out", key, "2048")
        tokens.write_text(f"{self.token},check,check,system:masters\n")

        def start(command: str) -> None:
            with (folder / f"{command.split()[0]}.log").open("w") as log:
                subprocess.Popen(command.split(), stdout=log, stderr=log)

        start(f"etcd --data-dir {folder}/etcd")
        start(f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir {folder} --token-auth-file {tokens}
            --bind-address 127.0.0.1 --advertise-address {GATEWAY} --service-cluster-ip-range 10.96.0.0/16
            --service-account-key-file {key} --service-account-signing-key-file {key}
            --service-account-issuer {_SERVER}""")
        until("the API server", lambda: self.request("GET", "/api/v1/namespaces/default"), 300)
        context = {"cluster": "check", "user": "check", "namespace": NAMESPACE}
        settings = {
            "current-context": "check",
            "contexts": [{"name": "check", "context": context}],
            "clusters": [{"name": "check", "cluster": {"server": _SERVER, "certificate-authority": str(self.ca)}}],
            "users": [{"name": "check", "user": {"token": self.token}}],
        }
        config.touch(0o600)
        config.write_text(json.dumps(settings))
        os.environ |= {"KUBECONFIG": str(config), "KUBECACHEDIR": str(folder / "cache")}
        start(f"""kube-controller-manager --kubeconfig {config} --leader-elect=false --secure-port 0
            --controllers statefulset,job,serviceaccount,garbagecollector,disruption""")
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.request("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Sends a request. A path without a leading slash is a core resource in the namespace."""
        path = path if path.startswith("/") else f"/api/v1/namespaces/{NAMESPACE}/{path}"
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"authorization": f"Bearer {self.token}", "content-type": kind}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(_SERVER + path, data, headers, method=method)
        with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=self.ca), timeout=60) as answer:
            return json.load(answer)


class Kubelet(threading.Thread):
    """Runs all pods of the namespace. `pods` has their containers by their uid."""

    def __init__(self, api: ControlPlane, engine: Engine) -> None:
        super().__init__(daemon=True)
        self.api, self.engine = api, engine
        self.pods: dict[str, Container] = {}
        # The containers that are not started again when they have ended.
        self.held: set[Container] = set()
        self.fewest_ready = 0
        self.stopping = threading.Event()

    def run(self) -> None:
        while not self.stopping.wait(0.5):
            pods = {pod["metadata"]["uid"]: pod for pod in self.api.request("GET", "pods")["items"]}
            for uid in self.pods.keys() - pods.keys():
                self.pods.pop(uid).stop()
            for uid in pods.keys() - self.pods.keys():
                self.pods[uid] = self._start(pods[uid])
            ready = [uid for uid, pod in pods.items() if self._report(pod, self.pods[uid])]
            self.fewest_ready = min(self.fewest_ready, len(ready))
            self._publish_services([pods[uid] for uid in ready])

    def _publish_services(self, ready: list[Any]) -> None:
        """Lets the name of each Service lead to its first ready pod."""
        names = {name: address for name, address in self.engine.names.items() if name.partition(".")[2] != SUFFIX}
        for service in self.api.request("GET", "services")["items"]:
            for pod in ready:
                if service["spec"]["selector"].items() <= pod["metadata"]["labels"].items():
                    address = self.pods[pod["metadata"]["uid"]].address
                    names.setdefault(f"{service['metadata']['name']}.{SUFFIX}", address)
        self.engine.names = names
        self.engine.publish()

    def _start(self, pod: Any) -> Container:
        spec, name = pod["spec"], pod["metadata"]["name"]
        [container] = spec["containers"]
        variables = {variable["name"]: self._value(pod, variable) for variable in container["env"]}
        arguments = [
            re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables.get(found[1], found[0]) if found[1] else "$", argument)
            for argument in container["args"]
        ]
        sources = {volume["name"]: self._volume(volume) for volume in spec.get("volumes", [])}
        volumes = {mount["mountPath"]: sources[mount["name"]] for mount in container.get("volumeMounts", [])}
        volumes["/dev/termination-log"] = self.engine.folder / f"{name}.message"
        volumes["/dev/termination-log"].touch()
        volumes["/dev/termination-log"].chmod(0o666)
        if "subdomain" in spec:
            # The pod is not ready yet, so only this field gives it a name.
            assert self.api.request("GET", f"services/{spec['subdomain']}")["spec"]["publishNotReadyAddresses"]
            name = f"{name}.{spec['subdomain']}.{SUFFIX}"
        return Container(self.engine, name, arguments, variables, volumes)

    def _value(self, pod: Any, variable: Any) -> str:
        match variable.get("valueFrom"):
            case {"configMapKeyRef": {"name": name, "key": key}}:
                return str(self.api.request("GET", f"configmaps/{name}")["data"][key])
            case {"fieldRef": {"fieldPath": "metadata.name"}}:
                return str(pod["metadata"]["name"])
            case {"fieldRef": {"fieldPath": label}}:
                return str(pod["metadata"]["labels"][label.split("'")[1]])
            case _:
                return str(variable.get("value", ""))

    def _volume(self, volume: Any) -> Path:
        if claim := volume.get("persistentVolumeClaim"):
            return self.engine.volume(claim["claimName"])
        folder = self.engine.volume(secrets.token_hex())
        if "configMap" in volume:
            for name, text in self.api.request("GET", f"configmaps/{volume['configMap']['name']}")["data"].items():
                (folder / name).write_text(text)
        else:
            for name, text in self.api.request("GET", f"secrets/{volume['secret']['secretName']}")["data"].items():
                (folder / name).write_bytes(base64.b64decode(text))
        return folder

    def _report(self, pod: Any, running: Container) -> bool:
        """Writes the status of a pod, and returns whether it is ready."""
        [container] = pod["spec"]["containers"]
        code, phase, is_ready = running.process.poll(), "Running", False
        if code is not None and pod["spec"]["restartPolicy"] == "Never":
            phase = "Failed" if code else "Succeeded"
        elif code is not None:
            if running not in self.held:
                running.start()
        elif probe := container.get("readinessProbe", {}).get("httpGet"):
            [port] = (port["containerPort"] for port in container["ports"] if port["name"] == probe["port"])
            is_ready = running.status(port, probe["path"]) == 200
        status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        try:
            patch = {"metadata": {"uid": pod["metadata"]["uid"]}, "status": status}
            self.api.request("PATCH", f"pods/{pod['metadata']['name']}/status", patch)
        except urllib.error.HTTPError as refusal:
            # The pod may have been deleted or replaced meanwhile.
            if refusal.code not in (404, 409, 422):
                raise
        return is_ready
