//! Records over HTTP: produce, search, tail and timeline, and the keys and locks of a key-value store.
//!
//! Each sends Kafka requests to the leaders in its user's name, so ACLs and quotas apply as for any client. No
//! state outlives a request: a cursor holds the position, and any broker accepts it.

mod conditional;
mod documents;
pub mod form;
pub mod kv;
pub mod proxy;
mod publish;
mod reading;
mod search;
mod tail;
mod timeline;
mod topic;
mod writing;

pub use conditional::unknown;
pub use publish::{NewRecords, Produced, publish};
pub use reading::jobs::JobRecord;
pub use reading::jobs::job_records;
pub use search::{SearchResult, search};
pub use tail::{Subscriber, Subscription};
pub use timeline::{Timeline, timeline};
