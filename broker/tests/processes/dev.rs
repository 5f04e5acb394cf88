//! `millrace dev`: its command, its faults, and that nothing stays behind.

mod aftermath;
mod steering;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

use millrace_kit::openapi::Transcript;
use millrace_kit::{DEADLINE, Process, Signal, binary, http, program, signal, until};
use rustix::process::{Pid, kill_process_group};
use serde_json::Value;

struct Dev {
    process: Process,
    addresses: Value,
    output: BufReader<std::io::PipeReader>,
    _transcript: Transcript,
}

impl Dev {
    fn start(command: &mut Command) -> Self {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        command.process_group(0).stdout(writer.try_clone().expect("a descriptor")).stderr(writer);
        let transcript = Transcript::of(command);
        let mut dev = Self {
            process: Process::start(command).expect("it runs"),
            addresses: Value::Null,
            output: BufReader::new(reader),
            _transcript: transcript,
        };
        // The command holds the pipe open until it gets other outputs.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        dev.addresses = serde_json::from_str(&dev.line("{")).expect("JSON");
        dev
    }

    fn line(&mut self, beginning: &str) -> String {
        let mut lines = (&mut self.output).lines().map_while(Result::ok).inspect(|line| println!("{line}"));
        lines.find(|line| line.starts_with(beginning)).expect("the line")
    }

    fn text(&self, field: &str) -> &str {
        self.addresses[field].as_str().expect("a field")
    }

    fn connect(&self, field: &str) -> TcpStream {
        TcpStream::connect(self.text(field).split('/').nth(2).expect("a URL")).expect("it listens")
    }

    fn http(&self, field: &str, method: &str, path: &str, body: &str) -> (u16, String) {
        if field != "control" {
            return http::checked_request(self.connect(field), DEADLINE, method, path, body).expect("a response");
        }
        let (_, text) =
            http::request(self.connect(field), DEADLINE, "GET", "/dev/openapi.json", "").expect("a response");
        let document: Value = serde_json::from_str(&text).expect("JSON");
        http::request_against(&document, self.connect(field), method, path, body).expect("a response")
    }

    /// Sends a request to the control port that must succeed.
    #[track_caller]
    fn control(&self, path: &str, body: &Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (status, answer) = self.http("control", "POST", &format!("/dev/{path}"), &body);
        assert!(status < 300, "{path}: {answer}");
        serde_json::from_str(&answer).expect("JSON")
    }

    fn client(&self, at: usize) -> millrace_kit::Client {
        let address = self.addresses["brokers"][at]["kafka"].as_str().expect("a broker");
        millrace_kit::Client::connect(address.parse().expect("an address"))
    }

    /// Runs a script in which `$0` is the binary, and returns its output.
    fn shell(&self, script: &str) -> String {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).arg(binary()).env("MILLRACE_BOOTSTRAP", self.text("bootstrap"));
        let output = command.output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn wait(&mut self) -> ExitStatus {
        self.process.wait(DEADLINE).expect("a child").expect("the process ends")
    }
}

