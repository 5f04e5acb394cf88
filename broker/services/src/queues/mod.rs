//! Job queues: share groups with dead letters, back-off, delays or order by key (`docs/operating/queues.md`).

mod describe;
mod redrive;
mod set_up;

pub(crate) use describe::notes_of_topic;
pub use describe::{Jobs, Queue, QueuePartition, describe_queue, list_queues};
pub use redrive::{Redrive, Redriven, redrive};
pub use set_up::{NewQueue, delete_queue, set_up};
