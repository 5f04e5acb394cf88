//! Tests the command line and the client library against a broker with TLS, logins and ACLs.

use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use millrace_client::TransactionConfig;
use millrace_client::kv::{LockConfig, StoreConfig};
use millrace_client::{ClientConfig, ClientError, ConsumerConfig, GroupOffsets, OffsetAndMetadata};
use millrace_client::{ProducerConfig, ProducerRecord, Sasl, Security, Tls, TopicPartition};
use tempfile::{TempDir, tempdir};

use crate::common::pki::Ca;
use crate::common::users::initial_users;
use crate::common::{Broker, DEADLINE, program};

/// A broker with the super user `root` and the user `alice`, and a folder with `ca.pem` and `root.properties`.
struct Secured {
    broker: Broker,
    folder: TempDir,
}

impl Secured {
    fn start(more: &[&str]) -> Self {
        let folder = tempdir().expect("a folder");
        let ca = Ca::new("ca");
        ca.write(&folder.path().join("ca.pem"));
        let keystore = format!("ssl.keystore.location={}", ca.server().write(&folder.path().join("b.pem")).display());
        let users = initial_users(folder.path(), &[("root", "root-secret"), ("alice", "alice-secret")]);
        let settings = [
            &keystore,
            &users,
            "admin.security.protocol=SASL_SSL",
            "authorizer.class.name=standard",
            "super.users=User:root",
            "connection.failed.authentication.delay.ms=0",
            "group.initial.rebalance.delay.ms=0",
            "offsets.topic.num.partitions=1",
            "transaction.state.log.num.partitions=1",
        ];
        let broker =
            Broker::start_at("SASL_SSL://127.0.0.1:0", &folder.path().join("data"), &[&settings, more].concat());
        let file = format!(
            "bootstrap.servers={}\nadmin.url=https://{}\nsecurity.protocol=SASL_SSL\nssl.ca.location=ca.pem\n\
             sasl.mechanism=PLAIN\nsasl.username=root\nsasl.password=root-secret\n",
            broker.address, broker.admin
        );
        std::fs::write(folder.path().join("root.properties"), file).expect("written");
        Self { broker, folder }
    }

    /// Runs a command with the settings of `root`, and checks its exit code. Returns all its output. `input` is both the
    /// standard input and the password of `--user`.
    fn run(&self, line: &str, input: &str, code: i32) -> String {
        let mut command = program();
        command.env("MILLRACE_CLIENT_CONFIG", self.folder.path().join("root.properties"));
        command.env("MILLRACE_PASSWORD", input).args(line.split(' '));
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("runs");
        // The command may exit without reading its input.
        let _unread = child.stdin.take().expect("piped").write_all(input.as_bytes());
        let output = child.wait_with_output().expect("it ends");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        text
    }

    fn expect(&self, line: &str, input: &str, code: i32, words: &str) {
        let text = self.run(line, input, code);
        assert!(text.contains(words), "{line}: {text}");
    }

    fn as_alice(&self) -> (Security, String) {
        let tls = Tls::new().ca_file(self.folder.path().join("ca.pem"));
        let security = Security::new().with_tls(tls).with_sasl(Sasl::scram_sha_256("alice", "alice-secret"));
        (security, self.broker.address.to_string())
    }
}

