//! A mapped page that cannot be read ends the process with a message that names the file.
//!
//! A load from memory returns no error. Without the signal handler the operator would see only "Bus error".

use std::path::Path;
use std::process::Command;

use millrace_storage::{Disk, RealDisk, mapped_count};
use millrace_support::{in_own_process, skip};

const ROOT: &str = "MILLRACE_READ_FAULT_ROOT";
const NAME: &str = "00000000000000000042.log";

/// Runs in its own process, started by the test below: reads a page after its file was truncated.
#[test]
#[ignore = "ends its process; started by the test that expects it to"]
fn child_reads_a_page_of_a_truncated_file() {
    let Some(root) = std::env::var_os(ROOT) else { return skip("only another test starts it") };
    let disk = RealDisk::open(Path::new(&root)).unwrap();
    let other = disk.create(Path::new("other"), 8192, 8192).unwrap();
    let file = disk.create(Path::new(NAME), 8192, 8192).unwrap();
    let _other = other.read(0, 8192).unwrap();
    let bytes = file.read(0, 8192).unwrap();
    std::fs::File::options().write(true).open(Path::new(&root).join(NAME)).unwrap().set_len(0).unwrap();
    println!("{}", bytes[5000]);
}

#[test]
fn a_read_fault_names_the_file_and_ends_the_process() {
    let root = tempfile::tempdir().unwrap();
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "read_fault::child_reads_a_page_of_a_truncated_file", "--ignored", "--nocapture"])
        .env(ROOT, root.path())
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(135), "128 + SIGBUS; stderr: {stderr}");
    assert!(stderr.contains("read fault (SIGBUS)") && stderr.contains(NAME), "stderr: {stderr}");
}

#[test]
fn mappings_are_counted_and_released() {
    // The count covers the whole process.
    in_own_process("", count_mappings);
}

fn count_mappings() {
    let root = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(root.path()).unwrap();
    let before = mapped_count();
    let files: Vec<_> =
        (0..100).map(|number| disk.create(Path::new(&number.to_string()), 4096, 4096).unwrap()).collect();
    assert_eq!(mapped_count(), before, "a file is mapped at its first read");
    let slices: Vec<_> = files.iter().map(|file| file.read(0, 1).unwrap()).collect();
    assert_eq!(mapped_count(), before + 100);
    drop(files);
    assert_eq!(mapped_count(), before + 100, "a slice keeps its mapping");
    drop(slices);
    assert_eq!(mapped_count(), before);
}
