#!/bin/sh
# The compiler of the workspace's crates in a build that is used once. Clippy is rustc with more lints, so compiling
# with it saves a second analysis of each crate and of all dependencies.
compile() { exec "$(dirname "$0")/../.cargo/rustc.sh" clippy-driver "$@" -D warnings; }

case "$*" in
  # Storage has the only unsafe code, and its loops over bytes need the whole optimizer.
  *" storage/"*) compile "$@" ;;
  # This keeps `debug_assert!` and overflow checks. It drops std's checks of pointers, which safe code cannot fail.
  *) set -- "$@" -C debug-assertions=off -C overflow-checks=on --cfg debug_assertions -A explicit_builtin_cfgs_in_flags ;;
esac
case "$*" in
  *" protocol/"*) ;;
  # These few passes give most of the speed in half the time of the whole optimizer.
  *" --crate-type lib "*" opt-level=2 "*)
    set -- "$@" -C no-prepopulate-passes -C "passes=function(sroa,simplifycfg),globaldce,\
cgscc(inline,function(sroa,early-cse,instsimplify,simplifycfg),function-attrs),globaldce,\
function(instcombine<no-verify-fixpoint>,memcpyopt,simplifycfg)"
    ;;
esac
compile "$@"
