#!/usr/bin/env bash
# Usage: build.sh BINARY FOLDER [BINARY...]
# Builds an archive of the Go module with each BINARY into FOLDER, and prints its path. The same binaries and commit
# give the same bytes.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
folder=$2
platforms=$("$here/../platforms.sh" "$1" "${@:3}")
archive=$folder/millrace-go-${platforms%% *}.tar.gz

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
module=$work/millracetest
mkdir -p "$module" "$folder"
install -m 644 "$here"/{*.go,go.mod,../../LICENSE} "$module"
# By the suffix of the file's name, a test links only the binary of its own platform.
while read -r _ system arch binary; do
  name=binary_${system}_$arch
  gzip -n <"$binary" >"$module/$name.gz"
  cat >"$module/$name.go" <<END
package millracetest

import _ "embed"

//go:embed $name.gz
var embedded string

func init() { packed = embedded }
END
done <<<"$platforms"
tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime=2000-01-01Z -c millracetest |
  gzip -1n >"$archive"
echo "$archive"
