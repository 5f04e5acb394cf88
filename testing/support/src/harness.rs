//! Additions to Rust's test harness: tests that cannot run here, need a process of their own, or sweep seeds.

use std::io::{self, Write};
use std::ops::Range;
use std::process::{Command, Output};

/// The variable that is set in the process of a single test.
const ALONE: &str = "MILLRACE_TEST_ALONE";

/// Returns the first tenth of `count` seeds, or all of them if `MILLRACE_ALL_SEEDS` is set, as it is in the gate.
pub fn seeds(count: u64) -> Range<u64> {
    if std::env::var_os("MILLRACE_ALL_SEEDS").is_some() { 0..count } else { 0..count.div_ceil(10) }
}

/// Returns the full name of the running test, which the harness gives to its thread.
pub fn test_name() -> String {
    std::thread::current().name().unwrap_or_default().to_owned()
}

/// Reports that the running test is about to return without its checks.
///
/// If `MILLRACE_SKIP` is set, it lists the tests that may skip, separated by spaces, and any other test fails instead.
/// So `MILLRACE_SKIP=never` allows no skip.
#[track_caller]
pub fn skip(reason: &str) {
    if let Ok(expected) = std::env::var("MILLRACE_SKIP") {
        assert!(expected.split_whitespace().any(|name| name == test_name()), "MILLRACE_SKIP={expected}: {reason}");
    }
    // The harness hides the `eprintln!` of a test that passes, and may have left its own line unfinished.
    let line = format!("\nskipped: {}: {}\n", test_name(), reason.trim().replace('\n', " "));
    let _closed = io::stderr().write_all(line.as_bytes());
}

/// Like [`skip`], but the test also fails if `variable` is `required`.
#[track_caller]
pub fn skip_unless_required(variable: &str, reason: &str) {
    assert!(std::env::var_os(variable).is_none_or(|value| value != "required"), "{variable}=required: {reason}");
    skip(reason);
}

/// Starts the running test again in a process of its own, after the shell command `setup`. Only that one calls `test`.
#[track_caller]
pub fn in_own_process(setup: &str, test: fn()) {
    if std::env::var_os(ALONE).is_some() {
        return test();
    }
    assert_passed(&run_again(setup).unwrap_or_else(|error| panic!("the test does not start again: {error}")));
}

fn run_again(setup: &str) -> io::Result<Output> {
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("{setup}\nexec \"$0\" \"$@\"")]).arg(std::env::current_exe()?);
    command.args(["--exact", &test_name(), "--include-ignored"]).env(ALONE, "1").output()
}

/// Checks the output of a test program. Its exit status is not enough: a filter that matches no test also succeeds.
#[track_caller]
pub fn assert_passed(output: &Output) {
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success() && out.contains(" passed;") && !out.contains(" 0 passed;"), "{out}{err}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_is_short_unless_all_seeds_are_asked_for() {
        if std::env::var_os(ALONE).is_some() {
            return assert_eq!(seeds(25).end.to_string(), std::env::var("EXPECTED").unwrap());
        }
        assert_passed(&run_again("unset MILLRACE_ALL_SEEDS; export EXPECTED=3").unwrap());
        assert_passed(&run_again("export MILLRACE_ALL_SEEDS=1 EXPECTED=25").unwrap());
    }

    #[test]
    fn a_skip_is_visible_and_can_be_forbidden() {
        if std::env::var_os(ALONE).is_some() {
            return skip_unless_required("TOOL", "no\ntool");
        }
        let skipped = run_again("unset MILLRACE_SKIP TOOL; export RUST_TEST_THREADS=1").unwrap();
        assert_passed(&skipped);
        assert_eq!(skipped.stderr, b"\nskipped: harness::tests::a_skip_is_visible_and_can_be_forbidden: no tool\n");
        assert_passed(&run_again(&format!("unset TOOL; export MILLRACE_SKIP='other {}'", test_name())).unwrap());
        for setup in
            ["export MILLRACE_SKIP=never", "export MILLRACE_SKIP=", "unset MILLRACE_SKIP; export TOOL=required"]
        {
            assert!(!run_again(setup).unwrap().status.success(), "{setup}");
        }
    }
}
