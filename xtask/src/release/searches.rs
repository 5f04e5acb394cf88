//! The parts that search for unknown bugs with new inputs, or with tests that take too long for the gate.

use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use super::Run;
use super::parts::Checked;
use crate::failures::{Failed, Finding};
use crate::programs::{CLUSTERS, Programs, SEEDED_UNITS, SIMULATOR, all_passed, processors, side_by_side};
use crate::seeds::{KINDS, Kind};
use crate::tree::Tree;
use crate::{files, mutations};

/// The seeds of each kind of simulation.
const SEEDS: u64 = 30;
const FUZZ_MS: u64 = 10_000;
/// The factor of `--long` for seeds and for the time of fuzzing.
const LONG: u64 = 10;

/// Parts of the names of ignored tests that are no searches: tools, programs that other tests start, and the tests
/// that `mutations` runs.
const NOT_RUN: &[&str] =
    &["print_trace", "child_", "a_thread_panics", "seeds_notice_their_mutations", "broken_rules_of_restores"];
/// The ignored tests that take their seeds from `MILLRACE_SEEDS`, and the number of their seeds.
const SEEDED: &[(&str, u64)] = &[
    ("many_peer_seeds", 1_000),
    ("many_seeds", 1_000),
    ("many_metadata_seeds", 200),
    ("many_faults", 200),
    ("much_corruption", 200),
];
/// The tests of this file need root, so the gate may have skipped them.
const FILESYSTEMS: &str = "storage/tests/storage/filesystems.rs";
/// The gate runs the ignored tests of this file.
const SWEEPS: &str = "testing/sim/tests/seeds/sweeps.rs";

/// The marks of a fuzz target and of an ignored test. They are split so that this file has none.
const TARGET: &str = concat!("bolero", "::check!");
const IGNORED: &str = concat!("#[", "ignore");

/// A test, as its source names it.
#[derive(Debug)]
struct Test {
    /// The folder of its crate.
    folder: String,
    file: String,
    function: String,
}

pub(super) fn seeds(run: &Run) -> Checked {
    let simulator = Programs::optimized(run.root, SIMULATOR)?.binary("millrace-sim")?;
    let sweep = |kind: &Kind| kind.sweep(&simulator, first_seed(), scaled(run, SEEDS));
    Ok(each_kind(run, "seeds", KINDS.iter(), sweep))
}

pub(super) fn mutations(run: &Run) -> Checked {
    let programs = Programs::for_sweeps(run.root, &[SIMULATOR, CLUSTERS])?;
    let simulator = programs.binary("millrace-sim")?;
    let in_crates = mutations::run_with(run.root, &programs).map_err(|what| {
        let whole = Some(Finding::new(&what, "cargo xtask mutations".to_owned()));
        run.record("mutations in the crates", Failed { inputs: Vec::new(), whole })
    });
    let kinds = KINDS.iter().filter(|kind| kind.needs_mutating());
    let simulated = each_kind(run, "mutations", kinds, |kind| kind.mutate(&simulator));
    Ok(all_passed([in_crates, simulated].into_iter()).map(drop))
}

pub(super) fn fuzz(run: &Run) -> Checked {
    let programs = Programs::for_sweeps(run.root, &[SIMULATOR, CLUSTERS, SEEDED_UNITS])?;
    let variables = [
        ("BOLERO_RANDOM_ITERATIONS", usize::MAX.to_string()),
        ("BOLERO_RANDOM_TEST_TIME_MS", scaled(run, FUZZ_MS).to_string()),
    ];
    let tests = find(run.root, |_, source| targets(source).collect())?;
    together(side_by_side(processors(), tests.iter(), |test| test.check(run, "fuzz", &programs, &variables)))
}

pub(super) fn ignored(run: &Run) -> Checked {
    let programs = Programs::for_sweeps(run.root, &[SIMULATOR, CLUSTERS, SEEDED_UNITS])?;
    let tests = find(run.root, |file, source| {
        let mark = if file == FILESYSTEMS { "#[test]" } else { IGNORED };
        marked(source, mark).filter(|name| file != SWEEPS && !NOT_RUN.iter().any(|part| name.contains(part))).collect()
    })?;
    let check = |test: &Test| {
        let first = first_seed();
        let count = SEEDED.iter().find(|(name, _)| *name == test.function).map(|(_, count)| scaled(run, *count));
        let seeds = count.map(|count| ("MILLRACE_SEEDS", format!("{first}..{}", first + count)));
        test.check(run, "ignored", &programs, seeds.as_slice())
    };
    // The tests outside the cores use all processors, or have real processes with timeouts.
    let (of_cores, others): (Vec<_>, Vec<_>) =
        tests.iter().partition(|test| test.folder.split('/').any(|part| part == "core"));
    let mut results = side_by_side(processors(), of_cores.into_iter(), check);
    results.extend(others.into_iter().map(check));
    together(results)
}

