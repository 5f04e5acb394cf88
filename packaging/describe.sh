#!/usr/bin/env bash
# Usage: describe.sh BINARY
# Prints the version of BINARY, its architecture as `uname -m` names it, and the oldest glibc that can load it.
set -euo pipefail
export LC_ALL=C
binary=$(realpath "$1")
command -v readelf >/dev/null || { echo "readelf is missing: apt-get install binutils" >&2; exit 1; }

case $(readelf --file-header "$binary" | grep Machine:) in
  *X86-64) arch=x86_64 ;;
  *AArch64) arch=aarch64 ;;
  *) echo "$1 is no Linux program for x86_64 or aarch64" >&2; exit 1 ;;
esac
if [[ $arch == "$(uname -m)" ]]; then
  version=$("$binary" --version | cut -d ' ' -f 2)
else
  # The binary cannot run here, so it counts as one of this checkout.
  version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$(dirname "$0")/../Cargo.toml")
fi
# Rust supports no glibc before 2.17.
glibc=$({ echo 2.17; readelf --version-info "$binary" | sed -n 's/.*Name: GLIBC_\(2\.[0-9]*\).*/\1/p'; } | sort -V | tail -1)
echo "$version $arch $glibc"
