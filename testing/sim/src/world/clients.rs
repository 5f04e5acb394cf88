//! Creates the clients and schedules their turns.

use millrace_client::core::NetOutput;
use millrace_types::Instant;

use super::{Phase, World};
use crate::broker::Happening;
use crate::queue::Micros;
use crate::workload::{
    Admin, CHURNED, ChurnedConsumer, ChurnedProducer, Client, CommittedOffsets, Consumer, Context, GROUP, Member,
    Probe, Producer,
};

/// The maximum number of consecutive `work` calls on one client. A client that is still busy then runs again soon.
const ROUNDS: usize = 1_000;

/// The delay before a blocked client tries again.
const RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(5);

/// A simulated client, and the time at which it is scheduled to run next.
pub(super) struct ClientSlot {
    pub(super) client: Option<Box<dyn Client>>,
    wake: Micros,
}

impl World {
    pub(super) fn seat(&mut self, mut client: Box<dyn Client>) {
        self.log_in(client.as_mut());
        let seat = self.seats.len();
        self.seats.push(ClientSlot { client: Some(client), wake: Micros::MAX });
        let first = self.rng.below(1_000);
        self.wake_at(seat, self.micros() + first);
    }

    /// Ends a client with its connections.
    pub(super) fn dismiss(&mut self, seat: usize) {
        self.hang_up_all(seat);
        self.seats[seat].client = None;
    }

    fn wake_at(&mut self, seat: usize, at: Micros) {
        if let Some(known) = self.seats.get_mut(seat) {
            known.wake = at;
            self.queue.push(at, Happening::Client(seat));
        }
    }

    pub(super) fn seat_admin(&mut self) {
        let admin = Admin::new(&self.options, self.rng.split());
        self.seat(Box::new(admin));
    }

    /// Adds the clients that run during the faults.
    pub(super) fn seat_workers(&mut self) {
        let topics = self.options.plain_topics();
        let [idempotent, plain, consumers, members] = self.options.clients;
        for topic in &topics {
            for number in 0..idempotent + plain {
                let name = format!("producer-{}-{number}", topic.name);
                let rng = self.rng.split();
                let producer = Producer::new(&name, topic, number < idempotent, &self.options, rng);
                self.seat_made(producer);
            }
            for number in 0..consumers {
                let name = format!("consumer-{}-{number}", topic.name);
                let rng = self.rng.split();
                let consumer = Consumer::new(self.now, &name, topic, number == 0, &self.options, rng);
                self.seat_made(consumer);
            }
        }
        for _ in 0..members {
            let rng = self.rng.split();
            if let Some(topic) = topics.first() {
                let member = Member::new(self.now, GROUP, topic, &self.options, rng);
                self.seat_made(member);
            }
        }
        if let Some(topic) = topics.first().filter(|_| members > 0) {
            let rng = self.rng.split();
            self.seat_made(CommittedOffsets::watching(GROUP, topic, &self.options, rng));
        }
        let rng = self.rng.split();
        let has_operator =
            self.options.adoption.is_some() || self.options.restore.is_some() || self.options.jobs.is_some();
        if self.options.keys.is_none() && !has_operator {
            self.seat_made(Probe::new(&self.options, rng));
        }
        let churned = if self.options.cluster.churned_clients { &CHURNED[..] } else { &[] };
        for topic in churned.iter().copied() {
            let rng = self.rng.split();
            self.seat_made(ChurnedProducer::new(topic, &self.options, rng));
            let rng = self.rng.split();
            self.seat_made(ChurnedConsumer::new(self.now, topic, &self.options, rng));
        }
        self.seat_transactional_workers();
        self.seat_visitors();
        self.seat_share_workers();
        self.seat_slow_workers();
        self.seat_key_users();
        self.start_service_users();
        if has_operator && self.options.cluster.moves_ms == 0 {
            // The administrator has the first seat, and nothing left to do.
            self.dismiss(0);
        }
    }

    /// Adds the clients that read the final records and committed offsets.
    pub(super) fn seat_readers(&mut self) {
        for topic in self.options.plain_topics() {
            let rng = self.rng.split();
            self.seat_made(Consumer::new(self.now, "reader", &topic, true, &self.options, rng));
        }
        if let Some(topic) = self.options.topics.first().cloned().filter(|_| self.options.clients[3] > 0) {
            let rng = self.rng.split();
            self.seat_made(CommittedOffsets::new(GROUP, &topic, &self.options, rng));
        }
        self.seat_committed_readers();
        self.seat_offsets_of_copiers();
    }

    pub(super) fn seat_made<C: Client + 'static, E: std::fmt::Display>(&mut self, made: Result<C, E>) {
        match made {
            Ok(client) => self.seat(Box::new(client)),
            Err(error) => self.history.violated("simulator", format!("cannot create a client: {error}")),
        }
    }

    pub(super) fn client_wakes(&mut self, seat: usize) {
        if self.seats.get(seat).is_some_and(|known| known.wake == self.micros()) {
            self.trace.line(self.micros(), format_args!("client {seat} wakes"));
            self.with_client(seat, |_| {});
        }
    }

    /// Calls `deliver` on a client, then runs the client until it is idle.
    pub(super) fn with_client(&mut self, seat: usize, deliver: impl FnOnce(&mut dyn Client)) {
        let Some(mut client) = self.seats.get_mut(seat).and_then(|known| known.client.take()) else { return };
        deliver(client.as_mut());
        for _ in 0..ROUNDS {
            client.wire().advance(self.now);
            let mut cx = Context {
                now: self.now,
                history: &mut self.history,
                options: &self.options,
                calm: matches!(self.phase, Phase::Healing | Phase::Comparison),
                coordinated: self
                    .responding_broker
                    .and_then(|at| self.brokers.get(at))
                    .map_or(&[], |machine| &machine.coordinated),
                responder: self.responding_broker,
            };
            let mut busy = client.work(&mut cx);
            if client.take_remade() {
                self.hang_up_all(seat);
                self.log_in(client.as_mut());
            }
            while let Some(output) = client.wire().output() {
                busy = true;
                match output {
                    NetOutput::Open { connection, host, .. } => self.connect(seat, connection, &host),
                    NetOutput::Write { connection, frame } => self.write(seat, connection, &frame),
                    NetOutput::Close { connection } => self.hang_up(seat, connection),
                }
            }
            if !busy {
                break;
            }
        }
        let deadline = client.wire().deadline(self.now);
        // A blocked client retries after a short delay, or on its next network event.
        let soon = self.now.instant.after(RETRY_DELAY);
        let wake = match client.wake() {
            wake if wake <= self.now.instant => soon,
            wake => wake,
        };
        let wake = wake.min(deadline);
        if let Some(known) = self.seats.get_mut(seat) {
            known.client = Some(client);
        }
        if wake != Instant::NEVER {
            let at = wake.as_micros().max(self.micros() + 1);
            if self.seats.get(seat).is_some_and(|known| known.wake != at) {
                self.wake_at(seat, at);
            }
        }
    }
}
