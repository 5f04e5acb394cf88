#!/usr/bin/env bash
# Usage: binary.sh ARCH PROFILE FOLDER
# Builds `millrace` for glibc 2.17 on ARCH, and splits it into FOLDER/millrace and FOLDER/millrace.debug. Backtraces,
# debuggers and perf find the symbols if both files are in the same folder.
set -euo pipefail
arch=$1 profile=$2 folder=$(realpath -m "$3")
target=$arch-unknown-linux-gnu glibc=2.17
cd "$(dirname "$0")/.."

fail() {
  echo "$1" >&2
  exit 1
}

objcopy=objcopy
[[ $arch == "$(uname -m)" ]] || objcopy=$arch-linux-gnu-objcopy
command -v "$objcopy" >/dev/null || fail "$objcopy is missing: apt-get install binutils-${arch/_/-}-linux-gnu"
[[ -d $(rustc --print target-libdir --target "$target") ]] || fail "Rust lacks $arch: rustup target add $target"

# Zig compiles the C sources and links, since it has the headers and symbols of each glibc on each architecture.
tools=$PWD/target/zig pins=(cargo-zigbuild==0.24.0 ziglang==0.17.1)
if [[ $(cat "$tools/installed" 2>/dev/null) != "${pins[*]}" ]]; then
  python3 -m venv --clear "$tools" || fail "Zig is installed by pip: apt-get install python3-venv"
  "$tools/bin/pip" install --quiet --disable-pip-version-check "${pins[@]}"
  echo "${pins[*]}" >"$tools/installed"
fi

# `cargo xtask` sets these variables, and ring is compiled again whenever they change.
unset "${!CARGO_PKG_@}" "${!CARGO_MANIFEST_@}"
# The profiles strip the binary, but objcopy needs the symbols.
env "PATH=$tools/bin:$PATH" "CARGO_PROFILE_${profile^^}_STRIP=none" CARGO_TARGET_DIR=target \
  cargo-zigbuild zigbuild --target "$target.$glibc" --profile "$profile" --locked -p millrace-broker --bin millrace
built=$PWD/target/$target/${profile/#dev/debug}/millrace
needed=$(packaging/describe.sh "$built" | cut -d ' ' -f 3)
[[ $needed == "$glibc" ]] || fail "$built needs glibc $needed instead of $glibc; \`readelf --dyn-syms\` names the symbols"

mkdir -p "$folder"
cd "$folder"
"$objcopy" --only-keep-debug --compress-debug-sections=zlib "$built" millrace.debug
"$objcopy" --strip-all --add-gnu-debuglink=millrace.debug "$built" millrace
du --si --apparent-size "$folder"/millrace{,.debug}
