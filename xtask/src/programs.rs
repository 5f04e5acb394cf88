//! Finds the programs that `cargo test --workspace` builds, and runs them side by side.
//!
//! `cargo test -p CRATE` would select other features of the dependencies, and so compile them a second time.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use serde_json::Value;

use crate::cargo;
use crate::crates::Crate;

/// Packages that together select the same features as `--workspace`. Only the small last one has a library, so they
/// add almost nothing to a build with `--lib`.
const ALL_FEATURES: &[&str] = &["-p", "xtask", "-p", "millrace-bench", "-p", "millrace-mutation"];

/// The simulator's binary and its sweeps.
pub(crate) const SIMULATOR: &[&str] = &["-p", "millrace-sim", "--test", "seeds"];
/// The seeded clusters of the consensus and of the metadata log.
pub(crate) const CLUSTERS: &[&str] = &["-p", "millrace-raft", "-p", "millrace-metadata", "--test", "cluster"];
/// The unit tests among which a search runs thousands of seeds.
pub(crate) const SEEDED_UNITS: &[&str] = &["-p", "millrace-replica", "-p", "millrace-cluster", "--lib"];

/// A test program or a binary.
#[derive(Debug)]
pub(crate) struct Program {
    /// The folder of its crate.
    pub(crate) folder: PathBuf,
    /// The name of its cargo target.
    pub(crate) name: String,
    path: PathBuf,
    is_test: bool,
}

/// All programs of the workspace.
#[derive(Debug)]
pub(crate) struct Programs(Vec<Program>);

/// A command, and its name in the output.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) name: String,
    pub(crate) command: Command,
}

impl Programs {
    /// Builds the programs, unless they are up to date.
    pub(crate) fn build(root: &Path) -> Result<Self, String> {
        Self::built_by(root, &["test", "--workspace", "--no-run"], &[])
    }

    /// Like [`Self::build`], but each of `swept` replaces some programs by those of [`Self::optimized`].
    pub(crate) fn for_sweeps(root: &Path, swept: &[&[&str]]) -> Result<Self, String> {
        let mut all = Self::build(root)?.0;
        for selection in swept {
            let optimized = Self::optimized(root, selection)?.0;
            all.retain(|program| !optimized.iter().any(|other| other.is_same_target(program)));
            all.extend(optimized);
        }
        Ok(Self(all))
    }

    /// Builds the test programs that the arguments `selection` name, with the profile `sim`. In CI, its own profile
    /// is optimized enough.
    pub(crate) fn optimized(root: &Path, selection: &[&str]) -> Result<Self, String> {
        if cargo::SHARED_PROFILE.is_some() {
            return Self::build(root);
        }
        Self::built_by(root, &[&["test", "--no-run", "--profile", "sim"], selection].concat(), &[])
    }

    /// Builds the test programs of `crates`, and the `others` by their names.
    pub(crate) fn of(root: &Path, crates: &BTreeSet<&Crate>, others: &[(&Crate, &str)]) -> Result<Self, String> {
        let mut command = [&["test", "--no-run", "--lib"], ALL_FEATURES].concat();
        for one in crates {
            command.extend(["-p", &one.name]);
            for target in &one.targets {
                match target.kind.first().map(String::as_str) {
                    Some("test") => command.extend(["--test", &target.name]),
                    Some("bin") => command.extend(["--bin", &target.name]),
                    _ => {}
                }
            }
        }
        command.extend(others.iter().flat_map(|(one, name)| ["-p", &one.name, "--test", name]));
        Self::built_by(root, &command, &[])
    }

    /// Builds only the binary `millrace` and one test program, with the same features. Returns its path.
    pub(crate) fn broker(root: &Path) -> Result<PathBuf, String> {
        Self::built_by(root, &["test", "--workspace", "--no-run", "--test", "processes"], &[])?.binary("millrace")
    }

    /// Builds the simulator with the profile `sim`. Returns its path.
    pub(crate) fn simulator(root: &Path, environment: &[(&str, &str)]) -> Result<PathBuf, String> {
        let build = ["build", "--profile", "sim", "-p", "millrace-sim", "--features", "mutations"];
        Self::built_by(root, &build, environment)?.binary("millrace-sim")
    }

    fn built_by(root: &Path, command: &[&str], environment: &[(&str, &str)]) -> Result<Self, String> {
        let mut arguments = cargo::in_shared_profile(command);
        arguments.extend(["--locked", "--message-format", "json-render-diagnostics"]);
        let messages = cargo::output_in(root, &arguments, environment)?;
        let artifacts = serde_json::Deserializer::from_slice(&messages).into_iter::<Value>().flatten();
        let program = |artifact: Value| {
            Some(Program {
                folder: Path::new(artifact["manifest_path"].as_str()?).parent()?.to_owned(),
                name: artifact["target"]["name"].as_str()?.to_owned(),
                path: artifact["executable"].as_str()?.into(),
                // The unit tests of a macro need the compiler's libraries, so only cargo can start them.
                is_test: artifact["profile"]["test"] == true && artifact["target"]["kind"][0] != "proc-macro",
            })
        };
        Ok(Self(artifacts.filter_map(program).collect()))
    }

    /// The path of the binary `name`.
    pub(crate) fn binary(&self, name: &str) -> Result<PathBuf, String> {
        let found = self.0.iter().find(|program| !program.is_test && program.name == name);
        found.map(|program| program.path.clone()).ok_or_else(|| format!("cargo has not built the binary `{name}`"))
    }

    /// The test programs.
    pub(crate) fn tests(&self) -> impl Iterator<Item = &Program> {
        self.0.iter().filter(|program| program.is_test)
    }

