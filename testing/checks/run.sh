#!/usr/bin/env bash
# Usage: run.sh CHECK [BINARY [ARGUMENT...]]
# Installs the packages that a check with outside tools needs, and runs it. The exit code 77 means that it
# cannot run here. `cargo xtask release-check` calls this.
set -euo pipefail
# The script ends by itself only if the preparation fails. Otherwise the check replaces it.
trap 'exit 77' EXIT
check=$1 binary=${2:+$(realpath "$2")}
cd "$(dirname "$0")/../.."
# shellcheck source=testing/checks/environments.sh
source testing/checks/environments.sh

if [[ $check == console ]]; then
  need chromium "apt-get install chromium"
  need kcat "apt-get install kcat"
  node_environment console
  exec node testing/checks/console/main.js "$binary" "${@:3}"
fi
# These checks would notice a missing tool only on their way, where it looks like a fault.
[[ ! $check =~ ^(queues|conditional|adoption|tiered|streams|kafka_suite|twin)$ ]] ||
  need mvn "apt-get install maven default-jdk-headless"
[[ ! $check =~ ^(queues|conditional|adoption|twin)$ ]] || need go "see https://go.dev/doc/install"
[[ ! $check =~ ^(tiered|soak)$ ]] || need micromamba "see https://mamba.readthedocs.io"
[[ $check != openapi ]] || need java "apt-get install default-jre-headless"
python_environment
[[ $check != openapi ]] || node_environment generated
if [[ $check == schemas ]]; then
  node_environment serializers
fi
[[ $check != engine ]] || node_environment starters
folder=testing/checks
if [[ $check == *_speed || $check == figures ]]; then
  folder=bench
  export PYTHONPATH=$PWD/testing/checks:$PWD/packaging/python
fi
exec python "$folder/$check.py" ${binary:+"$binary"} "${@:3}"
