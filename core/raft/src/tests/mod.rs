//! Tests that drive single state machines by hand. Whole clusters are tested in `tests/cluster/`.

mod compaction;
mod degraded;
mod pace;
mod probes;
mod restraint;
mod small_appends;
mod streams;
mod violations;
