#!/usr/bin/env bash
# The compiler of the workspace's crates in a build that is used once. Clippy is rustc with more lints, so compiling
# with it saves a second analysis of each crate and of all dependencies.
wrapper=${0%/*}/../.cargo/rustc.sh

# Storage has the only unsafe code. Clippy would leave out rustc's checks of pointers, so here it only lints.
if [ "${CARGO_PKG_NAME-}" = millrace-storage ]; then
  scratch=$(mktemp -d) || exit
  trap 'rm -rf "$scratch"' EXIT
  # Cargo must not take the linter's metadata for the crate's.
  lint=("${@/,artifacts/}")
  clippy-driver "${lint[@]/#--emit=*/--emit=metadata=$scratch/lint.rmeta}" -D warnings && "$wrapper" "$@"
  exit
fi

# This keeps `debug_assert!` and overflow checks. It drops the checks of pointers, which safe code cannot fail.
set -- "$@" -C debug-assertions=off -C overflow-checks=on --cfg debug_assertions -A explicit_builtin_cfgs_in_flags

# These few passes give most of the speed in half the time of the whole optimizer.
passes="function(sroa,simplifycfg),globaldce,cgscc(inline,function(sroa,early-cse,instsimplify,simplifycfg),\
function-attrs),globaldce,function(instcombine<no-verify-fixpoint>,memcpyopt,simplifycfg)"
case "$*" in
  # The protocol's loops over bytes need all of it.
  *" protocol/"*) ;;
  *" --crate-type lib "*" opt-level=2 "* | *" core/replica/src/lib.rs "*)
    set -- "$@" -C no-prepopulate-passes -C "passes=$passes"
    ;;
esac
exec "$wrapper" clippy-driver "$@" -D warnings
