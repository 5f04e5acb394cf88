//! Checks the mutation table in `docs/reference/rules.md`.
//!
//! A mutation is a deliberate bug that a test can switch on. For every `Mutation` variant, the table must name either
//! the variant or the file that defines it. The table must not name a variant that does not exist.

use std::collections::BTreeSet;

use super::source::Source;
use super::{Project, Violation};

const PAGE: &str = "docs/reference/rules.md";

/// Reports mutations that are missing from the table, and names in the table that match no mutation.
pub(crate) fn check(project: &Project) -> Vec<Violation> {
    let lists: Vec<&Source> =
        project.sources.iter().filter(|source| source.path.ends_with("/src/mutation.rs")).collect();
    let table = project.text(PAGE).and_then(|text| text.split_once("\n## Mutations\n")).map_or("", |(_, table)| table);
    let named: BTreeSet<&str> = table.split('`').skip(1).step_by(2).collect();
    let all: BTreeSet<&str> = lists.iter().flat_map(|list| mutations(list)).collect();
    let missing = lists.iter().filter(|list| !named.contains(list.path.as_str())).flat_map(|list| {
        let missing = mutations(list).filter(|name| !named.contains(name));
        missing.map(|name| format!("the table of mutations lacks `{name}` of {}", list.path))
    });
    let unknown = named.iter().filter(|name| is_name(name) && !all.contains(*name));
    let unknown = unknown.map(|name| format!("`{name}` in the table of mutations is none"));
    missing.chain(unknown).map(violation).collect()
}

fn violation(message: String) -> Violation {
    Violation { check: "mutations", subject: PAGE.to_owned(), line: 0, message }
}

/// The names that a file lists in its `enum Mutation`.
fn mutations(list: &Source) -> impl Iterator<Item = &str> {
    let lines = list.code.iter().map(|line| line.trim());
    let variants = lines.skip_while(|line| !line.contains("enum Mutation")).take_while(|line| *line != "}");
    variants.filter_map(|line| line.strip_suffix(',')).filter(|name| is_name(name))
}

/// Whether a word looks like the name of a mutation.
fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_uppercase()) && word.chars().all(|c| c.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tidy::Project;
    use crate::tidy::source::Source;
    use crate::tree::Tree;

    const LIST: &str = "pub enum Mutation {\n    /// One.\n    SkipFlush,\n    VoteTwice,\n}\nconst ALL: u8 = 1;\n";

    fn faults(table: &str) -> Vec<String> {
        let sources = vec![Source::new("core/raft/src/mutation.rs", LIST)];
        let texts = vec![(super::PAGE.to_owned(), format!("# Rules\n`Vote`\n\n## Mutations\n\n{table}"))];
        let found = check(&Project { tree: Tree::default(), sources, texts });
        found.into_iter().map(|violation| violation.message).collect()
    }

    #[test]
    fn each_mutation_is_named_or_its_file_is() {
        assert_eq!(faults("| votes | `SkipFlush`, `VoteTwice` |"), Vec::<String>::new());
        assert_eq!(faults("| votes | `core/raft/src/mutation.rs` |"), Vec::<String>::new());
        assert_eq!(faults("| votes | `VoteTwice` |").len(), 1);
    }

    #[test]
    fn no_other_name_is_in_the_table() {
        assert_eq!(faults("| votes | `core/raft/src/mutation.rs`, `VoteThrice` |").len(), 1);
    }
}
