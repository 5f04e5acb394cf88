#!/usr/bin/env bash
# Usage: run.sh CHECK [BINARY [ARGUMENT...]]
# Installs the packages that a check with outside tools needs, and runs it. `cargo xtask release-check` calls this.
set -euo pipefail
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
python_environment
if [[ $check == schemas ]]; then
  node_environment serializers
fi
folder=testing/checks
if [[ $check == *_speed ]]; then
  folder=bench
  export PYTHONPATH=$PWD/testing/checks
fi
exec python "$folder/$check.py" ${binary:+"$binary"} "${@:3}"
