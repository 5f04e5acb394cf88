//! Delivers the events of a simulated process to its cores (state machines), one event at a time.

use std::fmt::{self, Write};
use std::sync::Arc;

use millrace_cluster::calls::CallsEvent;
use millrace_cluster::leaders::LeadersEvent;
use millrace_cluster::sessions::SessionsEvent;
use millrace_node::Call;
use millrace_node::connection::ConnectionEvent;
use millrace_node::coordinator::CoordinatorEvent;
use millrace_node::host::{Address, GossipInput, Message, MetadataInput, Threads, Undeliverable, send_call};
use millrace_node::metadata_core::MetadataEvent;
use millrace_protocol::BatchHeader;
use millrace_replica::{Caller, PartitionOp, ReplicaEvent, ReplyTo};
use millrace_types::{Instant, TopicPartition};

use super::host::OWN;
use super::port::{Event, Port};
use super::process::Process;
use super::{Notice, Sent};
use crate::invariant::cached;
use crate::observed::Violation;

/// The sender address of results from the storage threads.
///
/// Messages stay in order only if they have the same sender and receiver. The metadata core sends the messages that
/// start and stop the other cores. Storage results are sent under the metadata core's address too, so that they cannot
/// overtake a start or stop message.
const STORAGE: Address = Address::Metadata;

impl Process {
    /// Calls a core in the broker's own name.
    pub fn call(&mut self, port: &mut Port<'_>, token: u64, call: Call) {
        let now = port.now;
        let from = ReplyTo { caller: Caller::Connection(OWN), token };
        self.services.turn(port, Address::Connection(OWN), |host| send_call(now, from, call, host));
    }

    /// Handles one event.
    pub fn handle(&mut self, port: &mut Port<'_>, event: Event) {
        let mut results = Vec::new();
        match event {
            Event::Message(message) => self.deliver(port, message),
            Event::Sessions(events) => self.step_sessions(port, events),
            Event::Timer(core, at) => self.timer(port, core, at),
            Event::Retry(write) => self.services.storage.write_wal(write),
            Event::Flushed => results = self.services.storage.flushes_done(port),
            Event::JobDone => results = self.services.storage.job_done(port.now),
            Event::Journaled => results = self.services.storage.journal_done(),
            Event::Stored(call, outcome) => {
                self.services.sent.extend((call.done)(port.now.instant, outcome).into_iter().map(Sent::Store));
                let kept = cached::check_peak(&self.services.context.front.remote.stats());
                port.notices.extend(kept.err().map(|violation| Notice::Tapped(Err(violation))));
            }
            Event::Committed => {
                for (write, result) in self.services.storage.commit_done() {
                    let partition = write.records().first().and_then(|record| record.partition());
                    port.note(format_args!("wal write {partition:?} ok={}", result.is_ok()));
                    self.services.turn(port, STORAGE, |host| write.done(result, host));
                }
            }
        }
        self.services.turn(port, STORAGE, |host| results.into_iter().for_each(|message| host.send(message)));
        self.partitions.extend(self.services.new_partitions.drain(..).map(|new| (new.partition(), new)));
        self.coordinators.extend(self.services.new_coordinators.drain(..).map(|new| (new.id(), new)));
        self.continue_stop(port);
    }

    /// Sends the results that were completed outside of a storage job, such as those of calls to the store.
    pub(super) fn send_completed(&mut self, port: &mut Port<'_>) {
        let results = self.services.storage.take_completed();
        self.services.turn(port, STORAGE, |host| results.into_iter().for_each(|message| host.send(message)));
    }

    /// Passes a network event to the core that manages the sessions with other brokers.
    pub fn notify_sessions(&mut self, port: &mut Port<'_>, event: SessionsEvent) {
        self.step_sessions(port, [event]);
    }

    fn timer(&mut self, port: &mut Port<'_>, core: Address, at: Instant) {
        if self.services.timers.get(&core) != Some(&at) {
            return;
        }
        self.services.timers.remove(&core);
        let message = match core {
            Address::Metadata => MetadataEvent::Timer.into(),
            Address::Replica(partition) => Message::Replica(partition, ReplicaEvent::Timer),
            Address::Coordinator(id) => Message::Coordinator(id, CoordinatorEvent::Timer),
            Address::Connection(id) => Message::Connection(id, ConnectionEvent::Timer),
            Address::Sessions => Message::Sessions(SessionsEvent::Timer(at)),
            Address::Leaders => Message::Leaders(LeadersEvent::Timer),
            Address::Gossip => Message::Gossip(GossipInput::Timer),
            Address::Calls => Message::Calls(CallsEvent::Timer),
        };
        self.deliver(port, message);
    }

