//! A temporary repository with the layout of this one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

pub(crate) const LIST: &str = "testing/failures.toml";

/// Files in `$FAKE` switch on the faults of these programs. The simulator logs its arguments there.
const CARGO: &str = r#"case "$*" in
  metadata*) cat "$FAKE/metadata" ;;
  *--message-format*) cat "$FAKE/artifacts" ;;
  "xtask ci") [ ! -e "$FAKE/failing-gate" ] ;;
  "deny --version") [ -e "$FAKE/deny" ] ;;
  "deny fetch db") [ -e "$FAKE/database" ] ;;
  "deny check advisories") [ ! -e "$FAKE/advisory" ] ;;
esac"#;
const SIMULATOR: &str = r#"echo "$*" >> "$FAKE/simulated"
if [ "$1" = --keys ] && [ -e "$FAKE/planted" ]; then echo "seed 55 violates order: planted"; failed=1; fi
if [ -n "$failed" ] && [ -e "$FAKE/interrupt" ]; then kill -INT $PPID; fi
exit "${failed-0}""#;
const TESTS: &str = r#"case "$*" in
  *--list) for name in a::any_bytes a::many_seeds a::pinned; do
      case "$*" in *"${name#a::} --list") echo "$name: test" ;; esac
    done ;;
  *--nocapture) [ -e "$FAKE/silent-$(basename "$PWD")" ] || echo "noticed KeepSilent: a test" ;;
  *) if [ -e "$FAKE/failing" ]; then cat "$FAKE/failing"; exit 101; fi ;;
esac"#;
const CHECKS: &str = r#"echo "$*" >> "$FAKE/checked"; exit "$(cat "$FAKE/exit-$1" 2>/dev/null || echo 0)""#;

pub(crate) struct Project {
    pub(crate) root: PathBuf,
    pub(crate) fake: PathBuf,
    _folder: TempDir,
}

