//! The ids and ports of `millrace dev`, its use of the disk, and the control routes beside plain faults.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use millrace_kit::{api_versions, produce_request};
use serde_json::json;

use super::*;

fn dev(flags: &[&str]) -> Dev {
    Dev::start(program().arg("dev").args(flags).stdin(Stdio::null()))
}

/// Returns the bytes that the files below `folder` take.
fn allocated(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| Some(entry.metadata().ok()?.blocks() * 512 + allocated(&entry.path()));
    entries.filter_map(size).sum()
}

#[test]
fn killed_brokers_keep_their_records_and_their_files_take_no_space_ahead() {
    for (brokers, ids) in [("1", 0..1), ("3", 0..3)] {
        let dev = dev(&["--topic=t:1", "--set=node.id=0", "--brokers", brokers]);
        dev.shell(&format!(r#"yes {} | head -n 20000 | "$0" produce t"#, "x".repeat(999)));
        for verb in ["kill", "start"] {
            for id in ids.clone() {
                assert_eq!(dev.control(&format!("brokers/{id}/{verb}"), &Value::Null)["running"], verb == "start");
            }
        }
        assert_eq!(dev.shell(r#""$0" consume t --exit-at-end | wc -l"#).trim(), "20000");
        let bytes = allocated(&Path::new(dev.text("data_dir")).join("0"));
        assert!((20_000_000..26_000_000).contains(&bytes), "{bytes}");
    }
}

#[test]
fn a_paused_broker_answers_only_after_it_is_resumed_and_another_leads_meanwhile() {
    let dev = dev(&["--topic=t:1", "--brokers=3", "--set=peer.session.timeout.ms=500"]);
    let before = dev.client(0).metadata("t").partitions[0].leader_id.0;
    let leader = dev.control("topics/t/partitions/0/leader", &Value::Null)["leader"].as_u64().expect("an id") as usize;
    assert!(leader as i32 != before && dev.client(leader - 1).produce("t", 0, &["a"]) == Ok(0));
    assert_eq!(dev.control(&format!("brokers/{leader}/pause"), &Value::Null)["paused"], true);
    let mut waiting = TcpStream::connect(dev.addresses["brokers"][leader - 1]["kafka"].as_str().unwrap()).unwrap();
    waiting.write_all(&millrace_kit::frame(&api_versions(), 0, 1)).unwrap();
    let mut others = [leader % 3, (leader + 1) % 3].map(|at| dev.client(at));
    until("another leader", || others.iter_mut().find_map(|client| client.produce("t", 0, &["b"]).ok()));
    waiting.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
    assert!(waiting.read(&mut [0]).is_err(), "the connection is open and silent");
    dev.control(&format!("brokers/{leader}/resume"), &Value::Null);
    waiting.set_read_timeout(Some(DEADLINE)).unwrap();
    assert_eq!(waiting.read(&mut [0]).unwrap(), 1);
}

#[test]
fn a_fault_selects_a_partition_or_a_group_and_a_test_waits_for_it() {
    let dev = dev(&["--topic=t:2"]);
    let mut client = dev.client(0);
    let timeout = json!({"action": "error", "api": "Produce", "topic": "t", "partition": 1});
    let id = dev.control("faults", &timeout)["id"].clone();
    assert_eq!(client.produce("t", 0, &["a"]), Ok(0));
    assert_eq!(dev.http("control", "POST", &format!("/dev/faults/{id}/wait"), r#"{"timeout_ms": 0}"#).0, 504);
    let mut both = produce_request("t", 0, &["b"], -1);
    both.topic_data[0].partition_data.extend(produce_request("t", 1, &["c"], -1).topic_data.remove(0).partition_data);
    let answers = client.call(&both, 9).responses.remove(0).partition_responses;
    assert_eq!([answers[0].error_code, answers[1].error_code], [0, 7]);
    assert_eq!([0, 1].map(|partition| client.fetch_all("t", partition).len()), [2, 1]);
    assert_eq!(dev.control(&format!("faults/{id}/wait"), &Value::Null)["hits"], 1);

    dev.control(
        "faults",
        &json!({"action": "error", "error": "GROUP_AUTHORIZATION_FAILED", "group": "b", "count": -1}),
    );
    dev.shell(r#""$0" consume t -g a -b -n 1 && ! "$0" consume t -g b -b -n 1"#);
    let mut member = program();
    let _member = Process::start(member.args(["consume", "t", "-g", "a/c", "--bootstrap", dev.text("bootstrap")]));
    assert_eq!(dev.control("groups/a%2Fc/wait", &json!({"members": 1}))["state"], "Stable");
    for fault in [json!({"action": "delay", "partition": 0}), json!({"action": "delay", "api": "Fetch", "group": "a"})]
    {
        assert_eq!(dev.http("control", "POST", "/dev/faults", &fault.to_string()).0, 400);
    }
}

#[test]
fn every_default_port_answers_on_both_loopback_addresses_and_an_explicit_one_on_its_own() {
    let has_ipv6 = std::net::TcpListener::bind("[::1]:0").is_ok();
    let takes_ipv6 = |dev: &Dev, field: &str| {
        let port = dev.text(field).trim_end_matches("/dev").rsplit(':').next().unwrap_or_default();
        TcpStream::connect(format!("[::1]:{port}")).is_ok()
    };
    let usual = dev(&[]);
    assert_eq!(["bootstrap", "admin", "registry", "control"].map(|field| takes_ipv6(&usual, field)), [has_ipv6; 4]);
    let chosen = dev(&["--set=listeners=127.0.0.1:0", "--set=admin.listener=localhost:0"]);
    assert_eq!(["bootstrap", "admin"].map(|field| takes_ipv6(&chosen, field)), [false, has_ipv6]);
}
