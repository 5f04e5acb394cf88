//! The TLS record layer of a client connection after its handshake. It does no I/O.
//!
//! rustls does the handshake and derives all keys. Its own record layer allocates a buffer for each record, and copies
//! each byte twice in each direction. That costs nearly as much as AES-GCM itself (security S21). This one decrypts
//! without a copy and encrypts with one.
//!
//! The record layer decrypts in place, up to 256 KiB for each read. It copies responses once, into one buffer for each
//! thread, since ring encrypts only in place. Each write to the socket encrypts up to 64 to 256 KiB, depending on how
//! much the kernel took last time. Smaller writes cost more for each byte. Larger ones make the connection's turn long,
//! which delays the other connections of its thread. It reacts to these events:
//!
//! - A key has encrypted 256 GiB with AES-GCM: TLS 1.3 sends a KeyUpdate, and TLS 1.2 closes.
//! - KeyUpdate from the client: the broker switches to the client's next key, and sends a KeyUpdate of its own if
//!   requested.
//! - More than 32 records without data: a fatal alert, unless the client has sent 1 KiB of data for each further one.
//! - A corrupt, oversized or malformed record: a fatal alert; earlier requests are still handled.
//! - A renegotiation: no_renegotiation, and close_notify.
//! - close_notify: the end of the requests.
//! - A fatal alert: a line in the log; no further byte is sent.

mod cipher;

use std::collections::VecDeque;
use std::fmt;

use bytes::{Buf, Bytes};
use rustls::kernel::KernelConnection;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::{AlertDescription, ProtocolVersion};
use thiserror::Error;

use cipher::Cipher;

/// The length of a record's header: type, version and length.
pub(crate) const HEADER_LEN: usize = 5;

/// The most bytes of clear text in a record.
pub(crate) const MAX_CONTENT: usize = 1 << 14;

/// The most bytes of a record on the wire.
pub(crate) const MAX_RECORD: usize = HEADER_LEN + MAX_CONTENT + 256;

pub(crate) const ALERT: u8 = 21;
pub(crate) const HANDSHAKE: u8 = 22;
const APPLICATION_DATA: u8 = 23;

/// The levels of an alert.
const WARNING: u8 = 1;
pub(crate) const FATAL: u8 = 2;

/// The type of the handshake message with which a client of TLS 1.2 starts a renegotiation.
const CLIENT_HELLO: u8 = 1;

/// The start of the message KeyUpdate. One more byte follows, which is 1 if the receiver must update its key too.
const KEY_UPDATE: [u8; 4] = [24, 0, 0, 1];

/// The bytes of data that a client must send for each record without data, such as a key update. Otherwise it could
/// make its arbiter derive a key for every 27 bytes.
const CONTROL_COST: usize = 1_024;

/// The initial and the highest value of [`Records::credit`].
const MAX_CREDIT: usize = 32 * CONTROL_COST;

/// The reason why a TLS connection cannot continue.
#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordError {
    #[error("a TLS record cannot be decrypted")]
    Corrupt,
    #[error("a TLS record is too large")]
    TooLarge,
    #[error("an unexpected TLS message")]
    Unexpected,
    #[error("a TLS message has the wrong length")]
    Malformed,
    #[error("a TLS message has an invalid value")]
    Illegal,
    #[error("the client asks for a TLS renegotiation")]
    Renegotiation,
    #[error("too many TLS records without data")]
    Wasteful,
    #[error("the key has encrypted as much as is safe, and TLS 1.2 cannot renew it")]
    Exhausted,
    #[error("the TLS keys cannot be derived")]
    Keys,
}

impl RecordError {
    /// Returns the alert for this error (RFC 8446 section 6.2, RFC 5246 section 7.2.2).
    const fn alert(self) -> AlertDescription {
        match self {
            Self::Corrupt => AlertDescription::BadRecordMac,
            Self::TooLarge => AlertDescription::RecordOverflow,
            Self::Unexpected | Self::Wasteful => AlertDescription::UnexpectedMessage,
            Self::Malformed => AlertDescription::DecodeError,
            Self::Illegal => AlertDescription::IllegalParameter,
            Self::Renegotiation => AlertDescription::NoRenegotiation,
            Self::Exhausted | Self::Keys => AlertDescription::InternalError,
        }
    }
}

/// The reason why no further record is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadEnd {
    /// The client has sent close_notify.
    Closed,
    /// The client has sent a fatal alert. No byte may be sent after it.
    Aborted(AlertDescription),
    Failed(RecordError),
}