#[test]
fn an_administrator_manages_users_acls_and_quotas() {
    let it = Secured::start(&[]);
    it.expect("user add bob --password-stdin", "first\n", 0, "added bob");
    it.expect("user add User:bob --generate", "", 5, "exists already");
    it.expect("user list", "", 0, "bob    SCRAM-SHA-256,SCRAM-SHA-512  4096,4096");
    let changed = it.run("user password bob --generate", "", 0);
    let password = changed.trim_end().rsplit(' ').next().expect("a password");
    it.expect("topic list --user bob", "first", 5, "wrong user name or password");
    it.expect("produce t --user bob", password, 5, "topic t: Not authorized");
    it.expect("acl add --principal bob --producer --consumer --topic t", "", 0, "User:bob   ALLOW       WRITE");
    it.run("produce t --user bob", password, 0);
    it.expect("consume t --exit-at-end --user bob", password, 0, password);
    it.expect("acl delete --principal bob --dry-run", "", 0, "would delete");
    it.expect("acl delete --principal bob", "", 1, "Confirm with --yes");
    it.expect("acl delete --principal bob --yes --json", "", 0, r#""result":"deleted""#);
    it.expect("acl delete --all", "", 4, "no such ACL");

    it.run("quota set --principal bob --default-client-id --produce 10MB --request-time 50%", "", 0);
    it.run("quota delete --principal bob --default-client-id request-time", "", 0);
    let listed = r#"{"entity":{"client-id":null,"user":"bob"},"quotas":{"producer_byte_rate":10000000.0}}"#;
    it.expect("quota list --json", "", 0, listed);

    it.expect("cluster status --user bob", password, 5, "millrace acl add");
    it.run("acl add --principal bob --role viewer", "", 0);
    it.run("explain t --user bob", password, 0);
    it.expect("user delete bob nobody", "", 4, "deleted bob");
    it.expect("partition describe t 0 --user bob", password, 5, "password or token is wrong");

    it.expect(&format!("topic list --client-config= --bootstrap {}", it.broker.address), "", 3, "--tls-ca");
    it.expect(&format!("cluster status --client-config= --admin {}", it.broker.admin), "", 3, "needs HTTPS");
    it.expect("user password root --password-stdin", "other", 0, "changed root");
}

#[track_caller]
fn assert_denied<T: std::fmt::Debug>(outcome: Result<T, ClientError>, resource: &str) {
    let error = outcome.expect_err(resource);
    assert!(error.is_unauthorized() && !error.is_retriable(), "{error}");
    let causes = [format!("{resource}: Not authorized"), format!("needs DESCRIBE_CONFIGS on the {resource}")];
    assert!(causes.iter().any(|cause| error.to_string().contains(cause)), "{error}");
}

#[tokio::test]
async fn a_missing_permission_is_reported_with_its_resource() {
    let it = Secured::start(&[]);
    it.run("topic create hidden seen open", "", 0);
    it.run("acl add --principal alice --operation describe --topic seen --group known", "", 0);
    it.run("acl add --principal alice --producer --consumer --topic open --transactional-id mine", "", 0);
    let (security, address) = it.as_alice();
    let producing = || security.secure(ProducerConfig::new(&address));

    let producer = producing().connect().await.expect("connected");
    assert_denied(producer.send(ProducerRecord::to("hidden")).await, "topic hidden");
    assert_denied(producer.send(ProducerRecord::to("seen")).await.expect("buffered").await, "topic seen");

    for (topic, group, resource) in
        [("hidden", None, "topic hidden"), ("seen", None, "topic seen"), ("open", Some("g"), "group g")]
    {
        let config = ConsumerConfig { group_id: group.map(Into::into), ..ConsumerConfig::new(&address) };
        let consumer = security.secure(config).connect().await.expect("connected");
        let partition = TopicPartition::new(topic, 0);
        consumer.assign(std::slice::from_ref(&partition)).expect("assigned");
        match group {
            Some(_) => assert_denied(consumer.position(&partition).await, resource),
            None => consumer.seek(&partition, 0).expect("assigned"),
        }
        assert_denied(consumer.poll(DEADLINE).await, resource);
    }
    let config = ConsumerConfig { group_id: Some("known".into()), ..ConsumerConfig::new(&address) };
    let member = security.secure(config).connect().await.expect("connected");
    member.subscribe(&["open"]).expect("subscribed");
    assert_denied(member.poll(DEADLINE).await, "group known");

    let transactional = |id| producing().connect_transactional(TransactionConfig::new(id));
    assert_denied(transactional("theirs").await, "transactional id theirs");
    let mut producer = transactional("mine").await.expect("initialized");
    producer.begin().expect("begun");
    drop(producer.send(ProducerRecord::to("seen")).await.expect("buffered"));
    assert_denied(producer.commit().await, "topic seen");
    producer.abort().await.expect("aborted");
    producer.begin().expect("begun");
    let offset = OffsetAndMetadata { offset: 0, leader_epoch: -1, metadata: String::new() };
    let offsets = GroupOffsets::new("known", [(TopicPartition::new("open", 0), offset)].into());
    assert_denied(producer.send_offsets(offsets).await, "group known");

    let admin = security.secure(ClientConfig::new(&address)).connect().await.expect("connected");
    assert_denied(admin.delete_topics(&["seen"]).await.expect("answered").remove(0).1, "topic seen");
    assert_denied(admin.delete_groups(&["known"]).await.expect("answered").remove(0).1, "group known");
    assert_denied(admin.describe_quotas().await, "cluster");
}

#[tokio::test]
async fn records_stay_in_order_while_sessions_are_renewed() {
    let it = Secured::start(&["connections.max.reauth.ms=150"]);
    it.run("acl add --principal alice --producer --topic t", "", 0);
    let (security, address) = it.as_alice();
    let config = ProducerConfig { linger: Duration::from_millis(10), ..ProducerConfig::new(&address) };
    let producer = security.secure(config).connect().await.expect("connected");
    for number in 0..50 {
        let delivery = producer.send(ProducerRecord::to("t").partition(0)).await.expect("buffered");
        assert_eq!(delivery.await.expect("written").offset, number);
    }
}

#[tokio::test]
async fn a_store_logs_in_on_all_its_connections() {
    let it = Secured::start(&[]);
    it.run("acl add --principal alice --producer --consumer --topic kv", "", 0);
    let (security, address) = it.as_alice();
    assert_denied(security.secure(StoreConfig::new(&address, "hidden")).open().await, "topic hidden");
    let store = security.secure(StoreConfig::new(&address, "kv")).create().await.expect("created");
    let lock = store.acquire(LockConfig::new("lock", "alice", DEADLINE)).await.expect("acquired");
    let change = store.watch("lock", 0).await.expect("begun").next().await.expect("fetched");
    assert_eq!(change.token, Some(lock.token()));
}
