//! `ARCHITECTURE.md` names the file of each actor and of each core, so that a reader finds it in one step.

use super::source::Source;
use super::{Project, Violation};

const PAGE: &str = "ARCHITECTURE.md";

/// Reports the actors and cores whose files the page does not name.
pub(crate) fn check(project: &Project) -> Vec<Violation> {
    let page = project.text(PAGE).unwrap_or_default();
    project.sources.iter().filter_map(|source| unlisted(source, page)).collect()
}

fn unlisted(source: &Source, page: &str) -> Option<Violation> {
    let index = source.code.iter().position(|line| implements_actor(line))?;
    if source.is_test_line(index) || page.contains(&format!("`{}`", source.path)) {
        return None;
    }
    Some(Violation {
        check: "actors",
        subject: source.path.clone(),
        line: index + 1,
        message: format!("the section \"Actors\" of {PAGE} lacks this file: add it, with its messages"),
    })
}

fn implements_actor(line: &str) -> bool {
    line.starts_with("impl") && [" Core for ", " Behaviour for ", " Actor for "].iter().any(|head| line.contains(head))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_must_be_on_the_page() {
        let source = Source::new("core/a.rs", "struct A;\nimpl<S: Shard> Core for A<S> {}");
        assert_eq!(unlisted(&source, "`core/b.rs`").map(|fault| fault.line), Some(2));
        assert_eq!(unlisted(&source, "`core/a.rs`"), None);
    }
}
