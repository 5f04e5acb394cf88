//! Write buffers: a busy broker collects the small appends of a segment in memory, and writes them in large aligned
//! pieces (ADR 0130). The shared journal makes them durable meanwhile.

mod buffers;
mod file;

pub use buffers::BufferOptions;
pub(crate) use buffers::WriteBuffers;
pub(crate) use file::{Buffered, BufferedFile};
