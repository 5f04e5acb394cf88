//! Measures the time from a request's arrival to its response.

use std::collections::VecDeque;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use millrace_node::wire::Frame;
use millrace_types::{ErrorCode, Instant};

use super::MetricHandles;
use super::traffic::REQUEST_ERRORS;

/// The maximum number of request arrival times stored per connection. The entry of a request that gets no response
/// (acks=0) is removed when a later request is answered.
const TIMED_REQUESTS: usize = 128;

/// The arrival times of one connection's requests.
#[derive(Debug, Default)]
pub(crate) struct Latencies {
    /// Correlation id, API key and arrival time of each unanswered request, oldest first.
    pending: VecDeque<(i32, i16, Instant)>,
}

impl Latencies {
    /// Records the arrival time of a request.
    pub(crate) fn begin(&mut self, frame: &[u8], now: Instant) {
        let Some([key_high, key_low, _, _, id @ ..]) = frame.first_chunk::<8>() else { return };
        if self.pending.len() == TIMED_REQUESTS {
            self.pending.pop_front();
        }
        self.pending.push_back((i32::from_be_bytes(*id), i16::from_be_bytes([*key_high, *key_low]), now));
    }

    /// Records the latency of the request that the response `frame` answers. The two are matched by the correlation id,
    /// which follows the frame's 4-byte length.
    pub(crate) fn end(&mut self, frame: &Frame, now: Instant, meters: &MetricHandles) {
        let head = frame.chunks().first().and_then(|chunk| chunk.get(4..8));
        let Some(id) = head.and_then(|id| id.try_into().ok()).map(i32::from_be_bytes) else { return };
        while let Some((request, key, begun)) = self.pending.pop_front() {
            if request == id {
                return meters.served(key, now.since(begun), frame.error_code());
            }
        }
    }
}

impl MetricHandles {
    fn served(&self, key: i16, time: Duration, error_code: i16) {
        if let Some(histogram) = usize::try_from(key).ok().and_then(|key| self.request_seconds.get(key)) {
            histogram.record(time.as_secs_f64());
        }
        if key == ApiKey::Produce as i16 {
            self.produce_times.add(time);
        }
        if error_code != 0
            && let Ok(api) = ApiKey::try_from(key)
        {
            let error = ErrorCode::from_code(error_code).name();
            metrics::counter!(REQUEST_ERRORS, "api" => format!("{api:?}"), "error" => error).increment(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_without_a_response_use_bounded_memory() {
        let mut latencies = Latencies::default();
        for id in 0..1_000i32 {
            latencies.begin(&[&[0, 0, 0, 9][..], &id.to_be_bytes()].concat(), Instant::ZERO);
        }
        assert_eq!(latencies.pending.len(), TIMED_REQUESTS);
        let head = [&[0, 0, 0, 4][..], &998i32.to_be_bytes()].concat();
        latencies.end(&Frame::from(bytes::Bytes::from(head)), Instant::ZERO, &MetricHandles::new());
        assert_eq!(latencies.pending.len(), 1, "the entries of earlier requests are removed");
    }
}
