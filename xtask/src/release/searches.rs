//! Lists the searches, and says how much of each a release needs.
//!
//! A release needs these runs of each search, first in all, and then since the last change:
//!
//! - `seeds`: 2,000 seeds of each kind; 200 since the simulated code last changed.
//! - `fuzz`: 60 seconds of each target; 10 seconds since the target's crate last changed.
//! - `ignored`, with seeds: 2,000 or 10,000 seeds of each test; a tenth since the test's crate last changed.
//! - `ignored`, the others: one pass of each test; that pass, since the test's crate last changed.
//! - `mutations`: one pass in the crates, and one in each kind of simulation; those passes, since the lists of
//!   mutations, the simulator or the long tests of mutations last changed.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;

use crate::git;
use crate::results::{self, Outcome, Results};
use crate::seeds::{KINDS, Kind};
use crate::tree::Tree;

/// The seeds of each kind that a release needs since the last one, and those of them that it needs on its own code.
const SEEDS: Need = Need { total: 2_000, current: 200 };
/// The same for the seconds of each fuzz target.
const FUZZ_SECONDS: Need = Need { total: 60, current: 10 };
const ONCE: Need = Need { total: 1, current: 1 };

/// The folders that neither the simulator nor a fuzz target links.
const NOT_SIMULATED: &[&str] = &[
    ":!.ci",
    ":!apps/adoption/src",
    ":!apps/adoption/tests",
    ":!apps/backup/src",
    ":!apps/backup/tests",
    ":!apps/keys/src",
    ":!apps/keys/tests",
    ":!apps/queues/src/commands",
    ":!apps/queues/src/routes",
    ":!apps/queues/tests",
    ":!apps/registry/src/commands",
    ":!apps/registry/src/routes",
    ":!apps/registry/tests",
    ":!bench",
    ":!broker/build.rs",
    ":!broker/cli",
    ":!broker/http",
    ":!broker/server",
    ":!broker/src",
    ":!broker/stores",
    ":!broker/tests",
    ":!packaging",
    ":!testing/checks",
    ":!testing/driver",
    ":!testing/histories",
    ":!testing/kit",
    ":!testing/sim/seeds",
    ":!xtask",
];
/// The mutations, and the simulator that has to notice them.
const SIMULATED_MUTATIONS: &[&str] = &["*/src/mutation.rs", "testing/sim/src", "xtask/src/seeds.rs"];
/// The tests of mutations that the gate leaves out.
const MUTATION_TESTS: &[&str] =
    &["core/raft/tests", "core/metadata/tests", "testing/sim/tests", "xtask/src/mutations.rs"];

/// Parts of the names of ignored tests that are no searches: tools, programs that other tests start, and the tests
/// that `mutations` runs.
const NOT_RUN: &[&str] =
    &["print_trace", "child_", "a_thread_panics", "seeds_notice_their_mutations", "broken_rules_of_restores"];
/// The ignored tests that take their seeds from `MILLRACE_SEEDS`, and the number that a release needs.
const SEEDED: &[(&str, u64)] = &[
    ("many_peer_seeds", 10_000),
    ("many_seeds", 10_000),
    ("many_metadata_seeds", 2_000),
    ("many_faults", 2_000),
    ("much_corruption", 2_000),
];
/// The tests of this file need root, so the gate may have skipped them.
const FILESYSTEMS: &str = "storage/tests/storage/filesystems.rs";

/// The marks of a fuzz target and of an ignored test. They are split so that this file has none.
const TARGET: &str = concat!("bolero", "::check!");
const IGNORED: &str = concat!("#[", "ignore");

/// A group of searches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    /// Simulate new seeds of each kind.
    Seeds,
    /// Run each fuzz target.
    Fuzz,
    /// Break every rule, and check that the tests of the crates and the simulator notice.
    Mutations,
    /// Run the ignored tests: exhaustive ones, long ones with new seeds, and those that need root.
    Ignored,
}

/// A test, as its source names it.
#[derive(Debug, Clone)]
pub(super) struct Test {
    /// The folder of its crate.
    pub(super) folder: String,
    pub(super) file: String,
    pub(super) function: String,
}

