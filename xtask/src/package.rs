//! Builds the binary for installation, with its symbols in a separate file to keep it small.

use std::path::Path;
use std::process::Command;

use crate::cargo;

/// The target folder, relative to the project's folder.
const FOLDER: &str = "target/package";

/// Builds `millrace` and splits it into the program and `millrace.debug`. Backtraces, debuggers and perf find the
/// symbols if both files are in the same folder.
pub(crate) fn run(root: &Path) -> Result<(), String> {
    // The release profile strips the binary, but objcopy needs the symbols.
    let build = ["build", "--release", "--locked", "-p", "millrace-broker", "--bin", "millrace"];
    cargo::run(root, &build, &[("CARGO_PROFILE_RELEASE_STRIP", "none"), ("CARGO_TARGET_DIR", "target")])?;
    let folder = root.join(FOLDER);
    std::fs::create_dir_all(&folder).map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
    let built = root.join("target/release/millrace");
    let built = built.to_str().ok_or("the project's path is not UTF-8")?;
    objcopy(&folder, &["--only-keep-debug", "--compress-debug-sections=zlib", built, "millrace.debug"])?;
    objcopy(&folder, &["--strip-all", "--add-gnu-debuglink=millrace.debug", built, "millrace"])?;
    for file in ["millrace", "millrace.debug"] {
        let path = folder.join(file);
        let size = path.metadata().map_err(|error| format!("{}: {error}", path.display()))?.len();
        println!("{FOLDER}/{file}: {:.1} MB", size as f64 / 1e6);
    }
    Ok(())
}

fn objcopy(folder: &Path, arguments: &[&str]) -> Result<(), String> {
    let status = Command::new("objcopy").current_dir(folder).args(arguments).status();
    let status = status.map_err(|error| format!("cannot start objcopy (part of binutils): {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("`objcopy {}` failed", arguments.join(" "))) }
}
