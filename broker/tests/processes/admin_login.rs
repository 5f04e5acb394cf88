//! Tests the HTTP interface with logins, ACLs and TLS, and its audit log.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use kafka_protocol::messages::DescribeLogDirsRequest;
use ring::signature::{Ed25519KeyPair, KeyPair};
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::pki::Ca;
use crate::common::users::initial_users;
use crate::common::{Broker, DEADLINE, commit, until};

/// A client of the HTTP interface, with the headers that it adds to each request.
#[derive(Clone)]
pub(crate) struct Http {
    pub(crate) address: SocketAddr,
    tls: Option<Arc<ClientConfig>>,
    pub(crate) headers: String,
}

/// A response. Its status is 0 if the connection ended without one.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: Value,
}

impl Http {
    pub(crate) fn to(broker: &Broker) -> Self {
        Self { address: broker.admin, tls: None, headers: String::new() }
    }

    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        Self { headers: format!("{}{name}: {value}\r\n", self.headers), ..self.clone() }
    }

    pub(crate) fn basic(&self, user: &str, password: &str) -> Self {
        self.with("Authorization", &format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
    }

    pub(crate) fn get(&self, path: &str) -> Answer {
        self.send("GET", path, &Value::Null)
    }

    /// Sends a request. A path without a leading slash is below `/api/v1/`.
    pub(crate) fn send(&self, method: &str, path: &str, body: &Value) -> Answer {
        let body = body.to_string();
        let base = if path.starts_with('/') { "" } else { "/api/v1/" };
        let host = if self.headers.contains("Host:") { String::new() } else { format!("Host: {}\r\n", self.address) };
        let kind = if self.headers.contains("Content-Type:") { "" } else { "Content-Type: application/json\r\n" };
        let request = format!(
            "{method} {base}{path} HTTP/1.1\r\n{host}{}Connection: close\r\n{kind}Content-Length: {}\r\n\r\n{body}",
            self.headers,
            body.len()
        );
        let socket = TcpStream::connect(self.address).expect("the interface listens");
        socket.set_read_timeout(Some(DEADLINE)).expect("set");
        let response = match self.tls.clone() {
            None => exchange(socket, &request),
            Some(config) => {
                let client = ClientConnection::new(config, self.address.ip().into()).expect("a client");
                exchange(StreamOwned::new(client, socket), &request)
            }
        };
        millrace_kit::openapi::check(method, &format!("{base}{path}"), &response);
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).map_or(0, |status| status.parse().expect("a status"));
        Answer { status, head: head.to_owned(), body: serde_json::from_str(body).unwrap_or_else(|_| body.into()) }
    }

    pub(crate) fn allow(&self, user: &str, operation: &str, kind: &str, name: &str) {
        let principal = format!("User:{user}");
        let acl = json!({"principal": principal, "operation": operation, "resource_type": kind, "resource_name": name});
        let answer = self.send("POST", "acls", &acl);
        assert_eq!(answer.status, 204, "{answer:?}");
    }

    /// Logs in as the console does. Returns a client with the cookie, and the CSRF token.
    pub(crate) fn log_in(&self, user: &str, password: &str) -> (Self, String) {
        let answer = self.send("POST", "session", &json!({"user": user, "password": password}));
        let cookie = answer.head.lines().find_map(|line| line.strip_prefix("set-cookie: __Host-")).expect("a cookie");
        let (cookie, attributes) = cookie.split_once("; ").expect("attributes");
        assert_eq!(attributes, "Path=/; Secure; HttpOnly; SameSite=Strict");
        let token = answer.body["csrf_token"].as_str().expect("a token").to_owned();
        (self.with("Cookie", &format!("other=é; __Host-{cookie}")), token)
    }
}

fn exchange(mut stream: impl Read + Write, request: &str) -> String {
    let mut response = Vec::new();
    // A server that refuses a request or a certificate may reset the connection.
    let _reset = stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_end(&mut response));
    String::from_utf8_lossy(&response).into_owned()
}

