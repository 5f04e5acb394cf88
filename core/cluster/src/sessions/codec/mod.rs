//! The wire format of frames between brokers, as specified in `docs/peer_protocol.md`.
//!
//! Each length is checked against the remaining bytes before memory is allocated. Records are never copied: they are
//! slices of the received frame, or of the mapped segment.

mod batch;
mod fields;
mod frame;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod generate;
mod handover;
mod hello;
mod message;
#[cfg(test)]
mod tests;

pub(crate) use batch::Batch;
pub(crate) use fields::PeerFormat;
pub use frame::{
    LENGTH_LEN, MAX_FIRST_FRAME, MAX_FRAME, MAX_MESSAGES, OLDEST_PROTOCOL, PROTOCOL, PeerFrame, PeerWireError,
    Subsystem, SubsystemMessage, decode, frame_size, hello_frame, is_keepalive, keepalive_frame, refused_frame,
};
pub(crate) use frame::{discovery_body, discovery_frame, piece_frame, relay_body, relay_frame};
pub use handover::{IncomingFrame, OutgoingFrame};
pub use hello::{Hello, MAX_STARTS, Refusal, StartId};
pub use message::PeerMessage;
pub(crate) use message::{Encoded, encode_message};
#[cfg(test)]
pub(crate) use tests::sealed;
