//! The files of a data directory in memory, and the ways to damage one.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

const BLOCK: usize = 4_096;

/// A file, without the zeros at its end.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct File {
    used: Vec<u8>,
    len: usize,
}

impl File {
    pub(super) fn new(bytes: &[u8]) -> Self {
        let blocks =
            bytes.chunks(BLOCK).rposition(|block| *block != [0_u8; BLOCK][..block.len()]).map_or(0, |at| at + 1);
        let used = bytes[..bytes.len().min(blocks * BLOCK)].iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
        Self { used: bytes[..used].to_vec(), len: bytes.len() }
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.len];
        bytes[..self.used.len()].copy_from_slice(&self.used);
        bytes
    }

    pub(super) fn write(&self, path: &Path) {
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        std::fs::write(path, &self.used).expect("written");
        std::fs::File::options().write(true).open(path).and_then(|file| file.set_len(self.len as u64)).expect("grown");
    }
}

/// The files of a data directory by their paths in it.
#[derive(Debug, Clone, Default)]
pub(super) struct Files(pub(super) BTreeMap<PathBuf, File>);

impl Files {
    pub(super) fn read(root: &Path) -> Self {
        let read = |path: PathBuf| {
            let file = File::new(&std::fs::read(&path).expect("read"));
            (path.strip_prefix(root).expect("inside").to_owned(), file)
        };
        Self(crate::repair::files_below(root).into_iter().map(read).collect())
    }

    pub(super) fn add(&mut self, path: impl Into<PathBuf>, bytes: &[u8]) {
        self.0.insert(path.into(), File::new(bytes));
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    Bit,
    FirstBlock,
    MiddleBlock,
    LastBlock,
    Truncation,
    Removal,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["bit", "first block", "middle block", "last block", "truncation", "removal"][*self as usize])
    }
}

impl Damage {
    pub(super) const ALL: [Self; 6] =
        [Self::Bit, Self::FirstBlock, Self::MiddleBlock, Self::LastBlock, Self::Truncation, Self::Removal];

    /// Returns what is left of `file`. The places are those of its used part, unless it has only zeros.
    pub(super) fn apply(self, file: &File) -> Option<File> {
        let mut bytes = file.bytes();
        let used = if file.used.is_empty() { file.len } else { file.used.len() };
        let mut zero = |at: usize| bytes[at / BLOCK * BLOCK..file.len.min((at / BLOCK + 1) * BLOCK)].fill(0);
        match self {
            Self::FirstBlock => zero(0),
            Self::MiddleBlock => zero(used / 2),
            Self::LastBlock => zero(used.saturating_sub(1)),
            Self::Bit => {
                // Padding and unused space would hide the bit.
                let at = file.used.iter().skip(used / 2).position(|byte| *byte != 0).unwrap_or(0) + used / 2;
                bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= 1);
            }
            Self::Truncation => bytes.truncate(used / 2),
            Self::Removal => return None,
        }
        Some(File::new(&bytes))
    }

    /// Whether the result differs from `file`, and from those of the damages before this one.
    pub(super) fn is_new_for(self, file: &File) -> bool {
        let result = self.apply(file);
        result.as_ref() != Some(file) && Self::ALL[..self as usize].iter().all(|other| other.apply(file) != result)
    }
}
