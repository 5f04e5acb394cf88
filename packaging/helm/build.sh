#!/usr/bin/env bash
# Usage: build.sh FOLDER
# Checks the chart, and writes it to FOLDER as an archive.
set -euo pipefail
chart=$(dirname "$0")/millrace
command -v helm >/dev/null || { echo "helm is missing: see https://helm.sh/docs/intro/install" >&2; exit 1; }
helm lint --strict --quiet "$chart"
helm package "$chart" --destination "$1"
