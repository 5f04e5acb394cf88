//! The forms that the HTTP interface and the command line share: a record as JSON, positions, and filters.

mod filter;
mod pointer;
mod read;
mod start;
mod write;

pub use filter::{FieldCondition, Filter, HeaderCondition, Substring};
pub use read::{Encoders, read};
pub use start::Start;
pub(super) use write::key_document;
pub use write::{document, put};
