//! The scripted source answers requests. It is a host in the network of our clients.

use bytes::Bytes;
use kafka_protocol::messages::RequestKind;
use millrace_fake::Request;

use crate::broker::Net;
use crate::queue::Micros;
use crate::world::World;

/// The script's place among the machines.
pub(in crate::world) const SCRIPT_HOME: usize = 99;

impl World {
    pub(in crate::world) fn ask_script(&mut self, link: u64, frame: Bytes) {
        let Some(request) = Request::decode(frame) else {
            return self.history.violated("simulator", "the script gets a malformed request".to_owned());
        };
        let wait_ms = if let RequestKind::Fetch(fetch) = &request.body { fetch.max_wait_ms.unsigned_abs() } else { 0 };
        let deadline = self.micros() + 1_000 * Micros::from(wait_ms);
        self.later(deadline - self.micros() + 1, Self::serve_script);
        self.adoption.source.script.requests.entry(link).or_default().push_back((request, deadline));
        self.serve_script();
    }

    /// Sends the responses that are due, in the order of each connection.
    pub(super) fn serve_script(&mut self) {
        let now = self.micros();
        let mut requests = std::mem::take(&mut self.adoption.source.script.requests);
        self.adoption.source.script.kafka.fetch_bytes = Some(self.rng.pick(&[1, 200, 10_000, 10_000]));
        requests.retain(|link, waiting| {
            while let Some((request, deadline)) = waiting.front() {
                let kafka = &mut self.adoption.source.script.kafka;
                if now < *deadline && matches!(&request.body, RequestKind::Fetch(fetch) if kafka.is_idle(fetch)) {
                    break;
                }
                match kafka.answer(&request.body) {
                    Ok(response) => self.send_down(*link, Net::Down(*link, request.respond(&response))),
                    Err(why) => self.history.violated("simulator", format!("the script has no answer: {why:?}")),
                }
                if matches!(request.body, RequestKind::Produce(_)) {
                    self.adoption.source.script.absorb(self.now);
                }
                self.watch_fence();
                waiting.pop_front();
            }
            !waiting.is_empty()
        });
        self.adoption.source.script.requests = requests;
    }
}
