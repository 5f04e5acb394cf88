//! Scenes of a data directory whose name needs quotes.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::Operator;
use crate::common::{Broker, command};
use crate::serve::refused;

const DATA: &str = "-it's $data";

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path())
}

/// Returns a stopped broker's directory with ten records, and their segment.
fn filled(me: &mut Operator) -> (PathBuf, PathBuf) {
    let broker = me.start(DATA, &[]);
    let root = me.site.path(DATA);
    crate::common::site::create(&broker, "-t", 1, &[]);
    (0..10).for_each(|offset| assert_eq!(broker.connect().produce("-t", 0, &[&"v".repeat(1_000)]), Ok(offset)));
    assert!(broker.stop().success());
    let mut files = entries(&root.join("topics")).flat_map(|folder| entries(&folder));
    let segment = files.find(|path| path.extension().is_some_and(|kind| kind == "log")).expect("a segment");
    (root, segment)
}

fn overwrite(path: &Path, position: u64, bytes: &[u8]) {
    let file = std::fs::File::options().write(true).open(path);
    file.and_then(|file| file.write_all_at(bytes, position)).expect("written");
}

/// Starts the broker, and lets it find the corrupt records.
fn with_corruption(me: &mut Operator, segment: &Path, position: u64) -> Broker {
    overwrite(segment, position, &[0; 100]);
    let broker = me.start(DATA, &[]);
    me.run("consume --exit-at-end --timeout 1 -- -t", 5);
    broker
}

pub(super) fn damaged_files(me: &mut Operator) {
    let (root, segment) = filled(me);
    for journal in entries(&root.join("metadata")) {
        overwrite(&journal, 4_096, &[0xff; 100]);
    }
    let preview = me.copy(&refused(command(&root, &[])), "repair").feed("", 5);
    me.follow(&preview, "repair");
    assert!(me.start(DATA, &[]).stop().success());

    // Opening a link to itself fails, also for root. No repair can read it, but the command names it.
    let link = segment.with_file_name("exchange");
    std::os::unix::fs::symlink("exchange", &link).expect("a link");
    let broker = me.start(DATA, &[]);
    let advice = me.cause("replica-reopening");
    assert!(broker.stop().success());
    let report = me.copy(&advice, "repair").with("DIR", &root.to_string_lossy()).succeeds();
    assert!(report.contains("exchange: open failed") && report.contains("cannot be read; copy"), "{report}");
    let broker = me.start(DATA, &[]);
    me.cause("replica-reopening");
    std::fs::remove_file(link).expect("removed");
    me.cured("replica-reopening");
    assert!(broker.stop().success());

    overwrite(&segment, 1_500, &[0; 100]);
    let (_, report) = me.shell(&format!("millrace check -- {}", millrace_types::shell::word(DATA)), "");
    me.follow(&me.copy(&report, "repair").feed("", 5), "repair");
    assert!(me.shell(&format!("millrace check -- {}", millrace_types::shell::word(DATA)), "").1.contains("clean"));
}

pub(super) fn corrupt_records(me: &mut Operator) {
    let (root, segment) = filled(me);
    let broker = with_corruption(me, &segment, 1_500);
    let advice = me.cause("corrupt-records");
    assert!(broker.stop().success());
    me.follow(&me.copy(&advice, "repair").with("DIR", &root.to_string_lossy()).feed("", 5), "repair");
    let broker = me.start(DATA, &[]);
    me.awaits_end("consume --exit-at-end -- -t", "millrace:");
    me.cured("corrupt-records");
    assert!(broker.stop().success());
    std::fs::remove_dir_all(root).expect("removed");

    let (_, segment) = filled(me);
    let _broker = with_corruption(me, &segment, 1_500);
    me.follow(&me.awaits("explain -- -t", "unclean.recovery.strategy"), "topic alter");
    me.cured("corrupt-records");
    me.awaits_end("consume --exit-at-end -- -t", "millrace:");
}

pub(super) fn stray_files(me: &mut Operator) {
    let (root, segment) = filled(me);
    let folder = segment.parent().and_then(Path::file_name).expect("a name").to_string_lossy();
    let unknown = root.join("topics/00000000-0000-0000-0000-000000000007-0/00000000000000000000.log");
    let set_aside = root.join(format!("set-aside/{folder}.0.10.1.log"));
    for copy in [&unknown, &set_aside] {
        std::fs::create_dir(copy.parent().expect("a folder")).expect("made");
        std::fs::copy(&segment, copy).expect("copied");
    }
    let broker = me.start(DATA, &[]);
    let records = me.copy(&me.cause("unknown-logs"), "restore print").with("FILE", &unknown.to_string_lossy());
    assert_eq!(records.succeeds().matches("\"offset\"").count(), 10);
    let outputs = [me.cause("records-set-aside"), me.awaits("explain -- -t", "aside"), broker.logged("are set aside")];
    for output in outputs {
        let listed = me.copy(&output, "restore list").with("DIR", &root.to_string_lossy()).succeeds();
        assert!(listed.contains(&*set_aside.to_string_lossy()), "{listed}");
    }
    std::fs::remove_file(set_aside).expect("removed");
    std::fs::remove_dir_all(unknown.parent().expect("a folder")).expect("removed");
    ["unknown-logs", "records-set-aside"].iter().for_each(|kind| me.cured(kind));
}
