#!/usr/bin/env bash
# Usage: build.sh BINARY FOLDER
# Builds the npm package around BINARY into FOLDER, and prints its path. The same binary and commit give the same bytes.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
binary=$1 folder=$2
description=$("$here/../describe.sh" "$binary")
read -r version arch _ <<<"$description"
declare -A cpus=([x86_64]=x64 [aarch64]=arm64)
package=$folder/millrace-npm-$version-linux-$arch.tgz

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
install -D -m 755 "$binary" "$work/package/bin/millrace"
install -m 644 "$here"/{index.js,index.d.ts,../../LICENSE} "$work/package"
sed -e "s/VERSION/$version/" -e "s/CPU/${cpus[$arch]}/" "$here/package.json" >"$work/package/package.json"
mkdir -p "$folder"
tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime=2000-01-01Z -c package | gzip -n >"$package"
echo "$package"
