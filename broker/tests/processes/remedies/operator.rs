//! A person at a shell, who copies commands from the output.

use std::cell::RefCell;
use std::io::{Seek, Write};

use millrace_types::shell::{rewrite, word};
use serde_json::Value;

use crate::common::site::Site;
use crate::common::{Broker, binary, lasting_address, launch, until};

pub(super) struct Operator {
    /// The shell's working directory.
    pub(super) site: Site,
    /// The flags that the operator's own commands get. A suggested command must bring them along.
    pub(super) flags: String,
    /// Stands in for the default addresses, at which another cluster could answer.
    nowhere: String,
    /// The suggested commands that have run, and `cause KIND` for the causes that have ended.
    done: RefCell<Vec<String>>,
}

impl Operator {
    pub(super) fn new() -> Self {
        let site = Site::new();
        std::fs::create_dir(site.path("bin")).expect("made");
        std::os::unix::fs::symlink(binary(), site.path("bin/millrace")).expect("a link");
        Self { site, flags: String::new(), nowhere: lasting_address(), done: RefCell::default() }
    }

    /// Starts a lone broker on the folder `name`, and turns to it.
    pub(super) fn start(&mut self, name: &str, settings: &[&str]) -> Broker {
        let broker = Broker::start(&self.site.path(name), &[&["offsets.topic.num.partitions=1"], settings].concat());
        self.turn_to(&broker);
        broker
    }

    pub(super) fn turn_to(&mut self, broker: &Broker) {
        self.flags = format!("--bootstrap {}", broker.address);
    }

    /// Returns the exit code and all output of a line of the shell.
    pub(super) fn shell(&self, line: &str, input: &str) -> (i32, String) {
        let mut file = tempfile::tempfile().expect("a file");
        file.write_all(input.as_bytes()).and_then(|()| file.rewind()).expect("written");
        let path = format!("{}:{}", self.site.path("bin").display(), std::env::var("PATH").expect("a path"));
        let mut shell = launch::isolated("sh");
        shell.env("MILLRACE_BOOTSTRAP", &self.nowhere).env("MILLRACE_ADMIN_URL", &self.nowhere);
        shell.env("MILLRACE_PASSWORD", "password").env("PATH", path).current_dir(&self.site.0);
        let output = shell.args(["-c", line]).stdin(file).output().expect("it runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code().expect("no signal"), text)
    }

    fn attempt(&self, line: &str, input: &str) -> (i32, String) {
        self.shell(&format!("millrace {} {line}", self.flags), input)
    }

    /// Runs an own command, and checks its exit code.
    pub(super) fn feed(&self, input: &str, line: &str, code: i32) -> String {
        let (ended, output) = self.attempt(line, input);
        assert_eq!(ended, code, "{line}: {output}");
        output
    }

    pub(super) fn run(&self, line: &str, code: i32) -> String {
        self.feed("", line, code)
    }

    /// Repeats an own command until it prints `text`.
    pub(super) fn awaits(&self, line: &str, text: &str) -> String {
        self.repeats(&format!("{text} in {line}"), line, |_, output| output.contains(text))
    }

    /// Repeats an own command until it succeeds without `text`.
    pub(super) fn awaits_end(&self, line: &str, text: &str) -> String {
        self.repeats(&format!("no {text} in {line}"), line, |code, output| code == 0 && !output.contains(text))
    }

    fn repeats(&self, what: &str, line: &str, is_right: impl Fn(i32, &str) -> bool) -> String {
        let mut last = String::new();
        until(what, || {
            let (code, output) = self.attempt(line, "a\n");
            if output != last {
                eprintln!("{line}: {code}: {output}");
                last.clone_from(&output);
            }
            is_right(code, &output).then_some(output)
        })
    }

    /// Waits for a cause of the health, and returns its advice as the status prints it.
    pub(super) fn cause(&self, kind: &str) -> String {
        until(kind, || {
            let status: Value = serde_json::from_str(&self.attempt("cluster status --json", "").1).ok()?;
            let cause = status["health"]["causes"].as_array()?.iter().find(|cause| cause["kind"] == kind)?;
            let summary = cause["summary"].as_str()?;
            let text = self.attempt("cluster status", "").1;
            // Numbers in a summary change from look to look.
            let bare = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
            text.lines().skip_while(|line| !bare(line).contains(&bare(summary))).nth(1).map(str::to_owned)
        })
    }

    pub(super) fn cured(&self, kind: &str) {
        self.awaits_end("cluster status --json", &format!(r#""kind":"{kind}""#));
        self.outlived(kind);
    }

    /// Counts a cause that the health still reports for a while after its end. The scene must have seen that end.
    pub(super) fn outlived(&self, kind: &str) {
        self.done.borrow_mut().push(format!("cause {kind}"));
    }

    /// Takes the first command that begins with `start` from `output`.
    pub(super) fn copy(&self, output: &str, start: &str) -> Copied<'_> {
        let mut all = Vec::new();
        rewrite(output, |words| all.push(words.clone()));
        let words = all.into_iter().find(|words| words.join(" ").starts_with(start));
        Copied { operator: self, words: words.unwrap_or_else(|| panic!("no `millrace {start}` in: {output}")) }
    }

    /// Runs a suggested command that needs no addition, and returns its output.
    pub(super) fn follow(&self, output: &str, start: &str) -> String {
        self.copy(output, start).succeeds()
    }

    pub(super) fn done(self) -> Vec<String> {
        self.done.into_inner()
    }
}

/// A suggested command on the operator's command line.
pub(super) struct Copied<'a> {
    operator: &'a Operator,
    words: Vec<String>,
}

impl Copied<'_> {
    /// Fills in a placeholder for something that only the operator knows.
    pub(super) fn with(mut self, placeholder: &str, value: &str) -> Self {
        let at = self.words.iter().position(|one| one.rsplit('=').next() == Some(placeholder));
        let at = at.unwrap_or_else(|| panic!("no {placeholder} in {:?}", self.words));
        self.words[at] = self.words[at].replace(placeholder, &word(value));
        if value.starts_with('-') {
            let operand = self.words.remove(at);
            self.words.extend(["--".to_owned(), operand]);
        }
        self
    }