/// Returns the settings of a broker with ACLs, the super user `root` and the user `alice`. The tests' Kafka client is
/// anonymous, and may do everything.
pub(crate) fn settings(folder: &TempDir, protocol: &str) -> Vec<String> {
    vec![
        initial_users(folder.path(), &[("root", "root-secret"), ("alice", "alice-secret")]),
        format!("admin.security.protocol={protocol}"),
        format!("audit.log.file={}", folder.path().join("audit.log").display()),
        "authorizer.class.name=standard".to_owned(),
        "super.users=User:root;User:ANONYMOUS".to_owned(),
        "connection.failed.authentication.delay.ms=0".to_owned(),
        "offsets.topic.num.partitions=2".to_owned(),
        "offsets.topic.replication.factor=1".to_owned(),
    ]
}

fn start(folder: &TempDir, protocol: &str, more: &[&str]) -> Broker {
    let settings = settings(folder, protocol);
    let settings: Vec<&str> = settings.iter().map(String::as_str).chain(more.iter().copied()).collect();
    Broker::start(&folder.path().join("data"), &settings)
}

/// Returns a client for `root`, once the broker has created its first users.
pub(crate) fn root(outsider: &Http) -> Http {
    let root = outsider.basic("root", "root-secret");
    until("the users exist", || (root.get("session").status == 200).then_some(()));
    root
}

