//! A broker with logins and ACLs, an administrator, and the teams red and blue.

use std::any::Any;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::common::users::initial_users;
use crate::common::{Broker, Client, DEADLINE, program, until};

/// The password of all users.
pub(super) const PASSWORD: &str = "one-for-all-teams";

/// How the walk tries one pool.
pub(super) struct Trial {
    /// Further settings of the broker.
    pub(super) settings: &'static [&'static str],
    /// Lets red ask for far more than the given size, and checks the effect. Returns whatever must stay open.
    pub(super) flood: fn(&Teams, usize) -> Box<dyn Any>,
    /// Checks that the given user can take something new from the pool.
    pub(super) work: fn(&Teams, &str),
}

pub(super) struct Teams {
    pub(super) broker: Broker,
    /// The data directory is `data` in here.
    pub(super) folder: TempDir,
    settings: Vec<String>,
}

impl Teams {
    /// Each team may do everything with the names that begin with its name and a dot.
    pub(super) fn start(more: &[&str]) -> Self {
        let folder = tempdir().expect("a folder");
        let users = initial_users(folder.path(), &["admin", "red", "blue"].map(|user| (user, PASSWORD)));
        let usual = [
            &users,
            "admin.security.protocol=SASL_PLAINTEXT",
            "authorizer.class.name=standard",
            "super.users=User:admin",
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            "memory.budget.bytes=64MiB",
            "connection.failed.authentication.delay.ms=0",
            "group.initial.rebalance.delay.ms=0",
            "offsets.topic.num.partitions=1",
            "transaction.state.log.num.partitions=1",
        ];
        let teams = Self::run(folder, usual.iter().chain(more).map(ToString::to_string).collect());
        for team in ["red", "blue"] {
            for kind in ["TOPIC", "GROUP", "TRANSACTIONAL_ID"] {
                let acl = json!({"principal": format!("User:{team}"), "operation": "ALL", "resource_type": kind,
                    "resource_name": format!("{team}."), "pattern_type": "PREFIXED"});
                teams.must("admin", "POST", "acls", &acl.to_string());
            }
        }
        teams
    }

    fn run(folder: TempDir, settings: Vec<String>) -> Self {
        let texts: Vec<&str> = settings.iter().map(String::as_str).collect();
        let broker = Broker::start_at("SASL_PLAINTEXT://127.0.0.1:0", &folder.path().join("data"), &texts);
        let teams = Self { broker, folder, settings };
        until("the users", || (teams.http("admin", "GET", "session", "").0 == 200).then_some(()));
        teams
    }

    /// Kills the broker, and starts it again.
    pub(super) fn restart(self) -> Self {
        self.broker.kill();
        Self::run(self.folder, self.settings)
    }

    /// A new name under the prefix of `user`.
    pub(super) fn fresh(&self, user: &str) -> String {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        format!("{user}.n{}", COUNT.fetch_add(1, Ordering::Relaxed))
    }

    /// A Kafka connection that has logged in.
    pub(super) fn wire(&self, user: &str) -> Client {
        self.try_wire(user).unwrap_or_else(|| panic!("{user} cannot log in"))
    }

    pub(super) fn try_wire(&self, user: &str) -> Option<Client> {
        let mut client = self.broker.connect();
        client.try_call(&SaslHandshakeRequest::default().with_mechanism("PLAIN".into()), 1)?;
        let login = SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0{PASSWORD}").into());
        (client.try_call(&login, 1)?.error_code == 0).then_some(client)
    }

    /// The header line with the login of `user`. The empty name has none.
    pub(super) fn authorization(user: &str) -> String {
        let login = STANDARD.encode(format!("{user}:{PASSWORD}"));
        if user.is_empty() { String::new() } else { format!("Authorization: Basic {login}\r\n") }
    }

    /// Sends an HTTP request, and reads nothing. A path without a leading slash is below `/api/v1/`.
    pub(super) fn send(&self, user: &str, method: &str, path: &str, body: &str) -> TcpStream {
        let address = self.broker.admin;
        let base = if path.starts_with('/') { "" } else { "/api/v1/" };
        let mut stream = TcpStream::connect(address).expect("the interface listens");
        stream.set_read_timeout(Some(DEADLINE)).expect("set");
        let request = format!(
            "{method} {base}{path} HTTP/1.1\r\nHost: {address}\r\n{}Connection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            Self::authorization(user),
            body.len()
        );
        // A broker that refuses may reset the connection.
        let _reset = stream.write_all(request.as_bytes());
        stream
    }

    /// Returns the status and the body. The status is 0 without a response.
    pub(super) fn http(&self, user: &str, method: &str, path: &str, body: &str) -> (u16, String) {
        let mut response = Vec::new();
        let _reset = self.send(user, method, path, body).read_to_end(&mut response);
        let response = String::from_utf8_lossy(&response);
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        (head.split(' ').nth(1).map_or(0, |status| status.parse().expect("a status")), body.to_owned())
    }

    /// Returns the body of a request that must succeed, as a string if it is not JSON.
    pub(super) fn must(&self, user: &str, method: &str, path: &str, body: &str) -> Value {
        let (status, answer) = self.http(user, method, path, body);
        assert!((200..300).contains(&status), "{user}: {method} {path}: {status} {answer}");
        serde_json::from_str(&answer).unwrap_or_else(|_| answer.into())
    }

    /// The sum of the series that begin with `name`, which may include all its labels.
    pub(super) fn metric(&self, name: &str) -> f64 {
        millrace_kit::http::metric(&self.http("admin", "GET", "/metrics", "").1, name)
    }

    /// Creates a topic unless it exists, and waits for its leaders.
    pub(super) fn topic(&self, user: &str, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let mut client = self.wire(user);
        let code = client.create_topic(name, partitions, configs);
        assert!(matches!(code, 0 | 36), "{user} creates {name}: {code}");
        client.await_leaders(name);
    }

    /// Returns the exit code and all output of a command.
    pub(super) fn cli(&self, user: &str, line: &str) -> (i32, String) {
        let path = self.folder.path().join(format!("{user}.properties"));
        let settings = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username={user}\n\
             sasl.password={PASSWORD}\n",
            self.broker.address
        );
        std::fs::write(&path, settings).expect("written");
        let output = program().env("MILLRACE_CLIENT_CONFIG", path).args(line.split(' ')).output().expect("it runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code().expect("no signal"), text)
    }
}
