//! Style checks for the sources. Each check is one file with its tests; `xtask/waivers.txt` lists the exceptions.

mod actors;
mod applications;
mod banned;
mod blob;
mod changelog;
mod clippy_config;
mod cycles;
mod deletions;
mod dependencies;
mod doc_paths;
mod head;
mod lexer;
mod mutation_table;
mod packed_tuples;
mod parameters;
mod rule_numbers;
mod source;
mod unsafe_code;
mod waivers;

use std::fs;
use std::path::Path;

use crate::tree::Tree;
use source::Source;

/// One violation of a style check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Violation {
    /// Name of the check, which waivers refer to.
    pub(crate) check: &'static str,
    /// The file, or `file::item` if the violation concerns one item.
    pub(crate) subject: String,
    /// 1-based line number of the violation, or 0 if it concerns the whole file.
    pub(crate) line: usize,
    /// The violation and how to fix it.
    pub(crate) message: String,
}

/// The files of the project, as input of the checks.
pub(crate) struct Project {
    /// All files.
    pub(crate) tree: Tree,
    /// The Rust files, lexed.
    pub(crate) sources: Vec<Source>,
    /// Path and text of the documents, manifests, configurations and scripts.
    pub(crate) texts: Vec<(String, String)>,
}

impl Project {
    fn read(root: &Path) -> Result<Self, String> {
        let tree = Tree::read(root).map_err(|error| format!("cannot list the files: {error}"))?;
        let read =
            |path: &str| fs::read_to_string(root.join(path)).map_err(|error| format!("cannot read {path}: {error}"));
        let mut sources = Vec::new();
        for path in tree.with_extension("rs") {
            sources.push(Source::new(path, &read(path)?));
        }
        source::mark_test_modules(&mut sources);
        let mut texts = Vec::new();
        for path in ["md", "toml", "py", "sh", "js"].into_iter().flat_map(|extension| tree.with_extension(extension)) {
            texts.push((path.to_owned(), read(path)?));
        }
        Ok(Self { tree, sources, texts })
    }

    /// Text of a document or manifest.
    pub(crate) fn text(&self, path: &str) -> Option<&str> {
        self.texts.iter().find(|(name, _)| name == path).map(|(_, text)| text.as_str())
    }
}

/// Runs all checks on the project in `root`, and prints each violation with its file and line.
pub(crate) fn run(root: &Path) -> Result<(), String> {
    let project = Project::read(root)?;
    let waivers = fs::read_to_string(root.join(waivers::PATH)).unwrap_or_default();
    let mut faults = waivers::apply(&waivers, violations(&project));
    faults.sort_by(|a, b| (&a.subject, a.line, a.check).cmp(&(&b.subject, b.line, b.check)));
    for fault in &faults {
        let path = fault.subject.split("::").next().unwrap_or_default();
        println!("{path}:{}: [{}] {}", fault.line, fault.check, fault.message);
    }
    match faults.len() {
        0 => Ok(()),
        count => Err(format!("{count} faults of form")),
    }
}

fn violations(project: &Project) -> Vec<Violation> {
    let mut found = Vec::new();
    for source in &project.sources {
        found.extend(head::check(source));
        found.extend(parameters::check(source));
        found.extend(packed_tuples::check(source));
        found.extend(banned::check(source));
        found.extend(unsafe_code::check(source));
    }
    found.extend(actors::check(project));
    found.extend(applications::check(project));
    found.extend(dependencies::check(project));
    found.extend(clippy_config::check(project));
    found.extend(cycles::check(project));
    found.extend(deletions::check(project));
    found.extend(doc_paths::check(project));
    found.extend(mutation_table::check(project));
    found.extend(rule_numbers::check(project));
    found.extend(blob::check(&project.tree));
    found.extend(changelog::check(project));
    found
}