/// The keys and the state of both directions of a TLS connection.
pub(crate) struct Records {
    /// Derives the next key of either direction in TLS 1.3.
    schedule: KernelConnection<ServerConnectionData>,
    incoming: Cipher,
    outgoing: Cipher,
    /// The received part of a KeyUpdate that spans several records.
    message: Vec<u8>,
    /// Whether the client has asked for a key update. One update answers any number of such requests.
    owes_update: bool,
    /// Grows with each byte of data, and shrinks by [`CONTROL_COST`] with each record without data.
    credit: usize,
    end: Option<ReadEnd>,
}

impl fmt::Debug for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Records").field("end", &self.end).finish_non_exhaustive()
    }
}

/// Returns the length of the record at the start of `bytes`, with its header. Returns `None` until the header is there.
pub(crate) fn record_length(bytes: &[u8]) -> Option<usize> {
    let [.., high, low] = *bytes.first_chunk::<HEADER_LEN>()?;
    Some(HEADER_LEN + usize::from(u16::from_be_bytes([high, low])))
}

impl Records {
    /// Takes over a connection whose handshake is complete, and which has processed no record after it.
    pub(crate) fn new(connection: UnbufferedServerConnection) -> Result<Self, RecordError> {
        let (secrets, schedule) = connection.dangerous_into_kernel_connection().map_err(|_| RecordError::Keys)?;
        let is_13 = schedule.protocol_version() == ProtocolVersion::TLSv1_3;
        let incoming = Cipher::new(secrets.rx, is_13)?;
        let outgoing = Cipher::new(secrets.tx, is_13)?;
        let message = Vec::new();
        let credit = MAX_CREDIT;
        Ok(Self { schedule, incoming, outgoing, message, owes_update: false, credit, end: None })
    }

    /// Returns the reason why nothing more can be read. The data of the records before that point is valid.
    pub(crate) const fn end(&self) -> Option<ReadEnd> {
        self.end
    }

    /// Decrypts the complete records in `buffer`, and leaves their data at its front. Returns the length of that data
    /// and the length of those records.
    pub(crate) fn open(&mut self, buffer: &mut [u8]) -> (usize, usize) {
        let mut plain = 0;
        let mut consumed = 0;
        while let Some(length) = record_length(&buffer[consumed..]).filter(|_| self.end.is_none()) {
            let opened = match buffer.get_mut(plain..consumed + length) {
                _ if length > MAX_RECORD => Err(RecordError::TooLarge),
                Some(part) => self.open_one(part, consumed - plain),
                None => break,
            };
            match opened {
                Ok(data) => {
                    plain += data;
                    consumed += length;
                }
                Err(error) => self.end = Some(ReadEnd::Failed(error)),
            }
        }
        (plain, consumed)
    }

    /// Decrypts the record at `start` to the front of `buffer`. Returns the length of its data.
    fn open_one(&mut self, buffer: &mut [u8], start: usize) -> Result<usize, RecordError> {
        let (kind, length) = self.incoming.open(buffer, start)?;
        match kind {
            HANDSHAKE if self.incoming.is_13() && length > 0 => self.key_update(&buffer[..length])?,
            HANDSHAKE if buffer[..length].starts_with(&[CLIENT_HELLO]) => return Err(RecordError::Renegotiation),
            _ if !self.message.is_empty() => return Err(RecordError::Unexpected),
            APPLICATION_DATA if length > 0 => {
                self.credit = MAX_CREDIT.min(self.credit + length);
                return Ok(length);
            }
            APPLICATION_DATA => {}
            ALERT if length > 0 => {
                self.end = self.alert(&buffer[..length])?;
                if self.end.is_some() {
                    return Ok(0);
                }
            }
            _ => return Err(RecordError::Unexpected),
        }
        self.credit = self.credit.checked_sub(CONTROL_COST).ok_or(RecordError::Wasteful)?;
        Ok(0)
    }

    /// Returns the end that an alert means, or `None` for a warning.
    fn alert(&self, content: &[u8]) -> Result<Option<ReadEnd>, RecordError> {
        let &[level, description] = content else { return Err(RecordError::Malformed) };
        // TLS 1.3 ignores the level: every alert but the two that announce a close is fatal.
        match (self.incoming.is_13(), level, AlertDescription::from(description)) {
            (true, _, AlertDescription::CloseNotify) | (false, WARNING, AlertDescription::CloseNotify) => {
                Ok(Some(ReadEnd::Closed))
            }
            (true, _, AlertDescription::UserCanceled) | (false, WARNING, _) => Ok(None),
            (true, _, alert) | (false, FATAL, alert) => Ok(Some(ReadEnd::Aborted(alert))),
            (false, ..) => Err(RecordError::Illegal),
        }
    }

