//! The clients of the runs with compaction, transactions and KIP-848 groups.

mod copier;
mod pair;
mod reader;
mod session;
mod writer;

pub use copier::Copier;
pub use reader::Reader;
pub use writer::Writer;
