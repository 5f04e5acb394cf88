//! Tests of the directory, and of the other stores against a mock. `testing/checks/tiered.py` runs real servers.

mod company;
mod directory;
mod mock;
mod network;
mod policy;
mod services;

use millrace_tier::Request;

fn put(path: &str) -> Request {
    Request::Put(path.to_owned(), vec!["by".into(), "tes".into()])
}

fn get(path: &str) -> Request {
    Request::Get(path.to_owned(), None)
}

fn list(folder: &str) -> Request {
    Request::List { folder: folder.to_owned(), after: None }
}
