//! Tests starts on a shared journal that is corrupt, or left over from other data.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::{Broker, command, program, until};

/// Leaves a killed broker in `directory` whose journal has three records or more. Returns the file with them.
fn crash_with_entries(directory: &Path) -> PathBuf {
    let broker = Broker::start(directory, &[]);
    let mut client = broker.connect();
    client.create_topic("t", 1, &[]);
    let has_entries = |file: &PathBuf| {
        let bytes = std::fs::read(file).unwrap_or_default();
        bytes.windows(9).filter(|window| window == b"journaled").count() >= 3
    };
    let file = until("entries in the journal", || {
        client.produce("t", 0, &["journaled"]).ok()?;
        let files = std::fs::read_dir(directory.join("journal")).ok()?;
        files.flatten().map(|file| file.path()).find(has_entries)
    });
    broker.kill();
    file
}

fn overwrite(file: &Path, position: u64) {
    std::fs::File::options().write(true).open(file).expect("opens").write_all_at(b"rot", position).expect("written");
}

/// Returns all output of a command that must fail.
fn failure(command: &mut Command) -> String {
    let output = command.output().expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(!output.status.success(), "{text}");
    text
}

#[test]
fn a_backup_that_is_copied_over_a_crashed_broker_is_refused() {
    let folder = tempfile::tempdir().expect("a directory");
    let directory = folder.path().join("data");
    let copy = |from, to| Command::new("cp").args(["-aT", from, to]).current_dir(&folder).status().expect("cp runs");
    assert!(Broker::start(&directory, &[]).stop().success());
    assert!(copy("data", "backup").success());
    crash_with_entries(&directory);
    assert!(copy("backup", "data").success());
    for text in [failure(program().arg("check").arg(&directory)), failure(&mut command(&directory, &[]))] {
        assert!(text.contains("restore it again into an empty directory"), "{text}");
    }
}

#[test]
fn a_corrupt_record_makes_the_directory_a_restored_one() {
    let directory = tempfile::tempdir().expect("a directory");
    overwrite(&crash_with_entries(directory.path()), 4_096 + 20);
    let broker = Broker::start(directory.path(), &["log.level=info"]);
    assert!(broker.logged("the data directory is restored").contains("its shared journal is corrupt"));
}

#[test]
fn the_advice_for_a_corrupt_header_works() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = crash_with_entries(directory.path());
    overwrite(&file, 20);
    let text = failure(&mut command(directory.path(), &[]));
    assert!(text.contains("run `millrace restore declare DIR` on the data directory, and remove the file"), "{text}");
    assert!(program().args(["restore", "declare"]).arg(directory.path()).output().expect("it runs").status.success());
    std::fs::remove_file(file).expect("removed");
    let broker = Broker::start(directory.path(), &[]);
    assert!(broker.connect().fetch_all("t", 0).len() >= 3);
}
