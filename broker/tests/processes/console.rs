//! Tests the web console in a real browser: `cargo test -p millrace-broker --test processes console:: -- --ignored`.

use std::os::unix::fs::MetadataExt;
use std::process::Command;

use crate::common::Broker;
use tempfile::tempdir;

/// Returns the page at `path` after its scripts have run.
fn page(broker: &Broker, path: &str) -> String {
    let profile = tempdir().expect("a directory");
    let mut command = Command::new(std::env::var_os("CHROMIUM").unwrap_or_else(|| "chromium".into()));
    command.args([
        "--headless",
        "--disable-gpu",
        "--disable-background-networking",
        "--disable-sync",
        "--no-first-run",
    ]);
    command.arg(format!("--user-data-dir={}", profile.path().display()));
    // As root, Chromium only starts with this option.
    if profile.path().metadata().expect("is there").uid() == 0 {
        command.arg("--no-sandbox");
    }
    let output = command
        .args(["--virtual-time-budget=3000", "--dump-dom"])
        .arg(format!("http://{}/{path}", broker.admin))
        .output()
        .expect("Chromium runs; CHROMIUM names another program than `chromium`");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
#[ignore = "needs Chromium"]
fn the_console_shows_topics_and_groups() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["broker.rack=r<b>"]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("orders", 2, &[("retention.ms", "60000")]), 0);
    client.await_leaders("orders");
    client.produce("orders", 1, &["a", "b", "c"]).expect("taken");

    let overview = page(&broker, "");
    for shown in ["up to date", "this broker", r##"href="#/topics/orders""##, "No consumer has joined a group yet."] {
        assert!(overview.contains(shown), "{shown} is not in {overview}");
    }
    let topic = page(&broker, "#/topics/orders");
    for shown in ["<h1>orders</h1>", "2 partitions, 1 replica of each, 3 records", "<td>60000</td>", "Delete topic"] {
        assert!(topic.contains(shown), "{shown} is not in {topic}");
    }
    assert!(topic.contains("All partitions are healthy."), "{topic}");
    let cluster = page(&broker, "#/cluster");
    for shown in ["<h1>Cluster</h1>", "<td>data, acceptor</td>", "<td>r&lt;b&gt;</td>", "There has been none."] {
        assert!(cluster.contains(shown), "{shown} is not in {cluster}");
    }
    let missing = page(&broker, "#/groups/none");
    assert!(missing.contains("there is no group none"), "{missing}");
}

#[test]
#[ignore = "needs Chromium"]
fn the_console_shows_only_a_login_or_what_the_acls_allow() {
    let directory = tempdir().expect("a directory");
    let closed = Broker::start(&directory.path().join("closed"), &["admin.security.protocol=SASL_PLAINTEXT"]);
    let login = page(&closed, "#/cluster");
    assert!(login.contains("<h1>Log in</h1>") && !login.contains("<table>"), "{login}");

    let limited = Broker::start(&directory.path().join("limited"), &["authorizer.class.name=standard"]);
    let overview = page(&limited, "");
    assert!(overview.contains("no topic that ANONYMOUS may see") && !overview.contains("New topic"), "{overview}");
    let refused = page(&limited, "#/security");
    assert!(refused.contains("<h1>Not allowed</h1>") && refused.contains("DESCRIBE on the cluster"), "{refused}");
}
