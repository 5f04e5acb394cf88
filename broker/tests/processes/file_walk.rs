//! Damages every kind of file of a data directory in six ways, with one broker, and with three of which one lags.
//!
//! No cell may serve a wrong value, or lose an intact record. `MILLRACE_CELLS` selects the cells whose names contain its
//! text, such as `metadata journal, removal`.
//!
//! With three brokers, the ordinary test run tries a fifth of the cells, and the longer search before a release tries
//! all.

mod files;
mod kinds;
mod site;
mod values;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};

use self::files::{Damage, Files};
use self::kinds::{KINDS, Kind};
use self::site::{Cell, Site};
use crate::common::{Broker, Starting, until, wait};
use crate::repair::offline;

#[test]
fn a_single_broker_goes_on_or_names_the_repair() {
    walk(1, alone, 1);
}

/// A kind of file has six cells, so every fifth one still reaches each kind and each damage.
#[test]
fn three_brokers_heal_each_kind_of_file() {
    walk(3, with_others, 5);
}

#[test]
#[ignore = "takes minutes"]
fn three_brokers_heal_by_themselves() {
    walk(3, with_others, 1);
}

fn walk(count: usize, run: fn(&Site, &Cell), step: usize) {
    let selected = std::env::var("MILLRACE_CELLS").unwrap_or_default();
    let kinds = KINDS.iter().filter(|kind| count > 1 || kind.shape != "topics/#/committed");
    let all = kinds.flat_map(|kind| Damage::ALL.map(|damage| (format!("{}, {damage}", kind.name), kind, damage)));
    let cells: Vec<(String, &Kind, Damage)> = all.filter(|(name, ..)| name.contains(&selected)).step_by(step).collect();
    assert!(!cells.is_empty(), "no cell is called {selected}");
    let next = AtomicUsize::new(0);
    // The metadata have the addresses of their brokers, so each thread has a cluster of its own.
    let work = || {
        let site = Site::prepare(count);
        let mut failed = Vec::new();
        while let Some((name, kind, damage)) = cells.get(next.fetch_add(1, Ordering::Relaxed)) {
            let Some(cell) = site.lay_out(kind, *damage) else { continue };
            eprintln!("cell: {name}");
            let outcome = catch_unwind(AssertUnwindSafe(|| {
                run(&site, &cell);
                kinds::assert_known(&Files::read(&site.directory()));
            }));
            failed.extend(outcome.err().map(|panic| format!("{name}: {:?}", panic.downcast_ref::<String>())));
        }
        failed
    };
    let failed: Vec<String> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cells.len().min(4)).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("a prepared cluster")).collect()
    });
    assert!(failed.is_empty(), "{failed:#?}");
}

fn alone(site: &Site, cell: &Cell) {
    let directory = site.directory();
    let mut expected = site.expected.clone();
    let (code, report) = offline("check", &directory, &[]);
    let findings = report["findings"].as_array().expect("findings");
    if findings.iter().any(|finding| finding["next_start"] == "refuses to start") {
        let mut refused = site.command(1).stderr(Stdio::piped()).spawn().expect("it runs");
        assert!(!wait(&mut refused).success());
        let said = std::io::read_to_string(refused.stderr.take().expect("piped")).expect("text");
        assert!(said.contains(&format!("`millrace repair {}`", directory.display())), "{said}");
    } else {
        let broker = [Starting::run(site.command(1)).ready()];
        if code < 2 {
            return expected.await_all(&broker);
        }
        let _may_lack_some = expected.compare(&broker);
    }
    let (code, report) = offline("check", &directory, &[]);
    if code == 2 {
        assert_eq!(report["command"], format!("millrace repair {}", directory.display()), "{report}");
        expected.excuse(&repair(&directory), &cell.touched);
        assert_eq!(offline("check", &directory, &[]).1["status"], "clean");
    }
    expected.await_all(&[Starting::run(site.command(1)).ready()]);
}

fn repair(directory: &Path) -> serde_json::Value {
    let (code, report) = offline("repair", directory, &["--accept-loss"]);
    assert!(code == 0 && report["repaired"] == true, "{report}");
    report
}

fn with_others(site: &Site, cell: &Cell) {
    let brokers = [1, 2, 3].map(|place| Starting::run(site.command(place))).map(Starting::ready);
    site.expected.await_all(&brokers);
    if let Some(log) = cell.path.parent().filter(|folder| folder.starts_with("topics")) {
        until("the damaged replica is whole", || site.is_replicated(log).then_some(()));
    }
    brokers.into_iter().for_each(Broker::kill);
    // No other broker has the records that one has set aside.
    if cell.path.starts_with("set-aside") && offline("check", &site.directory(), &[]).0 == 2 {
        repair(&site.directory());
    }
    let (code, report) = offline("check", &site.directory(), &[]);
    assert!(code < 2, "{report}");
}
