//! `millrace secure` and `--secure`: one switch for a new broker, and three rounds of restarts for a running cluster.

use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;

use millrace_client::Security;

use crate::common::joined::Joined;
use crate::common::numbers::{self, PARTITIONS, Progress, TOPIC};
use crate::common::{Broker, Starting, command, lasting_address, program, until};

/// The directory of `millrace secure`.
struct Secured(tempfile::TempDir);

impl Secured {
    fn new() -> Self {
        let secured = Self(tempfile::tempdir().expect("a directory"));
        succeeded(&secured.run(&[]));
        secured
    }

    fn run(&self, arguments: &[&str]) -> Output {
        program().arg("secure").arg(self.0.path()).args(arguments).output().expect("it runs")
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).expect(name)
    }

    fn password(&self) -> String {
        let settings = self.read("clients/admin.librdkafka.conf");
        settings.lines().find_map(|line| line.strip_prefix("sasl.password=")).expect("a password").to_owned()
    }

    /// Runs a command of the binary as the administrator. `words` are separated by spaces.
    fn as_administrator(&self, bootstrap: &str, words: &str) -> Output {
        let mut command = program();
        command.args(words.split(' ')).args(["--bootstrap", bootstrap]).stdin(Stdio::null());
        command.env("MILLRACE_CLIENT_CONFIG", self.path("clients/admin.properties")).output().expect("it runs")
    }
}

fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn failed(output: &Output) -> String {
    assert!(!output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

#[test]
fn a_second_run_keeps_every_secret_and_renews_only_when_asked() {
    let secured = Secured::new();
    let kept = ["authority.pem", "cluster.key", "users.json", "clients/admin.properties"];
    let before = kept.map(|name| secured.read(name));
    let first = secured.read("brokers/localhost/broker.pem");
    let said = succeeded(&secured.run(&["--broker", "B2.example:9092,10.0.0.2", "--client", "app"]));
    assert!(said.contains("ssl.ca.location=") && said.contains("sasl.jaas.config="), "{said}");
    assert!(!said.contains(&secured.password()), "{said}");
    assert_eq!(secured.read("brokers/b2.example/cluster.key"), secured.read("brokers/localhost/cluster.key"));
    let second = secured.read("brokers/b2.example/broker.pem");
    succeeded(&secured.run(&["--broker", "b2.example"]));
    assert_eq!(
        [secured.read("brokers/localhost/broker.pem"), secured.read("brokers/b2.example/broker.pem")],
        [first.clone(), second.clone()]
    );
    succeeded(&secured.run(&["--renew"]));
    assert_ne!(secured.read("brokers/localhost/broker.pem"), first);
    assert_ne!(secured.read("brokers/b2.example/broker.pem"), second);
    assert_eq!(kept.map(|name| secured.read(name)), before);
    for file in files_in(secured.0.path()).iter().filter(|file| !file.ends_with("ca.pem")) {
        assert_eq!(file.metadata().expect("a file").permissions().mode() & 0o077, 0, "{}", file.display());
    }
    assert!(failed(&secured.run(&["--administrator", "other"])).contains("millrace user add"));
    std::fs::remove_file(secured.path("authority.pem")).expect("removed");
    assert!(failed(&secured.run(&[])).contains("put it back"));
}

#[test]
fn one_switch_secures_a_broker_and_no_secret_is_left_in_clear() {
    let secured = Secured::new();
    let data = tempfile::tempdir().expect("a directory");
    let wrong = command(data.path(), &[&format!("security.dir={}", secured.path(""))]).output().expect("it runs");
    assert!(failed(&wrong).contains("own folder in brokers/"));
    let mut serve = command(data.path(), &["log.level=trace", "log.segment.initial.bytes=65536"]);
    serve.args(["--secure", &secured.path("brokers/localhost")]);
    let broker = Starting::run(serve).ready();
    let address = broker.address.to_string();
    for words in ["user add ANONYMOUS --generate", "user add * --generate", "user list --user "] {
        failed(&secured.as_administrator(&address, words));
    }
    succeeded(&secured.as_administrator(&address, "topic create orders"));
    let outsider = program().args(["topic", "list", "--bootstrap", &address]).output().expect("it runs");
    assert!(failed(&outsider).contains("TLS"), "{}", failed(&outsider));
    let added = succeeded(&secured.as_administrator(&address, "user add alice --generate --json"));
    let added: serde_json::Value = serde_json::from_str(&added).expect("JSON");
    until("the audit log has the new user", || {
        std::fs::read_to_string(data.path().join("audit.log")).ok().filter(|log| log.contains("alice"))
    });
    assert!(succeeded(&secured.as_administrator(&address, "cluster status")).contains("acceptors: broker 1;"));
    let mut alice = program();
    alice.args(["cluster", "finalize", "--bootstrap", &address, "--user", "alice"]);
    alice.args(["--tls-ca", &secured.path("clients/ca.pem")]);
    let refusal = failed(
        &alice.env("MILLRACE_PASSWORD", added["password"].as_str().expect("a password")).output().expect("it runs"),
    );
    assert!(refusal.contains("User:alice") && refusal.contains("ALTER"), "{refusal}");
    let key = secured.read("brokers/localhost/broker.pem");
    let key = key.lines().skip_while(|line| !line.contains("PRIVATE KEY")).nth(1).expect("a key");
    let password = secured.password();
    let cluster_key = secured.read("cluster.key");
    let secrets = [password.as_str(), added["password"].as_str().expect("a password"), cluster_key.trim(), key];
    let mut texts = vec![broker.banner.join("\n"), broker.log().join("\n")];
    let join = until("the banner ends", || broker.later_output().into_iter().find(|line| line.contains("--join")));
    assert!(join.contains(&format!("--secure {}", secured.path("brokers/localhost"))), "{join}");
    assert!(broker.stop().success());
    let forgetful = Broker::start(data.path(), &[]);
    forgetful.logged("authorizer.class.name=standard");
    assert_eq!(forgetful.http("GET", "/metrics", "").0, 403, "the ACLs outlast the flag");
    forgetful.kill();
    let open = Broker::start(data.path(), &["authorizer.class.name=none"]);
    open.logged("this broker checks no permissions");
    let (_, metrics) = open.http("GET", "/metrics", "");
    for zero in ["millrace_peer_plain_connections 0", "millrace_connections_anonymous{listener=\"PLAINTEXT\"} 0"] {
        assert!(metrics.contains(zero), "{zero}");
    }
    open.kill();
    let read = |file: &PathBuf| String::from_utf8_lossy(&std::fs::read(file).expect("readable")).into_owned();
    texts.extend(files_in(data.path()).iter().map(read));
    assert!(texts.iter().filter(|text| text.contains("alice")).count() >= 2, "the journal and the audit log are read");
    assert!(!secrets.iter().any(|secret| texts.iter().any(|text| text.contains(secret))));
}

/// Restarts the brokers in turn with `--secure`, and checks that the producer goes on after each.
fn roll(cluster: &mut Joined, secured: &Secured, progress: &Progress, settings: impl Fn(usize) -> Vec<String>) {
    for place in cluster.running() {
        let mut arguments = vec!["--secure".to_owned(), secured.path("brokers/localhost")];
        arguments.extend(settings(place).into_iter().flat_map(|setting| ["--set".to_owned(), setting]));
        assert!(cluster.take(place).stop().success());
        cluster.run(place, &[], &arguments.iter().map(String::as_str).collect::<Vec<_>>());
        progress.await_acknowledged(progress.await_acknowledged(0) + 2_000);
    }
}

#[test]
fn a_running_cluster_is_secured_broker_by_broker_and_loses_no_record() {
    let secured = Secured::new();
    let mut cluster = Joined::start(3, &["auto.create.topics.enable=false"]);
    let open: Vec<String> = cluster.bootstrap().split(',').map(str::to_owned).collect();
    let closed = [(); 3].map(|()| lasting_address());
    let old = open.join(",");
    let new = closed.join(",");
    let create = format!("topic create {TOPIC} --partitions {PARTITIONS} --replication-factor 3");
    succeeded(&program().args(create.split(' ')).args(["--bootstrap", &old]).output().expect("it runs"));

    let progress = Arc::new(Progress::default());
    let anonymous = numbers::produce(&old, &progress);
    for peers in ["accept", "prefer"] {
        roll(&mut cluster, &secured, &progress, |place| {
            let listeners = format!("listeners=PLAINTEXT://{},SASL_SSL://{}", open[place - 1], closed[place - 1]);
            vec![listeners, format!("peer.tls={peers}"), "super.users=User:admin;User:ANONYMOUS".to_owned()]
        });
    }
    let (acknowledged, sent) = numbers::finish(&progress, anonymous);
    let administrator = Security::from_file(secured.path("clients/admin.properties")).expect("valid settings");
    numbers::check(&numbers::consume_with(&new, &administrator), &acknowledged, sent);

    succeeded(&secured.as_administrator(&new, &format!("topic delete {TOPIC}")));
    succeeded(&secured.as_administrator(&new, &create));
    let progress = Arc::new(Progress::default());
    let moved = numbers::produce_with(&new, &administrator, &progress);
    roll(&mut cluster, &secured, &progress, |place| vec![format!("listeners={}", closed[place - 1])]);
    let (acknowledged, sent) = numbers::finish(&progress, moved);
    numbers::check(&numbers::consume_with(&new, &administrator), &acknowledged, sent);
    assert!(open.iter().all(|address| TcpStream::connect(address).is_err()));
}
