//! Statistics about the requests that a connection has in flight.

use kafka_protocol::messages::ApiKey;

use super::request::{Request, State};

/// The memory for any request, until it is answered.
const REQUEST_BYTES: usize = 512;

/// Counts of in-flight requests, for metrics and the memory budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ConnectionLoad {
    /// The number of requests.
    pub requests: usize,
    /// The total frame size of the in-flight requests, in bytes.
    pub bytes: usize,
    /// Produce requests that wait for their acknowledgement.
    pub produces: usize,
    /// The total frame size of the Produce requests that wait for their acknowledgement, in bytes.
    pub produce_bytes: usize,
    /// Fetch requests that wait for records or for pages from the disk.
    pub fetches: usize,
    /// The memory of their state.
    pub fetch_memory: usize,
    /// The memory of the state of the other requests.
    pub memory: usize,
}

impl ConnectionLoad {
    /// Counts `requests` and adds up their sizes.
    pub(super) fn of<'a>(requests: impl IntoIterator<Item = &'a Request>) -> Self {
        let mut load = Self::default();
        for request in requests {
            load.requests += 1;
            load.memory += REQUEST_BYTES;
            load.bytes += request.size;
            match (request.api.key, &request.state) {
                (ApiKey::Produce, State::Waiting(produce)) => {
                    load.memory += produce.memory();
                    load.produces += 1;
                    load.produce_bytes += request.size;
                }
                (ApiKey::Fetch, State::Waiting(fetch)) => {
                    load.fetches += 1;
                    load.fetch_memory += fetch.memory();
                }
                _ => {}
            }
        }
        load
    }

    /// Updates a sum over many connections: `self` is the sum, and one connection's load has changed from `before` to
    /// `after`. Returns `self - before + after`.
    #[must_use]
    pub fn exchanged(self, before: Self, after: Self) -> Self {
        let figure = |total: usize, before: usize, after: usize| (total + after).saturating_sub(before);
        Self {
            requests: figure(self.requests, before.requests, after.requests),
            bytes: figure(self.bytes, before.bytes, after.bytes),
            produces: figure(self.produces, before.produces, after.produces),
            produce_bytes: figure(self.produce_bytes, before.produce_bytes, after.produce_bytes),
            fetches: figure(self.fetches, before.fetches, after.fetches),
            fetch_memory: figure(self.fetch_memory, before.fetch_memory, after.fetch_memory),
            memory: figure(self.memory, before.memory, after.memory),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{World, batch, fetch, produce};

    #[test]
    fn waiting_requests_are_counted_until_they_are_answered() {
        let mut world = World::new(1);
        world.topic("t", 1, &[]);
        let connection = world.connect();
        assert_eq!(world.connection(connection).load(), ConnectionLoad::default());
        world.hold = true;
        for correlation in 0..2 {
            world.send(connection, 9, correlation, &produce(-1, "t", &[(0, batch(&["a"]))]));
        }
        world.send(connection, 12, 2, &fetch("t", &[(0, 2)]));
        let load = world.connection(connection).load();
        assert_eq!((load.requests, load.produces, load.fetches), (3, 2, 0), "the fetch has not begun: {load:?}");
        assert!(load.produce_bytes > 0 && load.bytes > load.produce_bytes, "{load:?}");
        world.hold = false;
        world.run();
        let load = world.connection(connection).load();
        assert_eq!((load.requests, load.produces, load.fetches), (1, 0, 1), "{load:?}");
        assert_eq!(load.produce_bytes, 0);
    }

    #[test]
    fn a_total_follows_its_parts() {
        let load = |requests, produces| ConnectionLoad { requests, produces, ..ConnectionLoad::default() };
        let total = load(0, 0).exchanged(load(0, 0), load(5, 2)).exchanged(load(0, 0), load(1, 1));
        assert_eq!(total, load(6, 3));
        assert_eq!(total.exchanged(load(5, 2), load(4, 0)), load(5, 1));
    }
}
