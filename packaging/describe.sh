#!/usr/bin/env bash
# Usage: describe.sh BINARY
# Prints four words about BINARY: its version, its architecture (x86_64 or aarch64), the oldest glibc or macOS that can
# load it, and its system (linux or macos).
set -euo pipefail
export LC_ALL=C
binary=$(realpath "$1")

fail() {
  echo "$1" >&2
  exit 1
}

# Prints the 32-bit number at an offset. All four platforms are little-endian.
number() {
  od -An -tu4 -j "$1" -N 4 "$binary" 2>/dev/null | tr -d ' '
}

# Prints the version in the load command LC_BUILD_VERSION or LC_VERSION_MIN_MACOSX. Linux has no `otool` for this.
declared_macos() {
  local at=32 left packed
  for ((left = $(number 16); left > 0; left--)); do
    case $(number $at) in
      50) packed=$(number $((at + 12))) ;;
      36) packed=$(number $((at + 8))) ;;
      *) at=$((at + $(number $((at + 4))))) && continue ;;
    esac
    echo "$((packed >> 16)).$((packed >> 8 & 255))"
    return
  done
}

declared_glibc() {
  readelf --version-info "$binary" | sed -n 's/.*Name: GLIBC_\(2\.[0-9]*\).*/\1/p'
}

# The magic number and the processor, of ELF or Mach-O. `oldest` starts as the oldest version that Rust supports.
case $(od -An -tx1 -N 20 "$binary" | tr -d ' \n') in
  7f454c46*3e00) system=linux arch=x86_64 oldest=2.17 ;;
  7f454c46*b700) system=linux arch=aarch64 oldest=2.17 ;;
  cffaedfe07000001*) system=macos arch=x86_64 oldest=10.12 ;;
  cffaedfe0c000001*) system=macos arch=aarch64 oldest=11.0 ;;
  *) fail "$1 is no Linux or macOS program for x86_64 or aarch64" ;;
esac
if [[ $system == linux ]]; then
  command -v readelf >/dev/null || fail "readelf is missing: apt-get install binutils"
  declared=$(declared_glibc)
else
  declared=$(declared_macos)
fi
oldest=$(printf '%s\n' "$oldest" "$declared" | sort -V | tail -1)

if [[ "$system $arch" == "$(uname -sm | sed 's/Linux/linux/; s/Darwin/macos/; s/arm64/aarch64/')" ]]; then
  version=$("$binary" --version | cut -d ' ' -f 2)
else
  # The binary cannot run here, so it counts as one of this checkout.
  version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$(dirname "$0")/../Cargo.toml")
fi
echo "$version $arch $oldest $system"
