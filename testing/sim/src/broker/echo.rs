//! Repeats transaction markers inside a broker, and delays the writes that race with them.
//!
//! A copy of a marker stands for an attempt that its coordinator has given up. It may arrive in the producer's next
//! transaction. A delay stands for a thread that is not scheduled for a while.

use std::collections::BTreeMap;

use millrace_cluster::Directory;
use millrace_coordinator::GroupRequest;
use millrace_node::coordinator::{CoordinatorEvent, CoordinatorId, CoordinatorRequest};
use millrace_node::host::{Address, Message};
use millrace_replica::{Caller, PartitionOp, ReplicaEvent, ReplyTo};
use millrace_types::{LeaderEpoch, Marker, ProducerId, TopicPartition, TransactionFlow};

use super::port::{Event, Port};
use crate::queue::Micros;

/// The caller of the calls that the simulator makes. Answers to the metadata core are dropped, since it makes no calls.
pub const NOBODY: ReplyTo = ReplyTo { caller: Caller::Metadata, token: 0 };

/// The longest delay of the copy of a marker, in microseconds.
const ECHO_WITHIN: Micros = 400_000;

/// The latest marker of each producer that each replica was sent, with the replica's leader epoch at that time.
#[derive(Debug, Default)]
pub(super) struct Echoes(BTreeMap<(TopicPartition, ProducerId), (Marker, LeaderEpoch)>);

impl Echoes {
    /// Injects the faults for a `message` that the core `from` is about to send.
    pub(super) fn disturb(&mut self, port: &mut Port<'_>, from: Address, message: &Message, directory: &Directory) {
        if port.echo_percent == 0 {
            return;
        }
        match message {
            // A group's coordinator must see every marker of its partition, so it gets the copies itself.
            Message::Replica(..) if matches!(from, Address::Coordinator(CoordinatorId::Group(_))) => {}
            Message::Replica(partition, ReplicaEvent::Call { op, .. }) => {
                let PartitionOp::WriteMarker { marker, token: None, deadline } = *op else { return };
                let epoch = directory.partition(partition).map_or(0, |view| view.epoch());
                let previous = self.0.insert((*partition, marker.producer.id), (marker, epoch));
                // The last marker of a former coordinator is overtaken by that of the next one.
                let overtaken = previous
                    .filter(|(previous, then)| *then == epoch && previous.coordinator_epoch < marker.coordinator_epoch);
                for marker in overtaken.map(|(previous, _)| previous).into_iter().chain(copy(port, marker)) {
                    let op = PartitionOp::WriteMarker { marker, token: None, deadline };
                    later(port, Message::Replica(*partition, ReplicaEvent::Call { from: NOBODY, op }));
                }
            }
            Message::Coordinator(id, CoordinatorEvent::Request { request: CoordinatorRequest::Group(request), .. }) => {
                match request {
                    GroupRequest::WriteMarker(marker, None) if let Some(marker) = copy(port, *marker) => {
                        let request = CoordinatorRequest::Group(GroupRequest::WriteMarker(marker, None));
                        later(port, Message::Coordinator(*id, CoordinatorEvent::Request { from: NOBODY, request }));
                    }
                    GroupRequest::CommitInTransaction(_) if port.rng.chance(50) => {
                        let delay = port.rng.below(4 * port.flush_delay.1 + 2_000);
                        port.stall(from, message.address(), delay);
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }
}

/// Sometimes returns a copy of `marker`. With KIP-890 the epoch alone must protect the next transaction, so such a copy
/// may lack the offset of its decision, as a marker of WriteTxnMarkers does.
fn copy(port: &mut Port<'_>, marker: Marker) -> Option<Marker> {
    let is_bare = marker.flow == TransactionFlow::V2 && port.rng.chance(50);
    port.rng.chance(port.echo_percent).then(|| Marker { decided_at: marker.decided_at.filter(|_| !is_bare), ..marker })
}

fn later(port: &mut Port<'_>, message: Message) {
    let longest = port.rng.pick(&[ECHO_WITHIN / 8, ECHO_WITHIN]);
    let delay = port.mailbox_delay + 1 + port.rng.below(longest);
    port.after(delay, Event::Message(message));
}
