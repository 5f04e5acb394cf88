//! Finds the fuzz targets in the sources, and runs each for a given time.

use std::path::Path;

use crate::programs::{Programs, run_all};
use crate::tree::Tree;

/// The call that makes a test a fuzz target. It is split so that this file has none.
const TARGET: &str = concat!("bolero", "::check!");

/// Runs every fuzz target for `seconds`.
pub(crate) fn run(root: &Path, seconds: u64) -> Result<(), String> {
    let tree = Tree::read(root).map_err(|error| format!("cannot list the files: {error}"))?;
    let mut found = Vec::new();
    for path in tree.with_extension("rs") {
        let source = std::fs::read_to_string(root.join(path)).map_err(|error| format!("{path}: {error}"))?;
        for function in targets(&source) {
            let (folder, name) = test_of(path, function).ok_or_else(|| format!("{path} is not in a library"))?;
            found.push((folder, name, function.to_owned()));
        }
    }
    let programs = Programs::optimized(root, &found.iter().map(|(folder, ..)| format!("millrace-{folder}")).collect())?;
    let mut jobs = Vec::new();
    for (folder, name, function) in &found {
        let program = programs.test(folder, &format!("millrace_{folder}"))?;
        // Tests stand in the file's own module, or in its module `tests`.
        let names = [name.clone(), name.replace(function, &format!("tests::{function}"))];
        let listed = program.list(&[function])?;
        let name = names.iter().find(|name| listed.contains(name)).ok_or_else(|| format!("no test {name}"))?;
        let mut job = program.job(&["--exact", name]);
        job.command.env("BOLERO_RANDOM_ITERATIONS", usize::MAX.to_string());
        job.command.env("BOLERO_RANDOM_TEST_TIME_MS", seconds.saturating_mul(1000).to_string());
        jobs.push(job);
    }
    println!("{} targets", jobs.len());
    run_all(jobs).map(drop)
}

/// Returns the names of the functions in `source` that are fuzz targets.
fn targets(source: &str) -> impl Iterator<Item = &str> {
    source.match_indices(TARGET).filter_map(|(at, _)| source[..at].rsplit_once("fn ")?.1.split('(').next())
}

/// Returns the name of the crate of the file `path`, and the path of `function` in the crate.
fn test_of<'a>(path: &'a str, function: &str) -> Option<(&'a str, String)> {
    let (folder, file) = path.split_once("/src/")?;
    let folder = folder.rsplit('/').next()?;
    let module = file.trim_end_matches(".rs").trim_end_matches("/mod").replace('/', "::");
    Some((folder, format!("{module}::{function}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_found_with_its_module() {
        let source = format!("fn helper() {{}}\n#[test]\nfn any_bytes() {{\n    {TARGET}().for_each(read);\n}}");
        assert_eq!(targets(&source).collect::<Vec<_>>(), ["any_bytes"]);
        assert_eq!(test_of("core/node/src/a/mod.rs", "f"), Some(("node", "a::f".to_owned())));
        assert_eq!(test_of("node/tests/a.rs", "f"), None);
    }
}
