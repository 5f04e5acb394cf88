//! The directory store, and the contract suite itself.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_tier::{Failure, MemoryStore, Outcome, Request, Response};
use parking_lot::Mutex;
use tempfile::TempDir;

use super::{get, list, put};
use crate::contract::PROBES;
use crate::{RemoteStore, StoreOptions, open};

fn directory() -> (TempDir, PathBuf, Arc<dyn RemoteStore>) {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("remote");
    let store = open(&StoreOptions::new(format!("file://{}", root.display()))).unwrap();
    (parent, root, store)
}

fn names(folder: &Path) -> Vec<String> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn a_directory_keeps_the_contract_and_is_empty_afterwards() {
    let (_parent, root, store) = directory();
    for probe in PROBES {
        assert_eq!(probe.run(&*store), Ok(()), "{}", probe.name);
    }
    assert_eq!((names(&root), names(&root.join(".tmp"))), (vec![".tmp".to_owned()], vec![]));
}

struct Flawed(Mutex<MemoryStore>, fn(&mut MemoryStore, &Request) -> Outcome);

impl RemoteStore for Flawed {
    fn call(&self, request: &Request) -> Outcome {
        self.1(&mut self.0.lock(), request)
    }
}

#[test]
fn the_probes_notice_flawed_stores() {
    let failing = |flaw| {
        let store = Flawed(Mutex::default(), flaw);
        PROBES.iter().filter(|probe| probe.run(&store).is_err()).map(|probe| probe.name).collect::<Vec<_>>()
    };
    assert!(failing(MemoryStore::call).is_empty());
    let without_ranges = failing(|store, request| match request {
        Request::Get(path, _) => store.call(&get(path)),
        _ => store.call(request),
    });
    assert_eq!(without_ranges, ["a ranged get returns its range"]);
    let with_one_page = failing(|store, request| match store.call(request)? {
        Response::Page { objects, .. } => Ok(Response::Page { objects, has_more: false }),
        other => Ok(other),
    });
    assert_eq!(with_one_page, ["a listing of many pages is complete"]);
}

#[test]
fn only_the_first_put_creates_the_directory() {
    let (parent, root, store) = directory();
    assert_eq!(store.call(&get("id")).unwrap_err().failure, Failure::NotFound);
    assert_eq!(store.call(&list("")), Ok(Response::Page { objects: vec![], has_more: false }));
    assert!(!root.exists());
    store.call(&put("id")).unwrap();

    // This is how an unmounted filesystem looks.
    fs::rename(&root, parent.path().join("away")).unwrap();
    fs::create_dir(&root).unwrap();
    for request in [get("id"), list(""), put("a/b"), Request::Delete("id".into())] {
        assert_eq!(store.call(&request).unwrap_err().failure, Failure::Unavailable, "{request}");
    }
    fs::rename(parent.path().join("away"), &root).unwrap();
    assert_eq!(store.call(&get("id")), Ok(Response::Bytes("bytes".into())));
}

#[test]
fn the_leftovers_of_a_crash_are_removed_and_a_running_put_is_not() {
    let (_parent, root, store) = directory();
    let running = format!("{}-b", std::time::UNIX_EPOCH.elapsed().unwrap().as_secs());
    [".tmp", "a/b/c"].iter().for_each(|folder| fs::create_dir_all(root.join(folder)).unwrap());
    ["1000-a", &running].iter().for_each(|name| fs::write(root.join(".tmp").join(name), "half").unwrap());
    assert_eq!(store.call(&list("")), Ok(Response::Page { objects: vec![], has_more: false }));
    assert_eq!(names(&root), [".tmp"]);
    store.call(&put("id")).unwrap();
    assert_eq!(names(&root.join(".tmp")), [running]);
}

#[test]
fn pages_ascend_across_folders() {
    let (_parent, root, store) = directory();
    let mut paths: Vec<_> = (0..150).flat_map(|at| [format!("{at}/a"), format!("{at}-b/a")]).collect();
    for path in paths.iter().map(|path| root.join(path)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }
    paths.sort();
    let mut listed = Vec::new();
    for expects_more in [true, true, true, false] {
        let page = store.call(&Request::List { folder: String::new(), after: listed.last().cloned() });
        let Ok(Response::Page { objects, has_more }) = page else { panic!("{page:?}") };
        assert_eq!(has_more, expects_more);
        listed.extend(objects.into_iter().map(|object| object.path));
    }
    assert_eq!(listed, paths);
}

#[test]
fn invalid_paths_and_huge_objects_are_refused() {
    let (_parent, root, store) = directory();
    store.call(&put("huge")).unwrap();
    fs::File::create(root.join("huge")).unwrap().set_len(1 << 30).unwrap();
    for request in [put("../beside"), put("a//b"), get(""), list("../"), list("a"), get("huge")] {
        assert_eq!(store.call(&request).unwrap_err().failure, Failure::Refused, "{request}");
    }
}
