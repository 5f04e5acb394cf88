//! The properties that tiered storage needs from a store (rule B1), as probes that run on any store.
//!
//! The tests run them, and so does `millrace remote check`.

use std::ops::Range;
use std::thread;

use bytes::Bytes;
use millrace_tier::{Failure, Request, Response};
use uuid::Uuid;

use crate::store::RemoteStore;

/// The folder below which the probes write.
pub const FOLDER: &str = "probes/";

/// The calls that a probe makes at once.
const PROBE_CONCURRENCY: usize = 8;

/// The test of one property.
#[derive(Debug, Clone, Copy)]
pub struct Probe {
    /// The property.
    pub name: &'static str,
    check: fn(&Scratch<'_>) -> ProbeResult,
}

/// All probes, the simplest first.
pub const PROBES: &[Probe] = &[
    Probe { name: "a get returns what was put", check: round_trip },
    Probe { name: "a ranged get returns its range", check: ranges },
    Probe { name: "a deleted object is gone", check: deletion },
    Probe { name: "a put is whole or absent", check: atomicity },
    Probe { name: "a listing ascends and stays in its folder", check: order },
    Probe { name: "a listing shows every completed put", check: visibility },
    Probe { name: "a listing of many pages is complete", check: pages },
];

type ProbeResult = Result<(), String>;

impl Probe {
    /// Runs the probe in a new folder below [`FOLDER`], and empties that folder.
    ///
    /// # Errors
    /// The call that failed, or the way in which the store lacks the property.
    pub fn run(&self, store: &dyn RemoteStore) -> Result<(), String> {
        let scratch = Scratch { store, folder: format!("{FOLDER}{}/", Uuid::new_v4().simple()) };
        let verdict = (self.check)(&scratch);
        let emptied = scratch.names("", None).and_then(|left| at_once(&left, &|name| scratch.delete(name)));
        verdict.and(emptied)
    }
}

/// The folder of one probe.
struct Scratch<'a> {
    store: &'a dyn RemoteStore,
    folder: String,
}

impl Scratch<'_> {
    fn path(&self, name: &str) -> String {
        format!("{}{name}", self.folder)
    }

    fn put(&self, name: &str, parts: &[Bytes]) -> ProbeResult {
        self.store.call(&Request::Put(self.path(name), parts.to_vec())).map(drop).map_err(|error| error.cause)
    }

    fn delete(&self, name: &str) -> ProbeResult {
        self.store.call(&Request::Delete(self.path(name))).map(drop).map_err(|error| error.cause)
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>, String> {
        match self.store.call(&Request::Get(self.path(name), range)) {
            Ok(Response::Bytes(bytes)) => Ok(Some(bytes)),
            Err(error) if error.failure != Failure::NotFound => Err(error.cause),
            _ => Ok(None),
        }
    }

    /// The names and sizes of all pages.
    fn list(&self, folder: &str, after: Option<&str>) -> Result<Vec<(String, u64)>, String> {
        let mut all = Vec::new();
        let mut after = after.map(|name| self.path(name));
        loop {
            let page = self.store.call(&Request::List { folder: self.path(folder), after: after.clone() });
            let Response::Page { objects, has_more } = page.map_err(|error| error.cause)? else {
                return Err("a listing returns no page".to_owned());
            };
            ensure(!has_more || !objects.is_empty(), "a page is empty although more follow")?;
            for object in objects {
                ensure(Some(&object.path) > after.as_ref(), "a listing does not ascend")?;
                let name = object.path.strip_prefix(&self.folder).ok_or("a listing leaves its folder")?;
                all.push((name.to_owned(), object.size));
                after = Some(object.path);
            }
            if !has_more {
                return Ok(all);
            }
        }
    }

    fn names(&self, folder: &str, after: Option<&str>) -> Result<Vec<String>, String> {
        Ok(self.list(folder, after)?.into_iter().map(|(name, _)| name).collect())
    }
}

fn ensure(holds: bool, otherwise: &str) -> ProbeResult {
    holds.then_some(()).ok_or_else(|| otherwise.to_owned())
}

/// Runs `work` for each name, on up to [`PROBE_CONCURRENCY`] threads.
fn at_once(names: &[String], work: &(dyn Fn(&str) -> ProbeResult + Sync)) -> ProbeResult {
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for share in names.chunks(names.len().div_ceil(PROBE_CONCURRENCY).max(1)) {
            let started = thread::Builder::new().spawn_scoped(scope, || share.iter().try_for_each(|name| work(name)));
            threads.push(started.map_err(|error| format!("cannot start a thread: {error}"))?);
        }
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| "a thread has panicked")?)
    })
}

fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{number:04}")).collect()
}

/// Bytes whose period is a prime, so that a shift by whole blocks shows.
fn pattern(len: usize) -> Bytes {
    Bytes::from((0..251).collect::<Vec<u8>>().repeat(len.div_ceil(251))).slice(..len)
}

fn round_trip(scratch: &Scratch<'_>) -> ProbeResult {
    let bytes = pattern(100_000);
    // A put with an unknown outcome is repeated.
    for _ in 0..2 {
        scratch.put("full", &[bytes.slice(..7), Bytes::new(), bytes.slice(7..)])?;
        scratch.put("empty", &[])?;
    }
    ensure(scratch.get("full", None)? == Some(bytes), "an object has other bytes than were put")?;
    ensure(scratch.get("empty", None)? == Some(Bytes::new()), "an empty object is not returned")?;
    let expected = [("empty".to_owned(), 0), ("full".to_owned(), 100_000)];
    ensure(scratch.list("", None)? == expected, "a listing has wrong names or sizes")
}

fn ranges(scratch: &Scratch<'_>) -> ProbeResult {
    const LEN: usize = 3 << 20;
    let bytes = pattern(LEN);
    scratch.put("object", std::slice::from_ref(&bytes))?;
    for (start, end) in [(0, 1), (5, 5), (1_000, 2 << 20), (LEN - 9, LEN), (LEN - 9, LEN + 9), (LEN + 1, LEN + 9)] {
        let got = scratch.get("object", Some(start as u64..end as u64))?;
        ensure(got == Some(bytes.slice(start.min(LEN)..end.min(LEN))), &format!("bytes {start}..{end} are wrong"))?;
    }
    Ok(())
}

fn deletion(scratch: &Scratch<'_>) -> ProbeResult {
    ["a/gone", "b/kept"].iter().try_for_each(|name| scratch.put(name, &[pattern(9)]))?;
    ["a/gone", "a/gone", "c/never"].iter().try_for_each(|name| scratch.delete(name))?;
    for range in [None, Some(0..5)] {
        ensure(scratch.get("a/gone", range)?.is_none(), "a deleted object is still returned")?;
    }
    ensure(scratch.names("", None)? == ["b/kept"], "the listing after a deletion is wrong")
}

fn atomicity(scratch: &Scratch<'_>) -> ProbeResult {
    let bytes = pattern(8 << 20);
    let is_done = std::sync::OnceLock::new();
    at_once(&["writer", "reader"].map(str::to_owned), &|role| {
        if role == "writer" {
            return is_done.get_or_init(|| scratch.put("object", std::slice::from_ref(&bytes))).clone();
        }
        while is_done.get().is_none() {
            let is_whole = |(name, size): &(String, u64)| name == "object" && *size == bytes.len() as u64;
            ensure(scratch.list("", None)?.iter().all(is_whole), "a listing shows an unfinished put")?;
            ensure(scratch.get("object", None)?.is_none_or(|got| got == bytes), "a get returns an unfinished put")?;
        }
        Ok(())
    })
}

fn order(scratch: &Scratch<'_>) -> ProbeResult {
    let names = ["1/data/1", "1/data/2", "1/manifests/1", "10/data/1", "2/data/1", "id"];
    names.iter().rev().try_for_each(|name| scratch.put(name, &[]))?;
    for folder in ["", "1/", "1/data/", "3/"] {
        for after in [None, Some("1/data/1"), Some("1/data/15"), Some("1/manifests/1"), Some("id")] {
            let expected = names.into_iter().filter(|name| name.starts_with(folder) && Some(*name) > after);
            let got = scratch.names(folder, after)?;
            ensure(got.iter().eq(expected), &format!("the listing of '{folder}' after {after:?} is {got:?}"))?;
        }
    }
    Ok(())
}

/// Rule B5 rests on this: of two writers that put and then list, at least one sees the other.
fn visibility(scratch: &Scratch<'_>) -> ProbeResult {
    let completed = parking_lot::Mutex::new(Vec::new());
    at_once(&numbered(40), &|name| {
        scratch.put(name, &[])?;
        completed.lock().push(name.to_owned());
        let expected = completed.lock().clone();
        let listed = scratch.names("", None)?;
        ensure(expected.iter().all(|name| listed.contains(name)), "a listing misses a completed put")
    })
}

/// S3, GCS and HDFS return 1,000 names at a time.
fn pages(scratch: &Scratch<'_>) -> ProbeResult {
    let names = numbered(1_010);
    at_once(&names, &|name| scratch.put(name, &[]))?;
    ensure(scratch.names("", None)? == names, "a long listing misses names")
}
