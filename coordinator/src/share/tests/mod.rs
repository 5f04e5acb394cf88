//! Tests of share groups, through the interface of the shard.

mod groups;
mod records;
mod stage;
mod walk;