#[test]
fn a_lost_response_duplicates_a_record_only_without_idempotence() {
    let dev = Dev::start(program().args(["dev", "--topic", "t"]).stdin(Stdio::null()));
    // `produce` is idempotent only with acks=all.
    for acks in ["1", "all"] {
        let fault = r#"{"api":"Produce","topic":"t","action":"disconnect-after"}"#;
        assert_eq!(dev.http("control", "POST", "/dev/faults", fault).0, 201);
        dev.shell(&format!(r#"echo {acks} | "$0" produce t --acks {acks}"#));
    }
    assert_eq!(dev.shell(r#""$0" consume t --exit-at-end"#), "1\n1\nall\n");
    assert_eq!(dev.http("control", "GET", "/dev/faults", "").1.matches(r#""hits":1"#).count(), 2);
    assert_eq!([(); 2].map(|()| dev.http("control", "DELETE", "/dev/faults/1", "").0), [200, 404]);
    assert_eq!(dev.http("control", "DELETE", "/dev/faults", "").1, "[]");
    assert_eq!(dev.http("registry", "GET", "/subjects", "").0, 200);
    assert_eq!(dev.http("admin", "GET", "/dev/faults", "").0, 404, "a broker has no such route");

    for headers in ["Host: page.example", "Host: localhost\r\nOrigin: https://page.example"] {
        let mut stream = dev.connect("control");
        let mut status = [0; 12];
        write!(stream, "POST /dev/brokers/1/stop HTTP/1.1\r\n{headers}\r\nContent-Length: 0\r\n\r\n").unwrap();
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 403");
    }
}

#[test]
fn a_stopped_broker_returns_with_its_port_and_its_records() {
    for brokers in ["1", "3"] {
        let mut command = program();
        command.args(["dev", "--exit-with-stdin", "--topic", "t:3", "--brokers", brokers]);
        let mut dev = Dev::start(command.stdin(Stdio::piped()));
        dev.shell(r#"echo kept | "$0" produce t"#);
        for (verb, listens) in [("stop", false), ("stop", false), ("start", true), ("start", true)] {
            assert_eq!(dev.http("control", "POST", &format!("/dev/brokers/1/{verb}"), "").0, 200);
            assert_eq!(TcpStream::connect(dev.addresses["brokers"][0]["kafka"].as_str().unwrap()).is_ok(), listens);
            if brokers == "3" || listens {
                assert_eq!(dev.shell(r#""$0" consume t --exit-at-end"#), "kept\n");
            }
        }
        if brokers == "3" {
            for step in ["1/stop", "2/stop", "3/stop", "3/start", "2/start", "1/start"] {
                assert_eq!(dev.http("control", "POST", &format!("/dev/brokers/{step}"), "").0, 200);
            }
            assert_eq!(dev.shell(r#""$0" consume t --exit-at-end"#), "kept\n");
        }
        assert_eq!(dev.http("control", "POST", "/dev/brokers/4/stop", "").0, 404);
        let (stdin, ..) = dev.process.pipes();
        drop(stdin);
        assert!(dev.wait().success() && !Path::new(dev.text("data_dir")).exists());
    }
}

#[test]
fn a_command_gets_the_addresses_and_decides_the_exit_code() {
    let folder = tempfile::tempdir().unwrap();
    let run = |args: &[&str]| program().env("TMPDIR", folder.path()).arg("dev").args(args).output().unwrap();
    let script =
        r#"echo x | "$0" produce t && "$0" consume t -g g -b -n 1 && "$0" partition describe t 0 >&2 && exit 42"#;
    let output = run(&["--topic", "t", "--", "sh", "-c", script, binary().to_str().unwrap()]);
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(42), &b"x\n"[..]), "{output:?}");
    assert_eq!(run(&["--", "./no-such-program"]).status.code(), Some(127));
    assert_eq!(run(&["--set", "num.partitions=many"]).status.code(), Some(1));
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn a_setting_that_kafka_refuses_gets_one_warning_or_is_refused() {
    let script = r#"for name in a b; do "$0" topic create $name --set segment.bytes=10000 || exit 42; done"#;
    let run = |flag: &str| {
        let output = program().args(["dev", flag, "--", "sh", "-c", script]).arg(binary()).output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr).into_owned();
        println!("{log}");
        let is_warning = |line: &&str| line.contains("Unlike Millrace, Kafka") && line.contains("segment.bytes=10000");
        (output.status.code(), log.lines().filter(is_warning).count())
    };
    assert_eq!(run("--brokers=3"), (Some(0), 1));
    assert_eq!(run("--strict"), (Some(42), 0));
}

/// Ends a `millrace dev` whose command has started a daemon.
fn leaves_nothing(target: &str, ending: Signal) {
    let mut command = if target == "parent" { Command::new("sh") } else { program() };
    if target == "parent" {
        command.args(["-c", r#""$@" </dev/null & wait"#, "sh"]).arg(binary());
    }
    command.args(["dev", "--", "sh", "-c", "setsid sleep 600 & echo pids $PPID $$ $!; exec sleep 600"]);
    let mut dev = Dev::start(command.stdin(Stdio::null()));
    let line = format!("{} {}", dev.line("pids"), dev.addresses["pid"]);
    let pids: Vec<u32> = line.split(' ').filter_map(|pid| pid.parse().ok()).collect();
    match target {
        "group" => {
            kill_process_group(Pid::from_raw(dev.process.id().cast_signed()).expect("a pid"), ending).expect("it runs")
        }
        "worker" => signal(pids[0], ending),
        "command" => signal(pids[1], ending),
        _ => signal(dev.process.id(), ending),
    }
    let status = dev.wait();
    assert_eq!(status.signal().or_else(|| Some(status.code()? - 128)), Some(ending.as_raw()), "{target}");
    let runs =
        |pid: &u32| std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "));
    until(target, || (!pids.iter().any(runs) && !Path::new(dev.text("data_dir")).exists()).then_some(()));
}

#[test]
fn eight_run_side_by_side_and_no_ending_leaves_anything_behind() {
    let asked = [Signal::INT, Signal::TERM, Signal::HUP].map(|ending| ("front", ending));
    let killed = ["front", "parent", "group", "worker", "command"].map(|target| (target, Signal::KILL));
    std::thread::scope(|scope| {
        for (target, ending) in asked.into_iter().chain(killed) {
            scope.spawn(move || leaves_nothing(target, ending));
        }
    });
}
