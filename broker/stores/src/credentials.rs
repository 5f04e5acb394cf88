//! Static credentials, which follow their file.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_tier::{Outcome, Request};
use parking_lot::Mutex;

use crate::options::OpenError;
use crate::store::{RemoteStore, refused};

/// The most bytes that are read from the file.
const MAX_BYTES: u64 = 64 << 10;

/// A store, or the reason why there is none.
pub(crate) type OpenResult = Result<Arc<dyn RemoteStore>, OpenError>;

/// A store that is built again whenever the text of its credentials has changed.
struct ReloadingStore<F> {
    file: PathBuf,
    profile: Option<String>,
    build: F,
    current: Mutex<(String, Arc<dyn RemoteStore>)>,
}

/// Returns the store that `build` makes from the current text of `profile` in `file`.
pub(crate) fn following(
    file: &Path,
    profile: Option<String>,
    build: impl Fn(&str) -> OpenResult + Send + Sync + 'static,
) -> OpenResult {
    let text = read(file, profile.as_deref())?;
    let store = build(&text)?;
    Ok(Arc::new(ReloadingStore { file: file.to_owned(), profile, build, current: Mutex::new((text, store)) }))
}

impl<F: Fn(&str) -> OpenResult + Send + Sync> RemoteStore for ReloadingStore<F> {
    fn call(&self, request: &Request) -> Outcome {
        // Reading a small file costs little beside a request, and unlike its time it misses no change.
        let store = read(&self.file, self.profile.as_deref()).and_then(|text| {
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

fn read(path: &Path, profile: Option<&str>) -> Result<String, OpenError> {
    let text = File::open(path).and_then(|file| std::io::read_to_string(file.take(MAX_BYTES)));
    section(
        text.map_err(|error| OpenError::File { path: path.to_owned(), error })?.trim_start_matches('\u{feff}'),
        profile,
    )
}

/// The lines of `profile`: by default of the only one, or of `default`. A file without sections is one profile.
fn section(text: &str, profile: Option<&str>) -> Result<String, OpenError> {
    fn name_in(line: &str) -> Option<&str> {
        let name = line.trim().strip_prefix('[')?.split_once(']')?.0.trim();
        Some(name.strip_prefix("profile ").unwrap_or(name).trim())
    }
    let names: Vec<&str> = text.lines().filter_map(name_in).collect();
    let wanted = match (&names[..], profile) {
        ([], _) => return Ok(text.to_owned()),
        (_, Some(name)) | (&[name], None) => name,
        _ => "default",
    };
    if !names.contains(&wanted) {
        let text = format!("the file has no profile [{wanted}]; remote.credentials.profile chooses one");
        return Err(OpenError::Credentials(text));
    }
    let mut current = wanted;
    let own = text.lines().filter(|line| {
        current = name_in(line).unwrap_or(current);
        current == wanted
    });
    Ok(own.collect::<Vec<_>>().join("\n"))
}

/// The value of the line `name=value` in `text`. Other lines are ignored.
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
