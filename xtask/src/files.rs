//! Reads and extends files that may not exist yet.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::Path;

/// Returns the text of a file, which is empty if the file is missing.
pub(crate) fn read(file: &Path) -> Result<String, String> {
    match fs::read(file) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(format!("cannot read {}: {error}", file.display())),
    }
}

/// Appends `text` with one write. A line end comes first, to end a torn line.
pub(crate) fn append(file: &Path, text: &str) -> Result<(), String> {
    let write = || {
        file.parent().map(fs::create_dir_all).transpose()?;
        OpenOptions::new().create(true).append(true).open(file)?.write_all(format!("\n{text}").as_bytes())
    };
    write().map_err(|error| format!("cannot write {}: {error}", file.display()))
}