/// Stops the broker, and returns the lines of its audit log.
fn audited(broker: Broker, folder: &TempDir) -> Vec<Value> {
    assert!(broker.stop().success());
    let text = std::fs::read_to_string(folder.path().join("audit.log")).expect("an audit log");
    assert!(!text.contains("-secret"), "{text}");
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[track_caller]
fn assert_line(lines: &[Value], wanted: &Value) {
    let fields = wanted.as_object().expect("fields");
    assert!(lines.iter().any(|line| fields.iter().all(|(name, value)| line[name] == *value)), "{wanted}: {lines:#?}");
}

#[test]
fn every_route_refuses_unauthenticated_clients_and_users_without_rights() {
    let folder = tempdir().expect("a directory");
    let broker = start(&folder, "sasl_plaintext", &[]);
    let outsider = Http::to(&broker);
    let root = root(&outsider);
    let alice = outsider.basic("alice", "alice-secret");
    let mut client = broker.connect();
    assert_eq!(client.create_topic("hidden", 1, &[]), 0);
    commit(&mut client, "hidden", "hidden", 0, 0);
    let open = ["/", "/console.js", "/console.css", "/console/{folder}/{file}", "/health/live", "/health/ready"];
    let document = root.get("/openapi.json").body;
    let paths = document["paths"].as_object().expect("paths").iter();
    let routes = paths.flat_map(|(path, item)| item.as_object().expect("methods").keys().map(move |one| (one, path)));
    let mut routes: Vec<(String, &str)> = routes.map(|(method, path)| (method.to_uppercase(), &**path)).collect();
    routes.sort_by_key(|(method, _)| method == "DELETE");
    for (method, template) in routes {
        let send = |client: &Http, name: &str| {
            let path = template.replace("{name}", name).replace("{id}", name).replace("{partition}", "0");
            let path =
                path.replace("{folder}/{file}", "shared/api.js").replace("{subject}", name).replace("{version}", "1");
            let takes_body = document["paths"][template][method.to_lowercase()].get("requestBody").is_some();
            let body = match template.strip_prefix("/api/v1/queues/{id}") {
                Some("/acknowledge") => json!({"receipt": "x", "outcome": "accept"}),
                Some("/renew") => json!({"receipt": "x"}),
                None if takes_body => json!({"name": name}),
                _ => json!({}),
            };
            client.send(&method, &path.replace("{number}", "1").replace("/keys/", "/keys/a/b"), &body)
        };
        let expected = match (&*method, template.trim_start_matches("/api/v1")) {
            (_, path) if open.contains(&path) => (200, 200),
            ("POST", "/session") => (400, 400),
            ("DELETE", "/session") => (401, 204),
            ("GET", "/quotas") => (401, 200),
            ("GET", "/session" | "/openapi.json" | "/topics" | "/groups" | "/queues" | "/transactions") => (401, 200),
            (_, path) if path.starts_with("/registry") => (401, 404),
            _ => (401, 403),
        };
        let existing = send(&alice, "hidden");
        let missing = send(&alice, "absent");
        assert_eq!((send(&outsider, "hidden").status, existing.status), expected, "{method} {template}: {existing:?}");
        if !open.contains(&template) && template != "/openapi.json" {
            assert_eq!(existing.body.to_string().replace("hidden", "absent"), missing.body.to_string());
            assert!(!missing.body.to_string().contains("hidden"), "{method} {template}: {missing:?}");
        }
        // The body of a tail has no end, and the routes of the REST Proxy take only their own content types.
        let is_tail = template.ends_with("/tail");
        let answer =
            if is_tail { root.send("HEAD", "topics/hidden/tail", &Value::Null) } else { send(&root, "hidden") };
        let is_proxy = template.starts_with("/topics/") && answer.status == 415;
        assert!(is_proxy || matches!(answer.status, 200..300 | 400 | 404 | 409), "{method} {template}: {answer:?}");
    }
    assert_eq!(alice.get("/api/v1/%63luster").status, 403, "another spelling of a path is the same route");
    let lines = audited(broker, &folder);
    let of_alice = json!({"principal": "User:alice", "listener": "admin", "host": "127.0.0.1", "decision": "denied"});
    assert_line(&lines, &of_alice);
    assert_line(&lines, &json!({"principal": "User:alice", "request": "CreateTopics", "decision": "denied"}));
    assert_line(&lines, &json!({"principal": "User:ANONYMOUS", "request": "GET /metrics", "decision": "login_failed"}));
    assert_line(&lines, &json!({"principal": "User:root", "change": "deleted topic hidden"}));
    assert_line(&lines, &json!({"request": "POST /api/v1/cluster/finalize", "decision": "allowed"}));
    assert_line(&lines, &json!({"request": "GET /api/v1/topics/hidden/records", "decision": "allowed"}));
    assert_line(&lines, &json!({"request": "PUT /api/v1/topics/hidden/keys/", "decision": "allowed"}));
}

#[test]
fn a_user_sees_on_every_broker_what_its_acls_allow() {
    let folder = tempdir().expect("a directory");
    let mut settings = settings(&folder, "SASL_PLAINTEXT");
    settings.retain(|setting| !setting.starts_with("audit"));
    let topics = ["mine", "other"].map(|name| SharedTopic { name, partitions: 2, configs: &[] });
    let cluster = Cluster::start(2, &topics, &settings.iter().map(String::as_str).collect::<Vec<_>>());
    let outsider = Http::to(cluster.broker(1));
    let root = root(&outsider);
    let alice = outsider.basic("alice", "alice-secret");
    until("a record", || (1..=2).find_map(|id| cluster.broker(id).connect().produce("other", 0, &["x"]).ok()));
    // The hashes of these names put a visible and a hidden group into each partition of `__consumer_offsets`.
    for (group, topic) in [("a", "mine"), ("a", "other"), ("b", "mine"), ("c", "mine"), ("d", "mine")] {
        commit(&mut coordinator(&cluster, group), group, topic, 0, 0);
    }
    for (kind, name) in [("topic", "mine"), ("group", "a"), ("group", "b")] {
        root.allow("alice", "read", kind, name);
    }
    let names = |list: &Value, key: &str| -> Vec<Value> {
        list.as_array().into_iter().flatten().map(|item| item[key].clone()).collect()
    };
    for id in [1, 2] {
        let alice = Http { address: cluster.broker(id).admin, ..alice.clone() };
        until("both brokers have the ACLs", || {
            (names(&alice.get("groups").body["groups"], "id").len() > 1).then_some(())
        });
        assert_eq!(names(&alice.get("groups").body["groups"], "id"), ["a", "b"]);
        assert_eq!(names(&alice.get("groups/a").body["offsets"], "topic"), ["mine"]);
        assert_eq!(names(&alice.get("topics?internal=true").body, "name"), ["mine"]);
    }
    assert_eq!(names(&root.get("groups").body["groups"], "id").len(), 4);
    samples_leave_out_what_the_acls_hide(&root, &alice);
    assert_eq!(alice.get("topics/mine").body["configs"], json!([]));
    assert_eq!(
        ["mine/partitions", "mine/explain", "other/explain"].map(|it| alice.get(&format!("topics/{it}")).status),
        [200, 200, 403]
    );
    root.allow("alice", "describe", "cluster", "kafka-cluster");
    let session = alice.get("session?topic=mine").body;
    assert_eq!((&session["role"], &session["topic_operations"]), (&json!("observer"), &json!(["READ", "DESCRIBE"])));
    assert_eq!((alice.get("topics/mine/explain").status, alice.get("/metrics").status), (200, 200));
    assert_eq!(alice.send("POST", "cluster/finalize", &Value::Null).body["error"], "CLUSTER_AUTHORIZATION_FAILED");
    // `%6D` is `m`. `%%36%44` is `%6D`, and is not decoded again.
    let statuses = ["%6Dine", "%%36%44ine"].map(|name| alice.get(&format!("topics/{name}/explain")).status);
    assert_eq!(statuses, [200, 403], "the ACLs of the decoded name apply");

    cluster.broker(2).send(rustix::process::Signal::KILL);
    until("the majority is lost", || alice.get("/health/ready").body.get("reason").map(drop));
    assert_eq!(outsider.get("/health/ready").body, json!({"status": "not ready"}));
}

/// The group `a` also reads the topic `other`, whose record must not count for alice.
fn samples_leave_out_what_the_acls_hide(root: &Http, alice: &Http) {
    let rows = |client: &Http| client.get("groups").body["groups"].clone();
    // A broker that has just started has no trend: it stores no sample before its clock is confirmed (rule V10).
    let is_stored = |row: &Value, lag: i64| row["lag"] == lag && row["trend"] != json!([]);
    until("a sample with the record", || (is_stored(&rows(root)[0], 1) && is_stored(&rows(root)[1], 0)).then_some(()));
    let a = &rows(alice)[0];
    let b = &rows(alice)[1];
    assert_eq!((&a["lag"], &a["topics"], &a["trend"]), (&json!(0), &json!(["mine"]), &json!([])), "{a}");
    assert_ne!(b["trend"], json!([]), "{b}");
    let has_points = |client: &Http, group: &str| {
        let history = client.get(&format!("history?group={group}&range=24h")).body;
        history["series"]["lag"].as_array().expect("points").iter().any(Value::is_number)
    };
    until("the points", || (has_points(root, "a") && has_points(alice, "b")).then_some(()));
    assert!(!has_points(alice, "a"));
    assert_eq!(["history?group=c", "history?topic=other"].map(|path| alice.get(path).status), [403; 2]);
    let reset =
        |topic: &str| alice.send("PATCH", "groups/a/offsets", &json!({"to": "0", "topics": [topic], "dry_run": true}));
    assert_eq!(["mine", "other", "absent"].map(|topic| reset(topic).status), [200, 403, 403]);
}

#[test]
fn a_broker_on_a_new_disk_allows_nothing_before_it_has_the_acls() {
    let mut cluster =
        Cluster::start(3, &[], &["authorizer.class.name=standard", "allow.everyone.if.no.acl.found=true"]);
    until("the cluster is finalized", || {
        (Http::to(cluster.broker(1)).get("cluster/status").body["finalized"] == true).then_some(())
    });
    // The first ACL of the cluster closes it to everybody else.
    Http::to(cluster.broker(1)).allow("bob", "all", "cluster", "kafka-cluster");
    cluster.kill(3);
    std::fs::remove_dir_all(cluster.directory(3)).expect("removed");
    [1, 2].into_iter().for_each(|id| cluster.broker(id).pause());
    cluster.restart(3);
    let http = Http::to(cluster.broker(3));
    let mut client = cluster.broker(3).connect();
    client.send(&DescribeLogDirsRequest::default(), 4);
    assert_eq!(["acls", "topics", "/health/live"].map(|path| http.get(path).status), [503, 503, 200]);
    [1, 2].into_iter().for_each(|id| cluster.broker(id).resume());
    let refused = millrace_types::ErrorCode::ClusterAuthorizationFailed.code();
    assert_eq!((client.receive::<DescribeLogDirsRequest>(4).1.error_code, http.get("acls").status), (refused, 403));
}

pub(crate) fn coordinator(cluster: &Cluster, group: &str) -> crate::common::Client {
    let request = kafka_protocol::messages::FindCoordinatorRequest::default().with_key(crate::common::text(group));
    let found = || usize::try_from(cluster.broker(1).connect().call(&request, 3).node_id.0).ok();
    cluster.broker(until("the group has a coordinator", found)).connect()
}

#[test]
fn a_session_needs_its_csrf_token_and_ends_with_its_password() {
    let folder = tempdir().expect("a directory");
    let ca = Ca::new("ca");
    let keystore = format!("ssl.keystore.location={}", ca.server().write(&folder.path().join("broker.pem")).display());
    let broker = start(&folder, "SASL_SSL", &[&keystore, "admin.host.names=console.example"]);
    let origin = format!("https://{}", broker.admin);
    assert!(broker.banner.contains(&format!("admin on {origin}")), "{:?}", broker.banner);
    assert_eq!(Http::to(&broker).get("/").body["error"], "HTTPS_REQUIRED");
    let outsider = Http { tls: Some(ca.client_config(None)), ..Http::to(&broker) };
    let root = root(&outsider);
    let wrong = outsider.basic("root", "no-secret").get("topics");
    let unknown = outsider.basic("x", "y").get("topics");
    assert_eq!((wrong.status, &wrong.body), (401, &unknown.body));
    assert!(wrong.head.contains("www-authenticate: Basic") && wrong.head.contains("cache-control: no-store"));
    assert!(!outsider.with("Sec-Fetch-Mode", "navigate").get("topics").head.contains("Basic"));
    let by_name = |name: &str| root.with("Host", name).get("topics").status;
    assert_eq!((by_name("console.example"), by_name("evil.example")), (200, 403));

    let (browser, token) = outsider.log_in("root", "root-secret");
    let own = browser.with("Origin", &origin);
    let other_token = outsider.log_in("root", "root-secret").1;
    let create = |client: &Http| client.send("POST", "topics", &json!({"name": "t"})).status;
    let with_token = browser.with("X-CSRF-Token", &token);
    let foreign = [with_token.with("Origin", "https://evil.example"), root.with("Origin", "null")];
    let refused = [&own, &own.with("X-CSRF-Token", &other_token), &with_token, &foreign[0], &foreign[1]];
    assert_eq!(refused.map(create), [403; 5]);
    let console = own.with("X-CSRF-Token", &token);
    assert_eq!((create(&console), browser.get("topics").status), (201, 200));
    assert_eq!((console.send("DELETE", "session", &Value::Null).status, browser.get("topics").status), (204, 401));

    let statuses = |clients: &[&Http]| clients.iter().map(|one| one.get("session").status).collect::<Vec<_>>();
    let old = outsider.basic("alice", "alice-secret");
    let old_session = outsider.log_in("alice", "alice-secret").0;
    assert_eq!(statuses(&[&old, &old_session]), [200, 200]);
    assert_eq!(root.send("POST", "users", &json!({"name": "alice", "password": "new-secret"})).status, 204);
    let new = outsider.basic("alice", "new-secret");
    let new_session = outsider.log_in("alice", "new-secret").0;
    assert_eq!(statuses(&[&old, &old_session, &new, &new_session]), [401, 401, 200, 200]);
    assert_eq!(root.send("DELETE", "users/alice", &Value::Null).status, 204);
    assert_eq!(statuses(&[&new, &new_session]), [401, 401]);
    assert_line(&audited(broker, &folder), &json!({"decision": "login_failed", "mechanism": "HTTP", "user": "root"}));
}

#[test]
fn a_certificate_is_a_login_and_stalled_handshakes_keep_nobody_out() {
    let folder = tempdir().expect("a directory");
    let ca = Ca::new("ca");
    let keystore = format!("ssl.keystore.location={}", ca.server().write(&folder.path().join("broker.pem")).display());
    let truststore = format!("ssl.truststore.location={}", ca.write(&folder.path().join("ca.pem")).display());
    let rules = "ssl.principal.mapping.rules=RULE:^CN=([a-z]+),.*$/$1/";
    let broker = start(&folder, "SSL", &[&keystore, &truststore, rules, "ssl.client.auth=required"]);
    let showing = |identity| Http { tls: Some(ca.client_config(identity)), ..Http::to(&broker) };
    let identities = [ca.client("root"), ca.client("alice"), ca.client("007"), Ca::new("other").client("root")];
    let [root, alice, unmapped, forged] = identities.each_ref().map(|identity| showing(Some(identity)));
    assert_eq!(alice.basic("root", "root-secret").get("session").body["principal"], "User:alice");
    let statuses = [&root, &alice, &forged, &showing(None)].map(|client| client.get("cluster").status);
    assert_eq!(statuses, [200, 403, 0, 0]);
    assert!(matches!(unmapped.get("cluster").status, 0 | 403));
    assert_eq!(root.with("Origin", "https://evil.example").send("POST", "topics", &json!({"name": "t"})).status, 403);

    until("a request is served while stalled connections fill every place", || {
        let _stalled: Vec<TcpStream> = (0..300).map(|_| TcpStream::connect(broker.admin).expect("accepted")).collect();
        root.get("/metrics").body.as_str()?.contains("\nmillrace_http_connections_evicted_total ").then_some(())
    });
    assert_line(
        &audited(broker, &folder),
        &json!({"decision": "login_failed", "mechanism": "TLS", "listener": "admin"}),
    );
}

#[test]
fn a_token_is_a_login_and_may_manage_acls_and_quotas() {
    let folder = tempdir().expect("a directory");
    let key = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("a key");
    let jwk = json!({"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": URL_SAFE_NO_PAD.encode(key.public_key())});
    let jwks = folder.path().join("jwks.json");
    std::fs::write(&jwks, json!({"keys": [jwk]}).to_string()).expect("written");
    let url = format!("sasl.oauthbearer.jwks.endpoint.url={}", jwks.display());
    let claims = ["sasl.oauthbearer.expected.issuer=idp", "sasl.oauthbearer.expected.audience=millrace"];
    let only_tokens = "listener.name.admin.sasl.enabled.mechanisms=OAUTHBEARER";
    let broker = start(&folder, "SASL_PLAINTEXT", &[&url, claims[0], claims[1], only_tokens]);
    let bearer = |audience: &str| {
        let claims = json!({"sub": "root", "iss": "idp", "aud": audience, "exp": 9_000_000_000_u64});
        let signed = [json!({"alg": "EdDSA", "kid": "k"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let signature = URL_SAFE_NO_PAD.encode(key.sign(signed.join(".").as_bytes()));
        Http::to(&broker).with("Authorization", &format!("Bearer {}.{signature}", signed.join(".")))
    };
    let root = bearer("millrace");
    let with_password = Http::to(&broker).basic("root", "root-secret");
    until("the users exist", || (root.get("users").body[1]["name"] == "root").then_some(()));
    assert_eq!([bearer("another").get("users").status, with_password.get("users").status], [401, 401]);

    root.allow("bob", "read", "topic", "a b");
    let acl = "acls?principal=User:bob&operation=READ&resource_type=TOPIC&resource_name=a+b";
    assert_eq!(root.get("acls").body[0]["resource_name"], "a b");
    let delete = |path: &str| root.send("DELETE", path, &Value::Null).status;
    assert_eq!([delete("acls"), delete(acl), delete(acl), delete("users/nobody")], [400, 204, 404, 404]);
    let quota =
        |limit: Value| json!({"entity": {"user": "bob", "client-id": null}, "quotas": {"producer_byte_rate": limit}});
    for (limit, status, listed) in [(json!(9.0), 204, 1), (json!(-1), 400, 1), (Value::Null, 204, 0)] {
        assert_eq!(root.send("PATCH", "quotas", &quota(limit)).status, status);
        assert_eq!(root.get("quotas").body, json!(vec![quota(json!(9.0)); listed]));
    }
}

#[test]
fn without_a_login_the_acls_of_the_anonymous_user_apply() {
    let folder = tempdir().expect("a directory");
    let broker = Broker::start(&folder.path().join("acls"), &["authorizer.class.name=standard"]);
    assert_eq!(
        ["/health/ready", "cluster", "/metrics"].map(|path| Http::to(&broker).get(path).status),
        [200, 403, 403]
    );
    let listener = "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT";
    Broker::start(&folder.path().join("open"), &[listener]).logged("every process on this machine can administer");
}
