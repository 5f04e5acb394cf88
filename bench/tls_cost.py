#!/usr/bin/env python3
"""Measures the broker's CPU time per GB with and without TLS, beside the AES-GCM speed of the machine.

One broker has both listeners, and the runs alternate between them.

Over loopback, the kernel does the receiver's work in the sender's time. With two processors, the broker also pays for
waking the client on the other one. Run the script under `taskset -c 0` to leave that out.
"""

import argparse
import json
import pathlib
import statistics
import subprocess
import sys
import tempfile

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "testing/checks"))
from brokers import Cluster, free_port

WORKLOADS = {
    "fetch": ["consume", "--fill-mib", "512"],
    "produce": ["produce", "--topic-config", "flush.messages=9223372036854775807", "--rate", "200000"],
}


def aes_seconds_per_gb(programs, bits):
    result = subprocess.run([programs / "millrace-bench", "cipher"], check=True, stdout=subprocess.PIPE)
    return json.loads(result.stdout)[f"aes_{bits}_gcm"]


def spread(values):
    return f"{statistics.median(values):.3f} ({min(values):.3f} to {max(values):.3f})"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=pathlib.Path, default="target/release", help="the folder of both programs")
    parser.add_argument("--directory", default="/dev/shm", help="for the data; a disk adds its noise to produce")
    parser.add_argument("--bits", type=int, choices=[128, 256], default=256, help="the length of the AES key")
    parser.add_argument("--reps", type=int, default=5)
    options = parser.parse_args()
    tempfile.tempdir = options.directory
    suite = f"TLS_AES_{options.bits}_GCM_SHA{384 if options.bits == 256 else 256}"
    cluster = Cluster(options.programs / "millrace", 1, settings=["log.level=error", f"ssl.cipher.suites={suite}"])
    broker, folder, tls = cluster.brokers[0], cluster.folder, f"127.0.0.1:{free_port()}"
    cluster.run("secure", str(folder / "secure"))
    keystore = folder / "secure/brokers/localhost/broker.pem"
    broker.flags += ["--listen", f"SSL://{tls}", "--set", f"ssl.keystore.location={keystore}"]
    (folder / "tls.properties").write_text("security.protocol=SSL\nssl.ca.location=secure/clients/ca.pem\n")
    with cluster:
        targets = {"plain": ["-b", broker.bootstrap], "tls": ["-b", tls, "--client-config", folder / "tls.properties"]}
        for work, arguments in WORKLOADS.items():
            costs = {"plain": [], "tls": [], "aes": []}
            for rep in range(options.reps):
                for kind in sorted(targets, reverse=rep % 2 == 1):
                    command = [options.programs / "millrace-bench", *arguments, *targets[kind], "--partitions", "1"]
                    command += ["--pid", str(broker.process.pid), "--duration", "4", "--warm-up", "1", "-q", "--json", "-"]
                    result = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
                    costs[kind].append(result["runs"][0]["broker_cpu_s_per_gb"])
                costs["aes"].append(aes_seconds_per_gb(options.programs, options.bits))
            without, with_tls, aes = (statistics.median(values) for values in costs.values())
            print(f"{work}, CPU s/GB: " + ", ".join(f"{kind} {spread(values)}" for kind, values in costs.items()))
            print(f"  tls / (plain + aes) = {with_tls / (without + aes):.2f}")
            print(f"  (tls - plain) / aes = {(with_tls - without) / aes:.2f}", flush=True)


if __name__ == "__main__":
    main()
