//! Tests that drive single state machines by hand. Whole clusters are tested in `tests/cluster/`.

mod compaction;
mod restraint;
mod small_appends;
