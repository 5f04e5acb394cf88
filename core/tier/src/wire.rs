//! The frame around manifests, pages and footers: a magic number, a version, the fields, and a checksum.

use bytes::{Buf, BufMut, Bytes, TryGetError};
use millrace_protocol::crc32c;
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

impl From<TryGetError> for FormatError {
    fn from(_: TryGetError) -> Self {
        Self::Malformed
    }
}

pub(crate) fn seal(magic: &[u8; 4], fields: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut out = magic.to_vec();
    out.put_u16(VERSION);
    fields(&mut out);
    out.put_u32(crc32c(&out));
    out.into()
}

/// Returns the fields of a frame.
pub(crate) fn open<'a>(magic: &[u8; 4], bytes: &'a [u8]) -> Result<&'a [u8], FormatError> {
    let intact = bytes.split_last_chunk().filter(|(body, checksum)| crc32c(body) == u32::from_be_bytes(**checksum));
    let mut fields = intact.ok_or(FormatError::Checksum)?.0.strip_prefix(magic).ok_or(FormatError::Malformed)?;
    match fields.try_get_u16()? {
        VERSION => Ok(fields),
        version => Err(FormatError::Version(version)),
    }
}

pub(crate) fn put_list<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&T, &mut Vec<u8>)) {
    out.put_u32(u32::try_from(items.len()).unwrap_or(u32::MAX));
    items.iter().for_each(|item| put(item, out));
}

/// Reads a list. It grows item by item, so a wrong count allocates nothing.
pub(crate) fn take_list<T>(
    fields: &mut &[u8],
    take: impl Fn(&mut &[u8]) -> Result<T, FormatError>,
) -> Result<Vec<T>, FormatError> {
    (0..fields.try_get_u32()?).map(|_| take(fields)).collect()
}