#[derive(Debug)]
pub(super) enum Work {
    Seeds(&'static Kind),
    Fuzz(Test),
    SeededTest(Test),
    Test(Test),
    SimulatedMutations(&'static Kind),
    Mutations,
}

/// The amount that must pass since the last release, and the part of it that must pass on the present subject.
#[derive(Debug, Clone, Copy)]
struct Need {
    total: u64,
    current: u64,
}

#[derive(Debug)]
pub(super) struct Search {
    pub(super) name: String,
    pub(super) work: Work,
    /// The fingerprint of the files whose change voids `need.current`.
    pub(super) subject: Option<String>,
    need: Need,
}

/// Returns all searches. The tests are found in the sources, so that the verdict needs no build.
pub(super) fn all(root: &Path) -> Result<Vec<Search>, String> {
    let mut all = Vec::new();
    let mut fingerprints = BTreeMap::new();
    let mut add = |name: String, work, need, paths: &[&str]| {
        let subject = fingerprints.entry(paths.join(" ")).or_insert_with(|| git::fingerprint(root, paths)).clone()?;
        all.push(Search { name, work, subject, need });
        Ok::<_, String>(())
    };
    let simulated = [git::CODE, NOT_SIMULATED].concat();
    for kind in KINDS {
        add(format!("seeds {}", kind.name()), Work::Seeds(kind), SEEDS, &simulated)?;
    }
    let tree = Tree::read(root).map_err(|error| format!("cannot list the files: {error}"))?;
    for file in tree.with_extension("rs") {
        let source = results::read(&root.join(file))?;
        let mut folders = file.rmatch_indices('/').map(|(at, _)| &file[..at]);
        let Some(folder) = folders.find(|folder| tree.contains(&format!("{folder}/Cargo.toml"))) else { continue };
        let test = |function: &str| Test { folder: folder.into(), file: file.into(), function: function.into() };
        for function in targets(&source) {
            let work = Work::Fuzz(test(function));
            add(format!("fuzz {file} {function}"), work, FUZZ_SECONDS, &[folder, ":!*.md"])?;
        }
        let mark = if file == FILESYSTEMS { "#[test]" } else { IGNORED };
        for function in marked(&source, mark).filter(|name| !NOT_RUN.iter().any(|part| name.contains(part))) {
            let (work, need) = match SEEDED.iter().find(|(name, _)| *name == function) {
                Some(&(_, total)) => (Work::SeededTest(test(function)), Need { total, current: total / 10 }),
                None => (Work::Test(test(function)), ONCE),
            };
            add(format!("ignored {file} {function}"), work, need, &[folder, ":!*.md"])?;
        }
    }
    for kind in KINDS.iter().filter(|kind| kind.has_mutations()) {
        add(format!("mutations {}", kind.name()), Work::SimulatedMutations(kind), ONCE, SIMULATED_MUTATIONS)?;
    }
    add("mutations in the crates".to_owned(), Work::Mutations, ONCE, &[SIMULATED_MUTATIONS, MUTATION_TESTS].concat())?;
    Ok(all)
}

/// Returns the names of the functions in `source` that are fuzz targets.
fn targets(source: &str) -> impl Iterator<Item = &str> {
    source.match_indices(TARGET).filter_map(|(at, _)| source[..at].rsplit_once("fn ")?.1.split('(').next())
}

/// Returns the names of the functions in `source` that have the attribute `mark`.
fn marked<'a>(source: &'a str, mark: &'a str) -> impl Iterator<Item = &'a str> {
    let starts_line = |at: usize| source[..at].trim_end_matches(' ').ends_with('\n');
    let places = source.match_indices(mark).filter(move |(at, _)| starts_line(*at));
    places.filter_map(|(at, _)| source[at..].split_once("fn ")?.1.split('(').next())
}

impl Test {
    /// Whether `name`, from the list of a test program, is that of this test.
    pub(super) fn has_name(&self, name: &str) -> bool {
        let mut parts = name.rsplit("::");
        let is_in_path = |module: &str| self.file.trim_end_matches(".rs").split('/').any(|part| part == module);
        parts.next() == Some(&self.function) && parts.all(|module| module == "tests" || is_in_path(module))
    }
}

impl Work {
    pub(super) fn part(&self) -> Part {
        match self {
            Self::Seeds(_) => Part::Seeds,
            Self::Fuzz(_) => Part::Fuzz,
            Self::SeededTest(_) | Self::Test(_) => Part::Ignored,
            Self::SimulatedMutations(_) | Self::Mutations => Part::Mutations,
        }
    }

    /// Whether each run draws new inputs, and can have any length.
    pub(super) fn is_random(&self) -> bool {
        matches!(self, Self::Seeds(_) | Self::Fuzz(_) | Self::SeededTest(_))
    }

    /// Whether it uses all processors, or has real processes with timeouts.
    pub(super) fn runs_alone(&self) -> bool {
        match self {
            Self::Fuzz(_) | Self::SeededTest(_) => false,
            Self::Test(test) => !test.folder.split('/').any(|part| part == "core"),
            Self::Seeds(_) | Self::SimulatedMutations(_) | Self::Mutations => true,
        }
    }
}

impl Search {
    /// The amount that a release needs in all.
    pub(super) fn total(&self) -> u64 {
        self.need.total
    }

    /// The amount that has still to pass before a release.
    pub(super) fn missing(&self, results: &Results) -> u64 {
        let passed = self.passed(results);
        self.need.total.saturating_sub(passed.total).max(self.need.current.saturating_sub(passed.current))
    }

    /// Prints the row of the search, and returns whether it has run enough.
    pub(super) fn report(&self, results: &Results) -> bool {
        let is_enough = self.missing(results) == 0;
        let state = if is_enough { "passed" } else { "missing" };
        let passed = self.passed(results);
        let need = self.need;
        let unit = if matches!(self.work, Work::Fuzz(_)) { "s" } else { "seeds" };
        let amounts = format!(
            ": {} of {} {unit} since the last release, {} of {} on this code",
            passed.total, need.total, passed.current, need.current
        );
        println!("{state:<8} {}{}", self.name, if self.work.is_random() { &amounts } else { "" });
        is_enough
    }

    fn passed(&self, results: &Results) -> Need {
        let mut passed = Need { total: 0, current: 0 };
        for record in results.of(&self.name).filter(|one| one.outcome == Outcome::Passed && one.subject.is_some()) {
            passed.total += record.amount;
            passed.current += if record.subject == self.subject { record.amount } else { 0 };
        }
        passed
    }
}

/// Prints the total time of `searches`. Turns that have run side by side each count in full.
pub(super) fn report_time(searches: &[Search], results: &Results) {
    let minutes = searches.iter().map(|search| results.time(&search.name)).sum::<Duration>().as_secs() / 60;
    println!("the turns of all searches since the last release add up to {} h {} min", minutes / 60, minutes % 60);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_and_ignored_tests_are_found() {
        let source = format!(
            "fn helper() {{}}\n#[test]\nfn any_bytes() {{\n    {TARGET}().for_each(read);\n}}\n\
             /// Has no {IGNORED}].\nfn other() {{}}\n    {IGNORED} = \"long\"]\n#[allow(x)]\nasync fn long() {{}}"
        );
        assert_eq!(targets(&source).collect::<Vec<_>>(), ["any_bytes"]);
        assert_eq!(marked(&source, IGNORED).collect::<Vec<_>>(), ["long"]);
    }

    #[test]
    fn a_test_is_known_by_its_modules() {
        let test = Test { folder: "core/node".into(), file: "core/node/src/a/b.rs".into(), function: "f".into() };
        assert!(test.has_name("a::b::f") && test.has_name("a::b::tests::f"));
        assert!(!test.has_name("a::c::f") && !test.has_name("a::b::ff"));
    }

    #[test]
    fn the_tables_name_files_and_tests_that_exist() {
        let root = crate::root();
        for path in [NOT_SIMULATED, SIMULATED_MUTATIONS, MUTATION_TESTS, &[FILESYSTEMS]].concat() {
            assert!(path.contains('*') || root.join(path.trim_start_matches(":!")).exists(), "{path}");
        }
        let tree = Tree::read(&root).unwrap();
        let sources: String = tree.with_extension("rs").map(|file| results::read(&root.join(file)).unwrap()).collect();
        let ignored: Vec<&str> = marked(&sources, IGNORED).collect();
        for name in SEEDED.iter().map(|(name, _)| name).chain(NOT_RUN) {
            assert!(ignored.iter().any(|ignored| ignored.contains(name)), "{name}");
        }
    }
}
