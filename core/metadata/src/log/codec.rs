//! Encodes and decodes messages, as `docs/metadata_protocol.md` describes them.

use millrace_types::field::{FieldError, Format, Reader, Writer};
use millrace_types::{fields, kinds, layout};
use serde::de::DeserializeOwned;

use crate::ballot::Ballot;
use crate::chain::ChainHash;
use crate::command::Command;
use crate::identity::Proposer;
use crate::outcome::CommandResult;
use crate::security::SecurityCommand;

use super::message::{Message, Standing};

/// The largest message, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 1024 * 1024;

/// The maximum size in bytes of an entry proposed to other brokers. It leaves room for the other fields of a message.
pub(super) const MAX_VALUE_BYTES: usize = MAX_MESSAGE_BYTES - 4096;

/// The maximum size of forwarded commands in bytes. It is well below the message limit, because their results can be
/// larger and must also fit into one message.
const MAX_FORWARD_BYTES: usize = 256 * 1024;

const LAYOUT: u8 = 1;

/// Why bytes cannot be decoded as a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The message is longer than [`MAX_MESSAGE_BYTES`].
    #[error("the message has {0} bytes, more than the limit")]
    TooLong(usize),
    /// The layout version is not known to this release.
    #[error("the message has the unknown layout {0}")]
    Layout(u8),
    /// The kind is not known to this release, or the fields are malformed.
    #[error(transparent)]
    Field(#[from] FieldError),
}

/// Whether commands and their results are small enough to be forwarded. One short filter of ACLs can have a result of
/// megabytes, so such a command is never forwarded.
pub(super) fn forward_fits(commands: &[Command]) -> bool {
    let has_filters = |command: &Command| matches!(command, Command::Security(SecurityCommand::DeleteAcls(_)));
    !commands.iter().any(has_filters)
        && serde_json::to_vec(commands).is_ok_and(|bytes| bytes.len() <= MAX_FORWARD_BYTES)
}

impl Message {
    /// Encodes the message. Equal messages have equal bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![LAYOUT];
        Writer::<LogFormat>(&mut bytes).put(self);
        bytes
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// When the bytes are not exactly one message of a known layout and kind.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > MAX_MESSAGE_BYTES {
            return Err(DecodeError::TooLong(bytes.len()));
        }
        let mut from = Reader::<LogFormat>::new(bytes);
        let message = match from.get("the layout")? {
            LAYOUT => from.get("the message")?,
            layout => return Err(DecodeError::Layout(layout)),
        };
        from.finish()?;
        Ok(message)
    }
}

struct LogFormat;

impl Format for LogFormat {
    type Out = Vec<u8>;
}

kinds!(LogFormat, Message {
    1 => Prepare { slot, ballot },
    2 => Promise { slot, ballot, accepted },
    3 => Nack { slot, ballot, promised },
    4 => Accept { slot, ballot, value },
    5 => Accepted { slot, ballot },
    6 => Chosen { first, hash, values },
    7 => Behind { slot, applied },
    8 => NotAcceptor { slot },
    9 => Status { applied, hash },
    10 => Query { id, slot },
    11 => Head { id, applied, undecided },
    12 => Fetch { after, snapshot },
    13 => Snapshot { epoch, total, offset, bytes },
    14 => Forward { id, slot, number, commands },
    15 => Forwarded { id, outcome },
    // No single changed bit turns an earlier kind into one of these.
    48 => Survey { id, applied, hash },
    49 => Surveyed { id, standing },
});
fields!(LogFormat, Standing { applied, hash, topics, accepted, is_split, has_majority, has_same_history });
fields!(LogFormat, Ballot { n, by }, Proposer { broker, directory, incarnation });
layout!(LogFormat, ChainHash, |hash, out| out.put(hash.as_bytes()), |from, name| from.get(name).map(Self::from_bytes));
layout!(LogFormat, Vec<Command>, |commands, out| put_json(commands, out), |from, name| get_json(from, name));
layout!(LogFormat, Vec<CommandResult>, |results, out| put_json(results, out), |from, name| get_json(from, name));

fn put_json(value: &impl serde::Serialize, out: &mut Writer<'_, LogFormat>) {
    // Encoding cannot fail: every map in these types has text as its keys.
    out.bytes(&serde_json::to_vec(value).unwrap_or_default());
}

fn get_json<T: DeserializeOwned>(from: &mut Reader<'_, LogFormat>, name: &'static str) -> Result<T, FieldError> {
    serde_json::from_slice(from.bytes(name)?).map_err(|_| FieldError::Invalid(name))
}

#[cfg(test)]
mod tests;
