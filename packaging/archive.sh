#!/usr/bin/env bash
# Usage: archive.sh BINARY FOLDER
# Writes an archive of BINARY into FOLDER, and prints its path. The same binary and commit give the same bytes.
set -euo pipefail
umask 022
root=$(cd "$(dirname "$0")/.." && pwd)
binary=$(realpath "$1") folder=$2
description=$("$root/packaging/describe.sh" "$binary")
read -r version arch _ system <<<"$description"
name=millrace-$version-$system-$arch
time=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct 2>/dev/null || date +%s)}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
install -D -m 755 "$binary" "$work/$name/millrace"
install -m 644 "$root/LICENSE" "$work/$name"
"$root/packaging/manual.sh" "$work/$name"
mkdir -p "$folder"
tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$time" -c "$name" | gzip -9n >"$folder/$name.tar.gz"
echo "$folder/$name.tar.gz"
