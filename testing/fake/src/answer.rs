//! Applies the scripted faults to a request, and passes it to its handler.

use kafka_protocol::messages::{InitProducerIdResponse, RequestKind, ResponseKind};

use crate::state::{Fault, Kafka};

/// Producer ids up to this one are left for the batches that a test appends itself.
const RESERVED_PRODUCERS: i64 = 100;

/// The reason why a request has no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unanswered {
    /// The broker lacks the API.
    Unsupported,
    /// The connection closes.
    Closed,
    /// The client waits for ever.
    Silence,
}

impl Kafka {
    /// Handles a request at once. A host with a clock first holds a fetch back while it [is idle](Kafka::is_idle).
    pub fn answer(&mut self, request: &RequestKind) -> Result<ResponseKind, Unanswered> {
        self.meanwhile.inspect(|change| change(self, request));
        self.asked += 1;
        if matches!(request, RequestKind::Produce(_)) && std::mem::take(&mut self.loses_next_produce) {
            self.fault = Some((self.asked, Fault::ResponseLost));
        }
        match self.fault.filter(|(at, _)| *at == self.asked).map(|(_, fault)| fault) {
            None if !self.is_silent => return self.handle(request),
            None | Some(Fault::KilledBefore) => {}
            Some(Fault::KilledAfter) => drop(self.handle(request)),
            Some(Fault::KilledInFlight) => self.late = Some(request.clone()),
            Some(Fault::ResponseLost) => return self.handle(request).and(Err(Unanswered::Closed)),
        }
        Err(Unanswered::Silence)
    }

    fn handle(&mut self, request: &RequestKind) -> Result<ResponseKind, Unanswered> {
        Ok(match request {
            RequestKind::Produce(request) => {
                self.late.take().map(|late| self.handle(&late));
                self.produce(request).into()
            }
            RequestKind::Fetch(request) => self.fetch(request).into(),
            RequestKind::ListOffsets(request) => self.list_offsets(request).into(),
            RequestKind::InitProducerId(_) => {
                let id = RESERVED_PRODUCERS + self.asked as i64;
                InitProducerIdResponse::default().with_producer_id(id.into()).into()
            }
            other => {
                let response = self.administer(other).or_else(|| self.coordinate(other));
                assert!(response.is_some() || !self.is_strict, "not supported: {other:?}");
                response.ok_or(Unanswered::Unsupported)?
            }
        })
    }
}
