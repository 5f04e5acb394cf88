//! Job queues: share groups with dead letters, back-off, delays or order by key (`docs/guides/queues.md`).

pub(crate) mod bind;
mod describe;
mod letters;
mod redrive;
mod set_up;
mod stalls;
mod tend;
pub mod work;

pub(crate) use describe::notes_of_topic;
pub use describe::{Jobs, Queue, QueuePartition, describe_queue, list_queues};
pub use redrive::{Redrive, Redriven, redrive};
pub use set_up::{NewQueue, QueueDeletion, delete_queue, set_up};
pub use tend::{Purged, Retried, purge, retry};
