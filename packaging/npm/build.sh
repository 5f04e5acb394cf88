#!/usr/bin/env bash
# Usage: build.sh BINARY FOLDER [BINARY...]
# Builds the npm package into FOLDER, with an optional package for each BINARY beside it, and prints their paths. The
# same binaries and commit give the same bytes.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
folder=$2
platforms=$("$here/../platforms.sh" "$1" "${@:3}")
version=${platforms%% *}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$folder"

pack() {
  install -m 644 "$here/../../LICENSE" "$work/package"
  tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime=2000-01-01Z -c package | gzip -n >"$folder/$1"
  rm -r "$work/package"
  echo "$folder/$1"
}

# The dependencies are files, which npm looks for beside the main package. A name of the registry could be a stranger's.
# Only the given platforms are listed, since `npm ci` fails for a missing file, even an optional one.
optional=''
while read -r _ system arch binary; do
  cpu=${arch/amd64/x64} libc=''
  [[ $system != linux ]] || libc=', "libc": ["glibc"]'
  name=millrace-$system-$cpu
  install -D -m 755 "$binary" "$work/package/bin/millrace"
  cat >"$work/package/package.json" <<END
{
  "name": "$name",
  "version": "$version",
  "description": "The binary for the package millrace",
  "license": "Apache-2.0",
  "preferUnplugged": true,
  "os": ["$system"], "cpu": ["$cpu"]$libc
}
END
  pack "$name-$version.tgz"
  optional+="${optional:+, }\"$name\": \"file:./$name-$version.tgz\""
done <<<"$platforms"

install -D -m 755 "$here/millrace.sh" "$work/package/bin/millrace"
install -m 644 "$here"/{binary.js,index.js,index.d.ts} "$work/package"
sed -e "s/VERSION/$version/" -e "s|\"PLATFORM\": \"FILE\"|$optional|" "$here/package.json" >"$work/package/package.json"
pack "millrace-npm-$version.tgz"
