//! Builds the packages: the binary with its symbols in a separate file, the Debian package, the image and the chart.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args, ValueEnum};

use crate::programs::all_passed;
use crate::{cargo, script};

/// The target folder, relative to the project's folder.
const FOLDER: &str = "target/package";

/// A package.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// Only the binary, and its symbols.
    Binary,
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
    let needs_binary = kinds.iter().any(|kind| *kind != Kind::Chart);
    let binary = if needs_binary { program(root, options.binary.as_deref())? } else { PathBuf::new() };
    let (binary, folder, base) = (binary.as_os_str(), FOLDER.as_ref(), options.base.as_deref().unwrap_or_default());
    let build = |kind: &Kind| match kind {
        Kind::Binary => Ok(()),
        Kind::Deb => script::run(root, "packaging/debian/build.sh", &[binary, folder]),
        Kind::Image => script::run(root, "packaging/image/build.sh", &[binary, folder, base]),
        Kind::Chart => script::run(root, "packaging/helm/build.sh", &[folder]),
    };
    all_passed(kinds.iter().map(build)).map(drop)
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
    std::fs::create_dir_all(&folder).map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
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
