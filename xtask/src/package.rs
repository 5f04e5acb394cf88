//! Builds the packages and their checksums: the binary with its symbols in a separate file, an archive of it, the
//! Debian package, the image and the chart.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;
use std::{fs, io};

use clap::{Args, ValueEnum};

use crate::programs::all_passed;
use crate::{cargo, script};

/// The target folder, relative to the project's folder.
pub(crate) const FOLDER: &str = "target/package";
const SUMS: &str = "SHA256SUMS";

/// A package.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// Only the binary, and its symbols.
    Binary,
    /// An archive of the binary.
    Archive,
    /// The Debian package; needs dpkg-dev.
    Deb,
    /// The image, as an OCI archive; needs buildah.
    Image,
    /// The Helm chart; needs helm.
    Chart,
}

/// The options of `package`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The packages to build; by default all.
    kinds: Vec<Kind>,
    /// Package this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The image's base, which must be a Debian [default: that of the Containerfile].
    #[arg(long, value_name = "IMAGE")]
    base: Option<OsString>,
}

/// Builds the selected packages, also after one has failed.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let kinds = if options.kinds.is_empty() { Kind::value_variants() } else { &options.kinds[..] };
    let earlier = files(&root.join(FOLDER)).map_err(|error| format!("cannot list {FOLDER}: {error}"))?;
    let needs_binary = kinds.iter().any(|kind| *kind != Kind::Chart);
    let binary = if needs_binary { program(root, options.binary.as_deref())? } else { PathBuf::new() };
    let (binary, folder, base) = (binary.as_os_str(), FOLDER.as_ref(), options.base.as_deref().unwrap_or_default());
    let build = |kind: &Kind| match kind {
        Kind::Binary => Ok(()),
        Kind::Archive => script::run(root, "packaging/archive.sh", &[binary, folder]),
        Kind::Deb => script::run(root, "packaging/debian/build.sh", &[binary, folder]),
        Kind::Image => script::run(root, "packaging/image/build.sh", &[binary, folder, base]),
        Kind::Chart => script::run(root, "packaging/helm/build.sh", &[folder]),
    };
    all_passed(kinds.iter().map(build))?;
    write_sums(&root.join(FOLDER), &earlier).map_err(|error| format!("cannot write {FOLDER}/{SUMS}: {error}"))
}

/// The names of files, each with the time of its last change.
type Files = BTreeSet<(OsString, SystemTime)>;

fn files(folder: &Path) -> io::Result<Files> {
    fs::create_dir_all(folder)?;
    let entries = fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()?;
    let files = entries.iter().filter(|entry| entry.path().is_file());
    files.map(|entry| Ok((entry.file_name(), entry.metadata()?.modified()?))).collect()
}

/// Writes the checksums of the new files in `folder`, as `sha256sum -c` reads them. The `earlier` ones may be from
/// another commit.
fn write_sums(folder: &Path, earlier: &Files) -> io::Result<()> {
    let names: Vec<_> = files(folder)?.difference(earlier).map(|(name, _)| name.clone()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let output = Command::new("sha256sum").current_dir(folder).arg("--").args(names).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    fs::write(folder.join(SUMS), output.stdout)
}

/// Returns the full path of `ready`. Without one, builds `millrace` and splits it into the program and
/// `millrace.debug`. Backtraces, debuggers and perf find the symbols if both files are in the same folder.
pub(crate) fn program(root: &Path, ready: Option<&Path>) -> Result<PathBuf, String> {
    if let Some(ready) = ready {
        return ready.canonicalize().map_err(|error| format!("{}: {error}", ready.display()));
    }
    // The profile strips the binary, but objcopy needs the symbols.
    let build = ["build", "--profile", "dist", "--locked", "-p", "millrace-broker", "--bin", "millrace"];
    cargo::run(root, &build, &[("CARGO_PROFILE_DIST_STRIP", "none"), ("CARGO_TARGET_DIR", "target")])?;
    let folder = root.join(FOLDER);
    fs::create_dir_all(&folder).map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
    let built = root.join("target/dist/millrace");
    let built = built.to_str().ok_or("the project's path is not UTF-8")?;
    objcopy(&folder, &["--only-keep-debug", "--compress-debug-sections=zlib", built, "millrace.debug"])?;
    objcopy(&folder, &["--strip-all", "--add-gnu-debuglink=millrace.debug", built, "millrace"])?;
    for file in ["millrace", "millrace.debug"] {
        let path = folder.join(file);
        let size = path.metadata().map_err(|error| format!("{}: {error}", path.display()))?.len();
        println!("{FOLDER}/{file}: {:.1} MB", size as f64 / 1e6);
    }
    Ok(folder.join("millrace"))
}

fn objcopy(folder: &Path, arguments: &[&str]) -> Result<(), String> {
    let status = Command::new("objcopy").current_dir(folder).args(arguments).status();
    let status = status.map_err(|error| format!("cannot start objcopy (part of binutils): {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("`objcopy {}` failed", arguments.join(" "))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: &str = env!("CARGO_PKG_VERSION");

    #[test]
    fn the_checksums_leave_out_the_files_of_an_earlier_build() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        for name in ["stale", "rebuilt", SUMS] {
            fs::File::create(folder.join(name)).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
        let earlier = files(folder).unwrap();
        ["rebuilt", "new"].into_iter().for_each(|name| fs::write(folder.join(name), name).unwrap());
        write_sums(folder, &earlier).unwrap();
        let sums = fs::read_to_string(folder.join(SUMS)).unwrap();
        assert_eq!(sums.lines().map(|line| &line[66..]).collect::<Vec<_>>(), ["new", "rebuilt"]);
    }

    #[test]
    fn the_chart_and_the_change_log_have_the_version_of_the_crates() {
        let read = |path: &str| fs::read_to_string(crate::root().join(path)).unwrap();
        let chart = read("packaging/helm/millrace/Chart.yaml");
        assert!(chart.contains(&format!("\nversion: {VERSION}\nappVersion: {VERSION}\n")), "{chart}");
        let log = read("CHANGELOG.md");
        assert_eq!(log.lines().filter_map(|line| line.strip_prefix("## ")).nth(1), Some(VERSION));
    }
}
