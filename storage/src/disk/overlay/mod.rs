//! A disk on top of another one: reads pass through, and changes stay in memory. It shows what a program would change
//! on the base disk, without changing it.
//!
//! Only the changed ranges of a file are in memory, and a range of zeros takes no space. A write of identical bytes
//! changes nothing. Nothing is durable here, so flushes do nothing.

mod content;
mod file;
mod tree;

pub use tree::OverlayDisk;
