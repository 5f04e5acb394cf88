//! Reads a configuration file as text, in the encodings of common editors and shells.

use std::fs::File;
use std::io::{Error, Read};
use std::path::Path;

pub(crate) use millrace_client::properties::decode;

/// The longest configuration file, in bytes.
const MAX_FILE: u64 = 1 << 20;

/// Reads a UTF-8 or UTF-16 file, without its byte order mark. Invalid UTF-8 is decoded as ISO-8859-1, and accepted if
/// `latin` returns true for the decoded text.
pub fn read(path: &Path, latin: impl Fn(&str) -> bool) -> Result<String, Error> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE {
        return Err(Error::other(format!("it has more than {MAX_FILE} bytes")));
    }
    decode(&bytes, latin)
}