    /// Runs the command, and adds the `flags` that its refusal asks for.
    pub(super) fn confirmed(self, flags: &str) -> Self {
        let (_, output) = self.operator.shell(&self.line(), "");
        assert!(output.contains(flags), "{} does not ask for {flags}: {output}", self.line());
        self.adding(flags)
    }

    pub(super) fn adding(mut self, flags: &str) -> Self {
        let end = self.words.iter().position(|one| one == "--").unwrap_or(self.words.len());
        self.words.insert(end, flags.to_owned());
        self
    }

    pub(super) fn feed(self, input: &str, code: i32) -> String {
        let (ended, output) = self.operator.shell(&self.line(), input);
        assert_eq!(ended, code, "{}: {output}", self.line());
        self.operator.done.borrow_mut().push(self.words.join(" "));
        output
    }

    pub(super) fn succeeds(self) -> String {
        self.feed("", 0)
    }

    /// Runs a command that is refused with `excuse` for a while.
    pub(super) fn succeeds_after(self, excuse: &str) -> String {
        let output = until(&self.line(), || {
            let (code, output) = self.operator.shell(&self.line(), "");
            assert!(code == 0 || output.contains(excuse), "{}: {output}", self.line());
            (code == 0).then_some(output)
        });
        self.operator.done.borrow_mut().push(self.words.join(" "));
        output
    }

    fn line(&self) -> String {
        let open = self.words.iter().find(|one| one.rsplit('=').next().is_some_and(is_placeholder));
        assert_eq!(open, None, "{:?} has a placeholder", self.words);
        format!("millrace {}", self.words.join(" "))
    }
}

pub(super) fn is_placeholder(word: &str) -> bool {
    word.starts_with("HOST:") || (word.len() > 2 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_'))
}
