//! Builds the packages and their checksums: the binary with its symbols in a separate file, an archive of it, the
//! Debian package, the image, the chart, and the packages for tests in Python, Node.js, Java and Go.

use std::collections::BTreeSet;
use std::env::consts::ARCH;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;
use std::{fs, io};

use clap::{Args, ValueEnum};

use crate::programs::all_passed;
use crate::script;

/// The target folder, relative to the project's folder.
pub(crate) const FOLDER: &str = "target/package";
const PROFILE: &str = "dist";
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
    /// The image, as an archive for Docker and Podman; needs buildah.
    Image,
    /// The Helm chart; needs helm.
    Chart,
    /// The Python wheel, with the pytest fixture.
    Wheel,
    /// The npm package, and the optional one with its binary.
    Npm,
    /// The jar with the JUnit extension; needs JDK 17 and Maven.
    Jar,
    /// The Go module for tests.
    Go,
}

/// The packages that a machine can build for another architecture, because their scripts do not run the binary.
const CROSS_KINDS: &[Kind] = &[Kind::Binary, Kind::Archive, Kind::Wheel, Kind::Npm, Kind::Jar, Kind::Go];

/// The options of `package`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The packages to build; by default all.
    kinds: Vec<Kind>,
    /// Package this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The architecture. The files for another one than this machine's go into a subfolder of that name.
    #[arg(long, default_value = ARCH, value_parser = ["x86_64", "aarch64"])]
    arch: String,
    /// Cargo's profile for the binary.
    #[arg(long, default_value = PROFILE, value_parser = ["dist", "release", "quick", "dev"], conflicts_with = "binary")]
    profile: String,
    /// The image's base, which must be a Debian [default: that of the Containerfile].
    #[arg(long, value_name = "IMAGE")]
    base: Option<OsString>,
}

/// Returns the `named` packages, or else all that this machine can build for `arch`.
fn select<'a>(named: &'a [Kind], arch: &str) -> Result<&'a [Kind], String> {
    let possible = if arch == ARCH { Kind::value_variants() } else { CROSS_KINDS };
    if named.iter().any(|kind| !possible.contains(kind)) {
        return Err(format!("for {arch}, this machine builds only binary, archive, wheel, npm, jar and go"));
    }
    Ok(if named.is_empty() { possible } else { named })
}

/// Builds the selected packages, also after one has failed.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let kinds = select(&options.kinds, &options.arch)?;
    let output = if options.arch == ARCH { FOLDER.to_owned() } else { format!("{FOLDER}/{}", options.arch) };
    let earlier = files(&root.join(&output)).map_err(|error| format!("cannot list {output}: {error}"))?;
    let binary = match options.binary.as_deref() {
        _ if kinds.iter().all(|kind| *kind == Kind::Chart) => PathBuf::new(),
        Some(ready) => program(root, Some(ready))?,
        None => compile(root, &options.arch, &options.profile, &output)?,
    };
    let binary = binary.as_os_str();
    let folder = OsStr::new(&output);
    let base = options.base.as_deref().unwrap_or_default();
    let build = |kind: &Kind| match kind {
        Kind::Binary => Ok(()),
        Kind::Archive => script::run(root, "packaging/archive.sh", &[binary, folder]),
        Kind::Deb => script::run(root, "packaging/debian/build.sh", &[binary, folder]),
        Kind::Image => script::run(root, "packaging/image/build.sh", &[binary, folder, base]),
        Kind::Chart => script::run(root, "packaging/helm/build.sh", &[folder]),
        Kind::Wheel => script::run(root, "packaging/python/build.sh", &[binary, folder]),
        Kind::Npm => script::run(root, "packaging/npm/build.sh", &[binary, folder]),
        Kind::Jar => script::run(root, "packaging/java/build.sh", &[binary, folder]),
        Kind::Go => script::run(root, "packaging/go/build.sh", &[binary, folder]),
    };
    all_passed(kinds.iter().map(build))?;
    write_sums(&root.join(&output), &earlier).map_err(|error| format!("cannot write {output}/{SUMS}: {error}"))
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

/// Returns the full path of `ready`. Without one, builds the packages' binary for this machine.
pub(crate) fn program(root: &Path, ready: Option<&Path>) -> Result<PathBuf, String> {
    if let Some(ready) = ready {
        return ready.canonicalize().map_err(|error| format!("{}: {error}", ready.display()));
    }
    compile(root, ARCH, PROFILE, FOLDER)
}

/// Builds a portable binary into `folder`, and returns its full path.
fn compile(root: &Path, arch: &str, profile: &str, folder: &str) -> Result<PathBuf, String> {
    script::run(root, "packaging/binary.sh", &[OsStr::new(arch), OsStr::new(profile), OsStr::new(folder)])?;
    Ok(root.join(folder).join("millrace"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: &str = env!("CARGO_PKG_VERSION");

    #[test]
    fn another_architecture_gets_only_the_packages_that_do_not_run_the_binary() {
        assert_eq!(select(&[], ARCH).unwrap(), Kind::value_variants());
        assert_eq!(select(&[], "other").unwrap(), CROSS_KINDS);
        assert_eq!(select(&[Kind::Wheel], "other").unwrap(), [Kind::Wheel]);
        assert!(select(&[Kind::Wheel, Kind::Deb], "other").is_err());
    }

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
