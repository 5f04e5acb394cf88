//! The table of all kinds of files in a data directory (`docs/file_format.md`).

use std::path::{Path, PathBuf};

use millrace_protocol::crc32c;

use super::files::{File, Files};
use super::values::LARGE;

/// The state of the directory in which a kind of file is damaged.
#[derive(Clone, Copy)]
pub(super) enum State {
    Stopped,
    Killed,
    /// Stopped, with files that only a rare event leaves. The function gets the folder of the log of `orders`.
    Planted(fn(&mut Files, &Path)),
}

pub(super) struct Kind {
    pub(super) name: &'static str,
    /// The path, with `#` for numbers and ids.
    pub(super) shape: &'static str,
    /// The topic of a file in a log.
    pub(super) topic: &'static str,
    /// Whether the last of several such files is damaged, or else the first.
    pub(super) is_last: bool,
    pub(super) state: State,
}

const fn kind(name: &'static str, shape: &'static str, state: State) -> Kind {
    Kind { name, shape, topic: "orders", is_last: false, state }
}

const fn active(name: &'static str, topic: &'static str, state: State) -> Kind {
    Kind { topic, is_last: true, ..kind(name, "topics/#/#.log", state) }
}

const OTHER_ID: &str = r#""format_version": 1, "directory_id": "00000000-0000-0000-0000-000000000007""#;

pub(super) const KINDS: [Kind; 32] = [
    kind("metadata journal", "metadata/metadata-#.journal", State::Stopped),
    kind("write-ahead log", "qstate/qstate-#.journal", State::Stopped),
    kind("shared journal", "journal/#.journal", State::Killed),
    kind("sealed segment", "topics/#/#.log", State::Stopped),
    active("active segment", "orders", State::Stopped),
    active("active segment after a kill", "orders", State::Killed),
    active("committed offsets", "__consumer_offsets", State::Stopped),
    active("keys", "store", State::Stopped),
    kind("index file", "topics/#/#.index", State::Stopped),
    kind("producer snapshot", "topics/#/#.snapshot", State::Stopped),
    active("active segment with a recovery point", LARGE, State::Stopped),
    Kind { topic: LARGE, ..kind("index of a recovery point", "topics/#/#.index", State::Stopped) },
    Kind { topic: LARGE, ..kind("snapshot of a recovery point", "topics/#/#.snapshot", State::Stopped) },
    kind("start snapshot", "topics/#/start-snapshot", State::Planted(copy_snapshot)),
    kind("high watermark", "topics/#/committed", State::Stopped),
    kind("starts", "topics/#/starts", State::Planted(note_starts)),
    kind("swap note", "topics/#/exchange", State::Planted(begin_swap)),
    kind(
        "next segment",
        "topics/#/next.tmp",
        State::Planted(|files, log| files.add(log.join("next.tmp"), &[0; 8_192])),
    ),
    kind("identity", "directory.json", State::Stopped),
    kind("origin", "origin.json", State::Stopped),
    kind("clean", "clean", State::Stopped),
    kind("lock", "LOCK", State::Stopped),
    kind("history", "history", State::Planted(ensure_history)),
    kind("journal ends", "journal-ends", State::Stopped),
    kind("metadata spare", "metadata/metadata.spare", State::Stopped),
    kind("write-ahead spare", "qstate/qstate.spare", State::Stopped),
    kind("reserve", "reserve/#", State::Stopped),
    kind("joining", "joining.json", State::Planted(|files, _| add_json(files, "joining.json", r#""names": null"#))),
    kind("removed", "removed.json", State::Planted(|files, _| add_json(files, "removed.json", r#""more": 0"#))),
    kind(
        "restored",
        "restored.json",
        State::Planted(|files, _| add_json(files, "restored.json", r#""evidence": "copied""#)),
    ),
    kind("set-aside records", "set-aside/#.log", State::Planted(set_aside)),
    kind(
        "original",
        ORIGINAL,
        State::Planted(|files, _| files.add("set-aside/metadata/metadata-1.journal.1", b"bytes")),
    ),
];

/// The shape of the files that a repair or a returning broker has moved out of the way. No start reads them.
const ORIGINAL: &str = "original";

/// A broker that has run for less than ten seconds may have no sample to save.
fn ensure_history(files: &mut Files, _: &Path) {
    files.0.entry("history".into()).or_insert_with(|| File::new(b"MRHI\0\x01 and no frame"));
}

fn add_json(files: &mut Files, name: &str, field: &str) {
    files.add(name, format!("{{{OTHER_ID}, {field}}}").as_bytes());
}

/// Returns the first segment of `log`, and the offset at which it ends.
fn first_segment(files: &Files, log: &Path) -> (PathBuf, i64) {
    let mut segments = files.0.keys().filter(|path| path.starts_with(log) && shape(path) == "topics/#/#.log");
    let first = segments.next().expect("a segment");
    let second = segments.next().expect("two segments");
    (first.clone(), second.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).expect("an offset"))
}

/// Adds the files of a committed swap, which replaces the first segment by an equal one.
fn begin_swap(files: &mut Files, log: &Path) {
    let (segment, end) = first_segment(files, log);
    for kind in ["log", "index"] {
        let bytes = files.0[&segment.with_extension(kind)].bytes();
        files.add(segment.with_extension(format!("{kind}.1.tmp")), &bytes);
    }
    let note = [&b"MRX1"[..], &[1, 0, end, 0].map(i64::to_be_bytes).concat()].concat();
    files.add(log.join("exchange"), &[&note[..], &crc32c(&note).to_be_bytes()].concat());
}

fn note_starts(files: &mut Files, log: &Path) {
    let note = [&[0; 12][..], &crc32c(&[0; 12]).to_le_bytes()].concat();
    files.add(log.join("starts"), &note.repeat(2));
}

fn copy_snapshot(files: &mut Files, log: &Path) {
    let bytes = files.0[&log.join(format!("{:020}.snapshot", first_segment(files, log).1))].bytes();
    files.add(log.join("start-snapshot"), &bytes);
}

fn set_aside(files: &mut Files, log: &Path) {
    let (segment, end) = first_segment(files, log);
    let partition = log.file_name().expect("a name").display();
    let bytes = files.0[&segment].bytes();
    files.add(format!("set-aside/{partition}.0.{end}.1.log"), &bytes);
}

pub(super) fn shape(path: &Path) -> String {
    let path = path.to_str().expect("text");
    let is_records = path.ends_with(".log") && path.matches('/').count() == 1;
    if path.starts_with("removed-") || (path.starts_with("set-aside/") && !is_records) {
        return ORIGINAL.to_owned();
    }
    let mut shape = String::new();
    for part in path.split_inclusive(['/', '.', '-']) {
        let word = part.trim_end_matches(['/', '.', '-']);
        if word.is_empty() || !word.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            shape.push_str(part);
        } else {
            let front = shape.strip_suffix("#-").or_else(|| shape.strip_suffix("#.")).unwrap_or(&shape);
            shape = format!("{front}{}", part.replacen(word, "#", 1));
        }
    }
    shape
}

/// Fails if the table lacks the kind of one of `files`. A kill can leave unfinished files, which a start removes unread.
pub(super) fn assert_known(files: &Files) {
    for shape in files.0.keys().map(|path| shape(path)).filter(|shape| !shape.ends_with(".tmp")) {
        assert!(KINDS.iter().any(|kind| kind.shape == shape), "the table lacks the files {shape}");
    }
}
