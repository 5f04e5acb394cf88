//! Static credentials, which follow their file.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_tier::{Outcome, Request};
use parking_lot::Mutex;

use crate::options::OpenError;
use crate::store::{Store, refused};

/// The most bytes that are read from the file.
const MAX_BYTES: u64 = 64 << 10;

/// A store, or the reason why there is none.
pub(crate) type Opened = Result<Arc<dyn Store>, OpenError>;

/// A store that is built again whenever the text of its credentials has changed.
struct Following<F> {
    file: PathBuf,
    build: F,
    current: Mutex<(String, Arc<dyn Store>)>,
}

/// Returns the store that `build` makes from the current text of `file`.
pub(crate) fn following(file: &Path, build: impl Fn(&str) -> Opened + Send + Sync + 'static) -> Opened {
    let text = read(file)?;
    let store = build(&text)?;
    Ok(Arc::new(Following { file: file.to_owned(), build, current: Mutex::new((text, store)) }))
}

impl<F: Fn(&str) -> Opened + Send + Sync> Store for Following<F> {
    fn call(&self, request: &Request) -> Outcome {
        // Reading a small file costs little beside a request, and unlike its time it misses no change.
        let store = read(&self.file).and_then(|text| {
            let mut current = self.current.lock();
            if current.0 != text {
                current.1 = (self.build)(&text)?;
                current.0 = text;
            }
            Ok(Arc::clone(&current.1))
        });
        store.map_err(|error| refused(error.to_string()))?.call(request)
    }
}

fn read(path: &Path) -> Result<String, OpenError> {
    let text = File::open(path).and_then(|file| std::io::read_to_string(file.take(MAX_BYTES)));
    text.map_err(|error| OpenError::File { path: path.to_owned(), error })
}

/// The value of the line `name=value` in `text`. Other lines are ignored, so an AWS file with one profile works.
pub(crate) fn optional<'a>(text: &'a str, name: &str) -> Result<Option<&'a str>, OpenError> {
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let mut values = pairs.filter(|(key, _)| key.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim());
    match (values.next(), values.next()) {
        (_, Some(_)) => Err(OpenError::Credentials(format!("the file sets {name} twice"))),
        (Some(value), _) if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) => {
            Err(OpenError::Credentials(format!("{name} must be one word of ASCII")))
        }
        (value, _) => Ok(value),
    }
}

/// Like [`optional`], for a line that must exist.
pub(crate) fn required<'a>(text: &'a str, name: &str) -> Result<&'a str, OpenError> {
    optional(text, name)?.ok_or_else(|| OpenError::Credentials(format!("the file has no line {name}=...")))
}
