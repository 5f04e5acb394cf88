//! The connections of a task to our cluster or to the source of an adoption, over the client's `RawCore`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::{RawCore, Target};
use millrace_client::core::{Machine, Random};
use millrace_host::Brokers;
use millrace_types::{Instant, Offset};

use super::adoption::{Adoption, SCRIPT_HOST, Source};
use super::tasks::{Boxed, Handle, Promise};
use crate::accounts::{ADMIN, Account};
use crate::observed::Part;
use crate::workload::{Client, Context, Wire, client_config};
use crate::world::World;

type Response = Result<ResponseKind, ClientError>;
type Outbox = Rc<RefCell<Vec<(Target, RequestKind, Promise<Response>)>>>;

/// The two ends of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// From an application to our cluster.
    Here,
    /// From an application to the source.
    Source,
    /// From one of our brokers to the source.
    Link,
}

/// Sends a request once. Returns from the function if it gets no response.
macro_rules! ask {
    ($line:expr, $to:expr, $api:ident, $request:expr) => {
        match $line.ask($to, $request.into()).await {
            Ok(ResponseKind::$api(response)) => response,
            _ => return None,
        }
    };
}
pub(super) use ask;

/// A client. Its connections end when it is dropped.
pub(super) struct Line {
    handle: Handle,
    way: Way,
    seat: usize,
    outbox: Outbox,
}

impl Line {
    pub(super) async fn open(handle: &Handle, way: Way) -> Self {
        handle.with(move |world| world.open_line(way, ADMIN)).await
    }

    /// Opens a line to our cluster for another user than the administrator.
    pub(super) async fn open_as(handle: &Handle, account: Account) -> Self {
        handle.with(move |world| world.open_line(Way::Here, account)).await
    }
}

impl Brokers for Line {
    fn ask(&self, to: Target, request: RequestKind) -> Boxed<'_, Response> {
        let way = self.way;
        let seat = self.seat;
        let outbox = Rc::clone(&self.outbox);
        Box::pin(self.handle.wait(move |world, promise| {
            if way == Way::Link && world.adoption.is_cut_off {
                let error = ClientError::Disconnected { address: "the source".into() };
                return world.later(500_000, |_| promise.keep(Err(error)));
            }
            outbox.borrow_mut().push((to, request, promise));
            world.network_of(way).with_client(seat, |_| {});
        }))
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        let way = self.way;
        let seat = self.seat;
        self.handle.act(move |world| world.network_of(way).dismiss(seat));
    }
}

impl World {
    /// The world in whose network the line lies. The script is a host in ours.
    pub(super) fn network_of(&mut self, way: Way) -> &mut Self {
        let now = self.micros();
        match (way, self) {
            (
                Way::Source | Way::Link,
                Self { adoption: Adoption { source: Source { cluster: Some(source), .. }, .. }, .. },
            ) => {
                source.advance_to(now);
                source
            }
            (_, ours) => ours,
        }
    }

    fn open_line(&mut self, way: Way, account: Account) -> Line {
        let link = self.newest.as_deref().and_then(|image| image.link()).filter(|_| way == Way::Link);
        let cluster_id = link.map(|link| link.cluster_id.clone());
        let handle = self.tasks.handle.clone();
        let is_scripted = way != Way::Here && self.adoption.source.cluster.is_none();
        let world = self.network_of(way);
        let mut config = client_config(&mut world.rng, "adoption", &world.options);
        config.request_timeout = Duration::from_millis(700);
        config.metadata_max_age = Duration::from_secs(600);
        config.reconnect_backoff = Duration::from_millis(50);
        config.retry_backoff = Duration::from_millis(50);
        if is_scripted {
            config.bootstrap = vec![format!("{SCRIPT_HOST}:9092")];
        }
        let line = Line { handle, way, seat: world.seats.len(), outbox: Outbox::default() };
        let core = RawCore::new(config, Random::new(world.rng.number()), cluster_id.as_deref());
        world.seat_made(core.map(|core| Seated {
            core,
            account,
            outbox: Rc::clone(&line.outbox),
            asked: BTreeMap::new(),
        }));
        line
    }
}

/// The part of a line that the network drives.
struct Seated {
    core: RawCore,
    account: Account,
    outbox: Outbox,
    asked: BTreeMap<u64, Promise<Response>>,
}

impl Client for Seated {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        while let Some((id, response)) = self.core.poll_event() {
            if let Some(promise) = self.asked.remove(&id) {
                promise.keep(response);
            }
        }
        let Some((to, request, promise)) = self.outbox.borrow_mut().pop() else { return false };
        self.asked.insert(self.core.send(cx.now, to, request), promise);
        true
    }

    fn account(&self) -> Account {
        self.account
    }

    fn wake(&self) -> Instant {
        Instant::NEVER
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        None
    }
}