    fn deliver(&mut self, port: &mut Port<'_>, message: Message) {
        let now = port.now;
        let core = message.address();
        match message {
            Message::Metadata(input) => {
                if let MetadataInput::Core(event) = &input {
                    port.note(format_args!("metadata {}", name(event)));
                }
                if let MetadataInput::Core(MetadataEvent::Command { from, .. }) = &input {
                    port.notices.push(Notice::Asked { call: *from });
                }
                self.services.turn(port, core, |host| {
                    self.metadata.step(now, input, host);
                    self.metadata.end_turn(host);
                });
            }
            Message::Replica(partition, event) if let Some(hosted) = self.partitions.get_mut(&partition) => {
                note(port, partition, &event);
                if let Err(text) = self.services.served.begin(partition, hosted.consensus(), &event) {
                    port.notices.push(Notice::Tapped(Err(Violation { invariant: "served", text })));
                }
                self.services.turn(port, core, |host| {
                    hosted.step(now, event, host);
                    hosted.end_turn(now, host);
                });
                if hosted.is_stopped() {
                    self.finish_partition(port, partition);
                }
            }
            Message::Coordinator(id, event) if let Some(hosted) = self.coordinators.get_mut(&id) => {
                port.note(format_args!("coordinator {id:?} {}", name(&event)));
                self.services.turn(port, core, |host| hosted.step(now, event, host));
                if hosted.is_stopped() {
                    self.services.timers.remove(&core);
                    self.services.turn(port, core, |host| hosted.finish(host));
                    self.coordinators.remove(&id);
                }
            }
            Message::Connection(OWN, ConnectionEvent::Answer { token, answer }) => {
                self.services.sent.push(Sent::Answer(token, Box::new(answer)));
            }
            Message::Connection(id, event) => self.connection(port, id, event),
            Message::Sessions(event) => self.step_sessions(port, [event]),
            Message::Gossip(input) if let Some(hosted) = &mut self.sessions => {
                self.services.turn(port, Address::Sessions, |host| hosted.step_gossip(now, input, host));
            }
            Message::Calls(event) if let Some(hosted) = &mut self.sessions => {
                self.services.routed.begin(&event);
                self.services.turn(port, Address::Sessions, |host| hosted.step_calls(now, event, host));
                self.services.routed.end();
            }
            Message::Leaders(event) if let Some(hosted) = &mut self.sessions => {
                self.services.turn(port, Address::Sessions, |host| hosted.step_leaders(now, event, host));
            }
            message => self.services.turn(port, core, |host| message.refuse(Undeliverable::Gone, host)),
        }
    }

    fn step_sessions(&mut self, port: &mut Port<'_>, events: impl IntoIterator<Item = SessionsEvent>) {
        let (Some(hosted), now) = (&mut self.sessions, port.now) else { return };
        self.services.turn(port, Address::Sessions, |host| {
            events.into_iter().for_each(|event| hosted.step(now, event, host));
            hosted.end_turn(now, host);
        });
    }

    /// Drops a stopped replica or witness, after reporting its last state to the invariant checkers.
    fn finish_partition(&mut self, port: &mut Port<'_>, partition: TopicPartition) {
        let Some(hosted) = self.partitions.remove(&partition) else { return };
        if let Some(view) = hosted.view().map(Arc::clone) {
            port.notices.push(Notice::Stopped { partition, status: Box::new(hosted.consensus().status()), view });
        }
        port.notices.push(Notice::Left { partition, members: hosted.consensus().configuration().clone() });
        self.services.timers.remove(&Address::Replica(partition));
        self.services.turn(port, Address::Replica(partition), |host| hosted.finish(host));
    }
}

/// Adds the event of a replica to the trace.
fn note(port: &mut Port<'_>, partition: TopicPartition, event: &ReplicaEvent) {
    match event {
        ReplicaEvent::Call { op: PartitionOp::Produce { batches, .. }, .. } => {
            let BatchHeader { producer_id, producer_epoch, base_sequence, records, .. } = batches.header();
            port.note(format_args!(
                "{partition} Produce of {producer_id}/{producer_epoch} at {base_sequence}, {records} records"
            ));
        }
        ReplicaEvent::JobDone(result) => port.note(format_args!("{partition} {}", name(result))),
        other => port.note(format_args!("{partition} {}", name(other))),
    }
}

/// Returns the name of the enum variant of `event`, taken from the first word of its `Debug` output.
fn name(event: &impl std::fmt::Debug) -> String {
    let mut start = Start(String::new());
    // `Start` returns an error on purpose after the variant's name, so that the fields are never formatted.
    let _broken_off = write!(start, "{event:?}");
    start.0
}

/// A writer that keeps the first word written to it, and then returns an error to stop the formatting.
struct Start(String);

impl fmt::Write for Start {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = text.find([' ', '(', '{']);
        self.0.push_str(&text[..end.unwrap_or(text.len())]);
        if end.is_some() { Err(fmt::Error) } else { Ok(()) }
    }
}
