//! Reads files that may hold keys or passwords.

use std::io::Read;
use std::path::Path;

use millrace_types::Secret;

/// Returns the contents of a file, or `None` if it has more than `limit` bytes.
pub(crate) fn read_at_most(path: &Path, limit: u64) -> std::io::Result<Option<Secret<Vec<u8>>>> {
    let file = std::fs::File::open(path)?;
    // A buffer that grows would leave copies of a key in freed memory.
    let mut bytes = Vec::with_capacity(usize::try_from(file.metadata()?.len().min(limit) + 1).unwrap_or(0));
    let read = file.take(limit + 1).read_to_end(&mut bytes);
    let bytes = Secret::new(bytes);
    Ok((read? as u64 <= limit).then_some(bytes))
}
