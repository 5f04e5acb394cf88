//! The frame around manifests, pages and footers: a magic number, a version, the fields, and a checksum.

use bytes::{BufMut, Bytes};
use millrace_protocol::crc32c;
use millrace_types::field::{FieldError, Format, Reader, Writer};
use thiserror::Error;

const VERSION: u16 = 1;

/// Why bytes from the store are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum FormatError {
    /// The bytes have changed.
    #[error("its checksum does not match")]
    Checksum,
    /// A later release has written the bytes.
    #[error("it has format version {0}, but this release reads version {VERSION}")]
    Version(u16),
    /// The checksum matches, but the fields make no sense.
    #[error("its fields are malformed")]
    Malformed,
}

impl From<FieldError> for FormatError {
    fn from(_: FieldError) -> Self {
        Self::Malformed
    }
}

/// The format of the fields.
pub(crate) struct Stored;

impl Format for Stored {
    type Out = Vec<u8>;
}

pub(crate) fn seal(magic: &[u8; 4], fields: impl FnOnce(&mut Writer<'_, Stored>)) -> Bytes {
    let mut out = magic.to_vec();
    fields(Writer::<Stored>(&mut out).put(&VERSION));
    out.put_u32(crc32c(&out));
    out.into()
}

/// Returns the fields of a frame.
pub(crate) fn open<'a>(magic: &[u8; 4], bytes: &'a [u8]) -> Result<Reader<'a, Stored>, FormatError> {
    let intact = bytes.split_last_chunk().filter(|(body, checksum)| crc32c(body) == u32::from_be_bytes(**checksum));
    let body = intact.ok_or(FormatError::Checksum)?.0.strip_prefix(magic).ok_or(FormatError::Malformed)?;
    let mut fields = Reader::new(body);
    match fields.get("version")? {
        VERSION => Ok(fields),
        version => Err(FormatError::Version(version)),
    }
}
