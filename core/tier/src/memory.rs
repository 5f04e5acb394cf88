//! A store in memory, for tests and the simulator.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use crate::store::{Failure, ListedObject, Outcome, Request, Response, StoreError};

/// A store without faults.
#[derive(Debug, Clone)]
pub struct MemoryStore {
    /// The objects by their paths.
    pub objects: BTreeMap<String, Bytes>,
    /// The number of objects in a page of a listing.
    pub page_len: usize,
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self { objects: BTreeMap::new(), page_len: 1_000 }
    }
}

impl MemoryStore {
    /// Carries out `request`.
    ///
    /// # Errors
    /// A get finds no object.
    pub fn call(&mut self, request: &Request) -> Outcome {
        match request {
            Request::Put(path, parts) => drop(self.objects.insert(path.clone(), parts.concat().into())),
            Request::Delete(path) => drop(self.objects.remove(path)),
            Request::Get(path, range) => {
                let missing = || StoreError { failure: Failure::NotFound, cause: format!("{path} does not exist") };
                let bytes = self.objects.get(path).ok_or_else(missing)?;
                let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(bytes.len());
                let range = range.clone().unwrap_or(0..u64::MAX);
                return Ok(Response::Bytes(bytes.slice(within(range.start)..within(range.end))));
            }
            Request::List { folder, after } => {
                let from = after.as_ref().map_or(folder, |after| after.max(folder));
                let later = self.objects.range::<String, _>((Bound::Excluded(from), Bound::Unbounded));
                let mut inside = later
                    .take_while(|(path, _)| path.starts_with(folder))
                    .map(|(path, bytes)| ListedObject { path: path.clone(), size: bytes.len() as u64 });
                let objects = inside.by_ref().take(self.page_len).collect();
                return Ok(Response::Page { objects, has_more: inside.next().is_some() });
            }
        }
        Ok(Response::Done)
    }
}
