//! Tests of share groups, through the interface of the shard.

mod calls;
mod groups;
mod imports;
mod leaders;
mod queues;
mod records;
mod restores;
mod stage;
mod suspects;
mod walk;
