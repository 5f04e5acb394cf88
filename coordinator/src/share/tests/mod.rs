//! Tests of share groups, through the interface of the shard.

mod calls;
mod groups;
mod leaders;
mod records;
mod stage;
mod suspects;
mod walk;
