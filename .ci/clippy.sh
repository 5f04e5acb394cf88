#!/bin/sh
# The compiler of the workspace's crates in a build that is used once. Clippy is rustc with more lints, so compiling
# with it saves a second analysis of each crate and of all dependencies.
compile() { exec "${0%/*}/../.cargo/rustc.sh" clippy-driver "$@" -D warnings; }

# Storage has the only unsafe code, and its loops over bytes need the whole optimizer.
[ "$CARGO_PKG_NAME" != millrace-storage ] || compile "$@"

# This keeps `debug_assert!` and overflow checks. It drops std's checks of pointers, which safe code cannot fail.
set -- "$@" -C debug-assertions=off -C overflow-checks=on --cfg debug_assertions -A explicit_builtin_cfgs_in_flags

# These few passes give most of the speed in half the time of the whole optimizer.
passes="function(sroa,simplifycfg),globaldce,cgscc(inline,function(sroa,early-cse,instsimplify,simplifycfg),\
function-attrs),globaldce,function(instcombine<no-verify-fixpoint>,memcpyopt,simplifycfg)"
case "$*" in
  # The protocol also loops over bytes.
  *" protocol/"*) ;;
  *" --crate-type lib "*" opt-level=2 "* | *" core/replica/src/lib.rs "*)
    set -- "$@" -C no-prepopulate-passes -C "passes=$passes"
    ;;
esac
compile "$@"
