//! Checks that `docs/reference/deletions.md` names every file whose code removes or truncates stored data.

use super::source::Source;
use super::{Project, Violation};

const PAGE: &str = "docs/reference/deletions.md";

/// The folders with the code that runs on a data directory or a store.
const CHECKED: [&str; 6] = ["storage/src/", "core/", "apps/", "broker/server/", "broker/services/", "broker/cli/"];

/// The implementations of disks and stores, which only carry the calls out.
const EXEMPT: [&str; 4] =
    ["storage/src/disk/", "core/tier/src/memory.rs", "core/tier/src/store.rs", "broker/server/src/metrics/"];

const CALLS: [&str; 12] = [
    "remove_file(",
    "remove_if_there(",
    "remove_dir_all(",
    "remove_partition_dir(",
    "PartitionRemoval::new(",
    "remove_segment(",
    ".zero(",
    "zero_from(",
    "file.truncate(",
    "Request::Delete(path",
    "Request::Delete(probe",
    "wal::Record::Forget {",
];

/// Reports the files that the page lacks.
pub(crate) fn check(project: &Project) -> Vec<Violation> {
    let page = project.text(PAGE).unwrap_or_default();
    let unlisted = |source: &&Source| !page.contains(&format!("`{}`", source.path));
    let checked = project.sources.iter().filter(|source| source.is_below(&CHECKED) && !source.is_below(&EXEMPT));
    checked.filter(unlisted).filter_map(violation).collect()
}

fn violation(source: &Source) -> Option<Violation> {
    let deletes =
        |(index, line): &(usize, &String)| !source.is_test_line(*index) && CALLS.iter().any(|call| line.contains(call));
    let (index, _) = source.code.iter().enumerate().find(deletes)?;
    let message = format!("this removes or truncates data: name the file and its evidence in {PAGE}");
    Some(Violation { check: "deletions", subject: source.path.clone(), line: index + 1, message })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Tree;

    #[test]
    fn a_file_that_deletes_is_on_the_page() {
        let faults = |code: &str, page: &str| {
            let sources = vec![Source::new("storage/src/a.rs", code)];
            let texts = vec![(PAGE.to_owned(), page.to_owned())];
            check(&Project { tree: Tree::default(), sources, texts }).len()
        };
        let deletes = "fn a() { disk.remove_file(path); }";
        assert_eq!([faults(deletes, ""), faults(deletes, "`storage/src/a.rs`"), faults("fn a() {}", "")], [1, 0, 0]);
    }
}
