//! Tests of share groups, through the interface of the shard.

mod calls;
mod carried;
mod groups;
mod imports;
mod leaders;
mod leases;
mod queue_walk;
mod queues;
mod records;
mod restores;
mod stage;
mod suspects;
mod waiting;
mod walk;
mod workers;