    /// The test programs of `crates`.
    pub(crate) fn tests_of(&self, crates: &BTreeSet<&Crate>) -> impl Iterator<Item = &Program> {
        self.tests().filter(|program| crates.iter().any(|one| one.folder() == program.folder))
    }

    /// The test program `name` of the crate in `folder`.
    pub(crate) fn test(&self, folder: &str, name: &str) -> Result<&Program, String> {
        let found = self.tests().find(|program| program.folder.ends_with(folder) && program.name == name);
        found.ok_or_else(|| format!("{folder} has no test program `{name}`"))
    }
}

impl Program {
    fn is_same_target(&self, other: &Self) -> bool {
        self.folder == other.folder && self.name == other.name && self.is_test == other.is_test
    }

    /// Returns a job that runs the program as cargo would.
    pub(crate) fn job(&self, arguments: &[&str]) -> Job {
        let mut command = Command::new(&self.path);
        command.args(arguments).current_dir(&self.folder).env("CARGO_MANIFEST_DIR", &self.folder);
        let folder = self.folder.file_name().unwrap_or_default().display();
        Job { name: format!("{folder}: {} {}", self.name, arguments.join(" ")), command }
    }

    /// Like [`Program::job`], but fails if one of the `filters` selects no test, since such a run would pass.
    pub(crate) fn selected(&self, filters: &[&str]) -> Result<Job, String> {
        let names = self.list(&[])?;
        match filters.iter().find(|filter| !names.iter().any(|name| name.contains(**filter))) {
            Some(filter) => Err(format!("{} has no test with `{filter}` in its name", self.name)),
            None => Ok(self.job(filters)),
        }
    }

    /// The names of the tests that `arguments` select.
    pub(crate) fn list(&self, arguments: &[&str]) -> Result<Vec<String>, String> {
        let listed = self.job(&[arguments, &["--list"]].concat()).output()?;
        Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }
}

impl Job {
    /// Returns a job that runs `program` with the words of `line`.
    pub(crate) fn new(program: &Path, line: &str) -> Self {
        let mut command = Command::new(program);
        command.args(line.split_whitespace());
        Self { name: format!("{} {line}", program.file_name().unwrap_or_default().display()), command }
    }

    /// Runs the job, and returns its standard output. The error has all its output.
    fn output(&mut self) -> Result<String, String> {
        let output = self.command.output().map_err(|error| format!("cannot start it: {error}"))?;
        let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        err.lines().filter(|line| line.starts_with("skipped: ")).for_each(|line| println!("{line}"));
        if output.status.success() { Ok(out) } else { Err(format!("{out}{err}")) }
    }

    /// Like [`Job::output`], but prints a line with the result, and the output of a failure. The error is the name.
    pub(crate) fn run(self) -> Result<String, String> {
        let name = self.name.clone();
        self.run_for_output().map_err(|_| name)
    }

    /// Like [`Job::run`], but the error is the output.
    pub(crate) fn run_for_output(mut self) -> Result<String, String> {
        let start = Instant::now();
        let result = self.output();
        let (verdict, output) = result.as_ref().map_or_else(|output| ("FAILED", output.as_str()), |_| ("ok", ""));
        println!("{output}{:>5.0} s  {verdict:<6}  {}", start.elapsed().as_secs_f64(), self.name);
        result
    }
}

/// The number of processors.
pub(crate) fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Runs all jobs, one for each processor at a time, and returns their outputs in the same order.
pub(crate) fn run_all(jobs: Vec<Job>) -> Result<Vec<String>, String> {
    all_passed(side_by_side(processors(), jobs.into_iter(), Job::run).into_iter())
}

/// Does `work` for all `items` on several threads, and returns the results in the same order.
pub(crate) fn side_by_side<I: Send, T: Send>(
    threads: usize,
    items: impl Iterator<Item = I> + Send,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    let waiting = Mutex::new(items.enumerate());
    let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || std::iter::from_fn(next).map(|(at, item)| (at, work(item))).collect::<Vec<_>>();
    let mut results: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        let joined = threads.into_iter().map(|thread| thread.join());
        joined.flat_map(|results| results.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    });
    results.sort_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Consumes all `results`, and fails with the list of their errors.
pub(crate) fn all_passed<T>(results: impl Iterator<Item = Result<T, String>>) -> Result<Vec<T>, String> {
    let mut failed = Vec::new();
    let passed = results.filter_map(|result| result.map_err(|error| failed.push(error)).ok()).collect();
    if failed.is_empty() { Ok(passed) } else { Err(failed.join("; ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_of_some_crates_has_the_features_of_the_workspace() {
        let features = |packages: &[&str]| -> BTreeSet<String> {
            let tree = [&["tree", "--frozen", "--prefix", "none", "--format", "{p} {f}"], packages].concat();
            let tree = String::from_utf8(cargo::output(&crate::root(), &tree).unwrap()).unwrap();
            tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
        };
        let missing = &features(&["--workspace"]) - &features(ALL_FEATURES);
        assert!(missing.is_empty(), "add these to the dev-dependencies in xtask/Cargo.toml: {missing:#?}");
    }

    #[test]
    fn outputs_keep_their_order_and_every_failure_is_named() {
        let jobs = |lines: &[&str]| lines.iter().map(|line| Job::new(Path::new("expr"), line)).collect();
        assert_eq!(run_all(jobs(&["1", "2", "3"])), Ok(["1\n", "2\n", "3\n"].map(String::from).into()));
        assert_eq!(run_all(jobs(&["0", "1", "1 - 1"])), Err("expr 0; expr 1 - 1".to_owned()));
    }
}