    /// Handles a part of a handshake message. KeyUpdate is the only one that a client may send at this stage.
    fn key_update(&mut self, part: &[u8]) -> Result<(), RecordError> {
        self.message.extend_from_slice(part);
        match self.message.strip_prefix(&KEY_UPDATE) {
            None if KEY_UPDATE.starts_with(&self.message) => return Ok(()),
            Some([]) => return Ok(()),
            Some([is_request @ (0 | 1)]) => self.owes_update |= *is_request == 1,
            Some([_]) => return Err(RecordError::Illegal),
            None if self.message.starts_with(&KEY_UPDATE[..1]) => return Err(RecordError::Malformed),
            _ => return Err(RecordError::Unexpected),
        }
        self.message.clear();
        self.incoming = Cipher::new(self.schedule.update_rx_secret().map_err(|_| RecordError::Keys)?, true)?;
        Ok(())
    }

    /// Encrypts bytes from the front of `queue` into `out`, until the queue is empty or `out` has `enough` bytes.
    /// Returns the number of bytes that it took from the queue.
    ///
    /// # Errors
    /// The key may not be used any more. `out` must not be sent then.
    pub(crate) fn seal(
        &mut self,
        queue: &mut VecDeque<Bytes>,
        out: &mut Vec<u8>,
        enough: usize,
    ) -> Result<usize, RecordError> {
        let mut taken = 0;
        while let Some(first) = queue.front().filter(|_| out.len() < enough) {
            if first.is_empty() {
                queue.pop_front();
                continue;
            }
            if self.owes_update || self.outgoing.budget == 0 {
                self.renew_key(out)?;
            }
            // TLS 1.3 also encrypts a byte with the type. A partial block of AES after a full record costs extra calls.
            let most = MAX_CONTENT - usize::from(self.outgoing.is_13());
            self.outgoing.seal(APPLICATION_DATA, out, |out| taken += gather(queue, out, most))?;
        }
        Ok(taken)
    }

    /// Appends a KeyUpdate to `out`, and changes to the next key.
    fn renew_key(&mut self, out: &mut Vec<u8>) -> Result<(), RecordError> {
        if !self.outgoing.is_13() {
            return Err(RecordError::Exhausted);
        }
        self.outgoing.seal(HANDSHAKE, out, |out| out.extend(KEY_UPDATE.into_iter().chain([0])))?;
        self.outgoing = Cipher::new(self.schedule.update_tx_secret().map_err(|_| RecordError::Keys)?, true)?;
        self.owes_update = false;
        Ok(())
    }

    /// Returns the last bytes of the connection: close_notify, the alert that names the client's fault, or none after a
    /// fatal alert of the client.
    pub(crate) fn last_records(&mut self) -> Result<Vec<u8>, RecordError> {
        let close = (WARNING, AlertDescription::CloseNotify);
        let alerts = match self.end {
            None | Some(ReadEnd::Closed) => vec![close],
            Some(ReadEnd::Aborted(_)) => Vec::new(),
            // This alert is always a warning, so it does not close the connection by itself.
            Some(ReadEnd::Failed(error @ RecordError::Renegotiation)) => vec![(WARNING, error.alert()), close],
            Some(ReadEnd::Failed(error)) => vec![(FATAL, error.alert())],
        };
        let mut records = Vec::new();
        for (level, description) in alerts {
            self.outgoing.seal(ALERT, &mut records, |out| out.extend([level, description.into()]))?;
        }
        Ok(records)
    }
}

/// Moves up to `most` bytes from the front of `queue` to `out`, and returns their number.
fn gather(queue: &mut VecDeque<Bytes>, out: &mut Vec<u8>, most: usize) -> usize {
    let mut room = most;
    while let Some(first) = queue.front_mut().filter(|_| room > 0) {
        let count = first.len().min(room);
        out.extend_from_slice(&first[..count]);
        first.advance(count);
        room -= count;
        if first.is_empty() {
            queue.pop_front();
        }
    }
    most - room
}

#[cfg(test)]
mod tests;
