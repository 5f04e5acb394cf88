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
import tempfile

WORKLOADS = {
    "fetch": ["consume", "--fill-mib", "512"],
    "produce": ["produce", "--topic-config", "flush.messages=9223372036854775807", "--rate", "200000"],
}


def aes_seconds_per_gb(programs, bits):
    result = subprocess.run([programs / "millrace-bench", "cipher"], check=True, stdout=subprocess.PIPE)
    return json.loads(result.stdout)[f"aes_{bits}_gcm"]


def start(programs, folder, bits):
    """Starts a broker, and returns it with its plaintext address and its TLS address."""
    subprocess.run([programs / "millrace", "secure", folder / "secure"], check=True, stdout=subprocess.DEVNULL)
    command = [programs / "millrace", "serve", "--data-dir", folder / "data", "--admin", "", "--peer", "off"]
    command += ["--listen", "PLAINTEXT://127.0.0.1:0", "--listen", "SSL://127.0.0.1:0", "--set", "log.level=error"]
    command += ["--set", f"ssl.keystore.location={folder}/secure/brokers/localhost/broker.pem"]
    command += ["--set", f"ssl.cipher.suites=TLS_AES_{bits}_GCM_SHA{384 if bits == 256 else 256}"]
    broker = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    listening = (line.strip().rsplit("/", 1)[-1] for line in broker.stdout if line.startswith("listening on "))
    return broker, next(listening), next(listening)


def spread(values):
    return f"{statistics.median(values):.3f} ({min(values):.3f} to {max(values):.3f})"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=pathlib.Path, default="target/release", help="the folder of both programs")
    parser.add_argument("--directory", default="/dev/shm", help="for the data; a disk adds its noise to produce")
    parser.add_argument("--bits", type=int, choices=[128, 256], default=256, help="the length of the AES key")
    parser.add_argument("--reps", type=int, default=5)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=options.directory) as name:
        folder = pathlib.Path(name)
        (folder / "tls.properties").write_text("security.protocol=SSL\nssl.ca.location=secure/clients/ca.pem\n")
        broker, plain, tls = start(options.programs, folder, options.bits)
        targets = {"plain": ["-b", plain], "tls": ["-b", tls, "--client-config", folder / "tls.properties"]}
        try:
            for work, arguments in WORKLOADS.items():
                costs = {"plain": [], "tls": [], "aes": []}
                for rep in range(options.reps):
                    for kind in sorted(targets, reverse=rep % 2 == 1):
                        command = [options.programs / "millrace-bench", *arguments, *targets[kind], "--partitions", "1"]
                        command += ["--pid", str(broker.pid), "--duration", "4", "--warm-up", "1", "-q", "--json", "-"]
                        result = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
                        costs[kind].append(result["runs"][0]["broker_cpu_s_per_gb"])
                    costs["aes"].append(aes_seconds_per_gb(options.programs, options.bits))
                without, with_tls, aes = (statistics.median(values) for values in costs.values())
                print(f"{work}, CPU s/GB: " + ", ".join(f"{kind} {spread(values)}" for kind, values in costs.items()))
                print(f"  tls / (plain + aes) = {with_tls / (without + aes):.2f}")
                print(f"  (tls - plain) / aes = {(with_tls - without) / aes:.2f}", flush=True)
        finally:
            broker.terminate()
            broker.wait()


if __name__ == "__main__":
    main()
