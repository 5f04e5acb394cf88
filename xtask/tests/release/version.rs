//! Builds a small program with the broker's build script, and checks the commit that it prints.

use std::path::Path;

use crate::project::Project;

const MAIN: &str = "fn main() { print!(env!(\"BUILD_VERSION\")) }";

fn write_workspace(project: &Project, folder: &str) {
    let write = |path: &str, text| project.write(&format!("{folder}/{path}"), text);
    write("Cargo.toml", "[workspace]\nresolver = \"3\"\nmembers = [\"broker\"]\n");
    write("broker/Cargo.toml", "[package]\nname = \"small\"\nversion = \"1.2.3\"\nedition = \"2024\"\n");
    write("broker/build.rs", include_str!("../../../broker/build.rs"));
    write("broker/src/main.rs", MAIN);
    write("core/lib.rs", "");
    write("README.md", "");
}

/// Returns the version of the program in `folder`, and whether cargo has compiled it.
fn build(project: &Project, folder: &str) -> (String, bool) {
    let mut cargo = project.command(env!("CARGO"), "run --offline --color never");
    cargo.current_dir(project.root.join(folder)).env("CARGO_TERM_QUIET", "false");
    cargo.env("CARGO_TARGET_DIR", project.fake.join(Path::new(folder).file_name().unwrap_or_default()));
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    (String::from_utf8(output.stdout).unwrap(), String::from_utf8_lossy(&output.stderr).contains("Compiling"))
}

#[test]
fn the_version_follows_the_commit_and_causes_no_other_build() {
    let project = Project::empty();
    write_workspace(&project, ".");
    project.git("init --quiet");
    project.commit();
    let check = |folder: &str, mark: &str| {
        let expected = format!("1.2.3 (commit {}{mark})", project.git(&format!("-C {folder} rev-parse HEAD")));
        assert_eq!(build(&project, folder).0, expected);
        project.write(&format!("{folder}/README.md"), &expected);
        project.git(&format!("-C {folder} status"));
        assert_eq!(build(&project, folder), (expected, false));
    };
    check(".", "");
    project.write("core/lib.rs", "changed");
    check(".", "-dirty");
    project.commit();
    check(".", "");
    project.git("pack-refs --all");
    check(".", "");
    project.commit();
    check(".", "");

    project.git("worktree add ../other -b topic/other");
    project.git("pack-refs --all");
    check("../other", "");
    project.git("-C ../other commit --all --message more");
    check("../other", "");
    project.git("-C ../other switch --force --detach HEAD^");
    check("../other", "");
}

#[test]
fn an_archive_has_no_commit_even_in_another_repository() {
    let project = Project::empty();
    write_workspace(&project, "../archive");
    assert_eq!(build(&project, "../archive"), ("1.2.3".to_owned(), true));
    assert_eq!(build(&project, "../archive"), ("1.2.3".to_owned(), false));

    write_workspace(&project, "vendor");
    project.git("init --quiet");
    project.commit();
    assert_eq!(build(&project, "vendor").0, "1.2.3");
    write_workspace(&project, ".");
    assert_eq!(build(&project, ".").0, "1.2.3");
}