impl Project {
    pub(crate) fn empty() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [root, fake] = ["project", "fake"].map(|name| folder.path().join(name));
        [&root, &fake].into_iter().for_each(|path| fs::create_dir(path).unwrap());
        Self { root, fake, _folder: folder }
    }

    pub(crate) fn new() -> Self {
        let project = Self::empty();
        project.write("Cargo.toml", "[workspace.metadata.release]\ncommits = []\n");
        project.write(".gitignore", "/target\n");
        project.write(LIST, "# The open failures.\n");
        project.write("testing/checks/run.sh", CHECKS);
        project.write("core/raft/Cargo.toml", "");
        let fuzzed = concat!("fn any_bytes() { bolero", "::check!() }\n#[ignore]\nfn many_seeds() {}\n");
        project.write("core/raft/src/a.rs", fuzzed);
        project.fake_cargo();
        project.git("init --quiet");
        project.commit();
        project
    }

    fn fake_cargo(&self) {
        let tests = self.script("tests", TESTS);
        let artifact = |folder: &str, name: &str, program: &Path| {
            let manifest = self.root.join(folder).join("Cargo.toml");
            let profile = json!({"test": program == tests});
            json!({"manifest_path": manifest, "target": {"name": name}, "executable": program, "profile": profile})
                .to_string()
        };
        let mut artifacts = artifact("testing/sim", "millrace-sim", &self.script("simulator", SIMULATOR));
        artifacts += &artifact("bench", "millrace-bench", Path::new("true"));
        let cores = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../core")).unwrap();
        let cores = cores.map(|entry| format!("core/{}", entry.unwrap().file_name().display()));
        let others = ["storage", "testing/sim", "apps/adoption/core", "apps/backup/core", "apps/registry"];
        for folder in cores.chain(others.map(String::from)) {
            self.write(&format!("{folder}/src/mutation.rs"), "pub enum Mutation {\n    KeepSilent,\n}\n");
            let library = match folder.as_str() {
                "apps/adoption/core" => "millrace_mirror".to_owned(),
                "apps/backup/core" => "millrace_backup".to_owned(),
                "apps/registry" => "millrace_app_registry".to_owned(),
                other => format!("millrace_{}", other.rsplit('/').next().unwrap()),
            };
            artifacts
                .extend([library.as_str(), "cluster", "storage", "seeds"].map(|name| artifact(&folder, name, &tests)));
        }
        self.set("artifacts", &artifacts);
        let manifest = self.root.join("core/raft/Cargo.toml");
        let raft = json!({"name": "millrace-raft", "manifest_path": manifest, "dependencies": [], "targets": []});
        self.set("metadata", &json!({"workspace_root": self.root, "packages": [raft]}).to_string());
        self.script("cargo", CARGO);
        self.script("go", "");
    }

    /// Creates a program. `install` writes it, since a file that this process has open for writing leaks into the
    /// children of other tests, and cannot be started meanwhile.
    pub(crate) fn script(&self, name: &str, text: &str) -> PathBuf {
        self.set("script", &format!("#!/bin/sh\n{text}\n"));
        assert!(Command::new("install").current_dir(&self.fake).args(["script", name]).status().unwrap().success());
        self.fake.join(name)
    }

    /// Returns the option for a binary that says that it is of the present commit, with `mark` behind the hash.
    pub(crate) fn binary(&self, mark: &str) -> String {
        let version = format!("echo 'millrace 1.0.0 (commit {}{mark})'", self.git("rev-parse HEAD"));
        format!("--binary {}", self.script("millrace", &version).display())
    }

    pub(crate) fn set(&self, name: &str, text: &str) {
        fs::write(self.fake.join(name), text).unwrap();
    }

    /// Removes a file of the fake programs, and returns its text.
    pub(crate) fn take(&self, name: &str) -> String {
        let text = fs::read_to_string(self.fake.join(name)).unwrap_or_default();
        let _missing = fs::remove_file(self.fake.join(name));
        text
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        let path = self.root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    pub(crate) fn read(&self, path: &str) -> String {
        fs::read_to_string(self.root.join(path)).unwrap()
    }

    pub(crate) fn commit(&self) {
        self.git("add --all");
        self.git("commit --quiet --message change");
    }

    pub(crate) fn change(&self, path: &str, text: &str) {
        self.write(path, text);
        self.commit();
    }

    /// Returns a command that neither the user's configuration of git nor a surrounding repository affects.
    pub(crate) fn command(&self, program: &str, line: &str) -> Command {
        let mut command = Command::new(program);
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"GIT_")) {
            command.env_remove(name);
        }
        command.envs([("GIT_CONFIG_GLOBAL", "/dev/null"), ("GIT_CONFIG_NOSYSTEM", "1")]);
        command.current_dir(&self.root).args(line.split_whitespace());
        command
    }

    #[track_caller]
    pub(crate) fn git(&self, line: &str) -> String {
        let output = self.command("git", &format!("-c user.name=a -c user.email=a@b {line}")).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    #[track_caller]
    pub(crate) fn passes(&self, line: &str) -> String {
        self.xtask(line, true)
    }

    /// Checks that the command fails, and prints `text`.
    #[track_caller]
    pub(crate) fn fails(&self, line: &str, text: &str) -> String {
        let printed = self.xtask(line, false);
        assert!(printed.contains(text), "{printed}");
        printed
    }

    #[track_caller]
    fn xtask(&self, line: &str, passes: bool) -> String {
        let mut command = self.command(env!("CARGO_BIN_EXE_xtask"), line);
        command.env("CARGO_MANIFEST_DIR", self.root.join("xtask")).env("CARGO", self.fake.join("cargo"));
        command.env("PATH", format!("{}:{}", self.fake.display(), std::env::var("PATH").unwrap()));
        let output = command.env("FAKE", &self.fake).env_remove("CARGO_NET_OFFLINE").output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.success(), passes, "{line}: {printed}");
        printed
    }

    /// Returns the arguments for the whole check of the present commit.
    pub(crate) fn whole(&self) -> String {
        format!("release-check {}", self.binary(""))
    }
}
