#!/usr/bin/env bash
# Usage: build.sh BINARY FOLDER [BASE]
# Builds the image around BINARY, and writes it to FOLDER/millrace-image.tar, which Docker and Podman load.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
binary=$1 folder=$2 base=${3-}
command -v buildah >/dev/null || { echo "buildah is missing: apt-get install buildah" >&2; exit 1; }

context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
install -m 755 "$binary" "$context/millrace"
install -D -m 755 -t "$context/packaging/image" "$root"/packaging/image/*.sh
name=localhost/millrace:$("$binary" --version | cut -d ' ' -f 2)
buildah build --isolation chroot --file "$root/Containerfile" --tag "$name" \
  --build-arg PROGRAM=ready ${base:+--build-arg "BASE=$base"} "$context"
mkdir -p "$folder"
rm -f "$folder/millrace-image.tar"
buildah push --quiet "$name" "docker-archive:$folder/millrace-image.tar:$name"
echo "$folder/millrace-image.tar"
