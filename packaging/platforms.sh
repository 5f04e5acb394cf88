#!/usr/bin/env bash
# Usage: platforms.sh BINARY...
# For a package with the binaries of several platforms. Prints a line for each BINARY: its version, its system and its
# architecture as Go names them, and its full path. Fails unless they are of one version and of different platforms.
set -euo pipefail
first='' seen=''
for binary in "$@"; do
  description=$("$(dirname "$0")/describe.sh" "$binary")
  read -r version arch _ system <<<"$description"
  arch=${arch/x86_64/amd64}
  platform="${system/macos/darwin} ${arch/aarch64/arm64}"
  [[ $version == "${first:=$version}" ]] || { echo "$binary has version $version, but $1 has $first" >&2; exit 1; }
  [[ $seen != *"$platform"* ]] || { echo "$binary is the second binary for $platform" >&2; exit 1; }
  seen+=$platform,
  echo "$version $platform $(realpath "$binary")"
done