fn scaled(run: &Run, amount: u64) -> u64 {
    if run.is_long { amount * LONG } else { amount }
}

/// Among 2^40 seeds, two runs practically never overlap.
fn first_seed() -> u64 {
    RandomState::new().hash_one(()) >> 24
}

fn each_kind(
    run: &Run,
    part: &str,
    kinds: impl Iterator<Item = &'static Kind>,
    work: impl Fn(&Kind) -> Result<(), Failed>,
) -> Result<(), String> {
    let check = |kind: &Kind| work(kind).map_err(|failed| run.record(&format!("{part} {}", kind.name()), failed));
    all_passed(kinds.take_while(|_| !run.is_interrupted()).map(check)).map(drop)
}

/// A failure outweighs a test that could not run.
fn together(results: Vec<Checked>) -> Checked {
    let failed = all_passed(results.iter().flatten().cloned()).map(drop);
    if failed.is_ok() {
        all_passed(results.into_iter())?;
    }
    Ok(failed)
}

/// Returns the tests that `select` finds, given the path and the text of each source file.
fn find(root: &Path, select: impl for<'a> Fn(&str, &'a str) -> Vec<&'a str>) -> Result<Vec<Test>, String> {
    let tree = Tree::read(root).map_err(|error| format!("cannot list the files: {error}"))?;
    let mut tests = Vec::new();
    for file in tree.with_extension("rs") {
        let source = files::read(&root.join(file))?;
        let mut folders = file.rmatch_indices('/').map(|(at, _)| &file[..at]);
        let Some(folder) = folders.find(|folder| tree.contains(&format!("{folder}/Cargo.toml"))) else { continue };
        let test = |function: &str| Test { folder: folder.into(), file: file.into(), function: function.into() };
        tests.extend(select(file, &source).into_iter().map(test));
    }
    Ok(tests)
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
    fn has_name(&self, name: &str) -> bool {
        let mut parts = name.rsplit("::");
        let is_in_path = |module: &str| self.file.trim_end_matches(".rs").split('/').any(|part| part == module);
        parts.next() == Some(&self.function) && parts.all(|module| module == "tests" || is_in_path(module))
    }

    fn check(&self, run: &Run, part: &str, programs: &Programs, variables: &[(&str, String)]) -> Checked {
        if run.is_interrupted() {
            return Ok(Ok(()));
        }
        let step = format!("{part} {} {}", self.file, self.function);
        let ran = self.run(programs, variables).map_err(|why| format!("{step}: {why}"))?;
        Ok(ran.map_err(|failed| run.record(&step, failed)))
    }

    fn run(&self, programs: &Programs, variables: &[(&str, String)]) -> Result<Result<(), Failed>, String> {
        for program in programs.tests().filter(|program| program.folder.ends_with(&self.folder)) {
            let Some(name) = program.list(&[&self.function])?.into_iter().find(|name| self.has_name(name)) else {
                continue;
            };
            let mut job = program.job(&["--include-ignored", "--exact", &name]);
            job.command.envs(variables.iter().cloned()).env("MILLRACE_SKIP", "never");
            let Err(output) = job.run_for_output() else { return Ok(Ok(())) };
            if let Some(skipped) = output.lines().find(|line| line.starts_with("MILLRACE_SKIP=never")) {
                return Err(format!("it cannot run on this machine: {skipped}"));
            }
            let what =
                output.lines().skip_while(|line| !line.contains("panicked at")).nth(1).unwrap_or("it has failed");
            let command = format!("cargo test --workspace -- --include-ignored --exact {name}");
            let input = output.lines().find(|line| line.starts_with("BOLERO_RANDOM_SEED="));
            let variables: String = variables.iter().map(|(name, value)| format!("{name}={value} ")).collect();
            return Ok(Err(Failed {
                inputs: input.iter().map(|input| Finding::new(what, format!("{input} {command}"))).collect(),
                whole: input.is_none().then(|| Finding::new(what, format!("{variables}{command}"))),
            }));
        }
        Err(format!("no test program has `{}`", self.function))
    }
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
        assert!(root.join(FILESYSTEMS).exists() && root.join(SWEEPS).exists());
        let sources = crate::tree::rust_sources(&root);
        let ignored: Vec<&str> = marked(&sources, IGNORED).collect();
        for name in SEEDED.iter().map(|(name, _)| name).chain(NOT_RUN) {
            assert!(ignored.iter().any(|ignored| ignored.contains(name)), "{name}");
        }
    }
}
