//! The way back (rule E15).
//!
//! The metadata note each batch before it is sent, and the source takes a batch whole or not at all. So the source's end
//! tells a later run where to go on, whatever compaction or retention has done meanwhile. All runs write with one
//! producer id, and `sequence = source offset - cut`, so the source drops the late batch of a run that was killed.
//!
//! A returned topic needs a `recopy` before a second move. A failed `return` puts the ACLs of `--fence` back. If it is
//! cancelled, or the broker that runs it dies, the link puts them back after about 15 s.

mod carried;
mod check;
mod deliveries;
mod offsets;
mod run;
mod settings;
mod stream;

pub use self::run::give_back;
