//! Follows the requests and responses of one secured connection, and passes them to the invariants `session`, `muted`
//! and `permitted`.
//!
//! The tap sits inside the broker, because these invariants depend on the broker's own clock and metadata images.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, ResponseHeader, ResponseKind, SaslAuthenticateRequest};
use kafka_protocol::protocol::Decodable;
use millrace_metadata::Image;
use millrace_node::wire::RequestHeader;
use millrace_types::{Instant, TopicPartition};

use crate::accounts::{ADMIN, WORKER};
use crate::invariant::muted::Mute;
use crate::invariant::permitted::Asking;
use crate::invariant::session::Logins;
use crate::invariant::violation;
use crate::observed::{Guarded, Violation};
use crate::options::SecurityOptions;

/// The responses that the checkers decode.
const DECODED: [ApiKey; 5] =
    [ApiKey::Produce, ApiKey::Fetch, ApiKey::Metadata, ApiKey::CreateAcls, ApiKey::SaslAuthenticate];

/// The effects of one step of a connection.
pub(super) struct Step<'a> {
    pub(super) now: Instant,
    /// All images that the process has published, oldest first. The last one is current.
    pub(super) images: &'a [Arc<Image>],
    /// The frame that the connection has taken in this step.
    pub(super) frame: Option<Bytes>,
    /// The number of requests that the connection has begun since it was accepted.
    pub(super) begun: u64,
    /// The partitions to whose replicas the connection has passed records.
    pub(super) appends: &'a [TopicPartition],
    /// The responses, without their length prefixes.
    pub(super) responses: &'a [Bytes],
    pub(super) is_closed: bool,
}

/// A request without a response.
#[derive(Debug)]
struct Request {
    key: ApiKey,
    header: RequestHeader,
    body: Bytes,
    /// The position of the image that was current when the request began. `None` until it begins.
    since: Option<usize>,
}

impl Request {
    /// Whether the request belongs to a login. The connection does not count those among the requests that it begins.
    fn is_login(&self) -> bool {
        matches!(self.key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)
    }
}

/// The checkers' view of one connection.
#[derive(Debug)]
pub(super) struct Tap {
    host: &'static str,
    allows_everyone: bool,
    requests: VecDeque<Request>,
    begun: u64,
    logins: Logins,
    mute: Mute,
}

impl Tap {
    pub(super) fn new(host: &'static str, options: &SecurityOptions) -> Self {
        let logins = Logins::new(options.mechanism, options.lifetime_ms);
        let allows_everyone = options.allows_everyone;
        Self { host, allows_everyone, requests: VecDeque::new(), begun: 0, logins, mute: Mute::default() }
    }

    /// Checks a step, and returns the cases that it has reached.
    pub(super) fn check(&mut self, step: &Step<'_>) -> Result<Guarded, Violation> {
        let mut counts = Guarded::default();
        if let Some(mut body) = step.frame.clone()
            && let Ok(header) = RequestHeader::decode(&mut body)
            && let Ok(key) = ApiKey::try_from(header.api_key)
        {
            self.mute.check(step.now, self.logins.user().unwrap_or_default(), step.images)?;
            self.requests.push_back(Request { key, header, body, since: None });
        }
        let oldest_produce = self.requests.iter().find(|request| request.key == ApiKey::Produce);
        let since = oldest_produce.and_then(|request| request.since).unwrap_or(step.images.len() - 1);
        for partition in step.appends {
            self.asking(&step.images[since..]).check_append(partition.topic.0)?;
        }
        // Within a step, a connection sends each response before it begins the requests behind that response.
        for response in step.responses {
            if self.requests.front().is_some_and(|request| request.since.is_none() && !request.is_login()) {
                self.begin(step)?;
            }
            self.respond(step, response.clone(), &mut counts)?;
        }
        while self.begun < step.begun {
            self.begin(step)?;
        }
        let is_over = || step.images.last().is_some_and(|image| self.logins.obstacle(step.now, image).is_some());
        counts.ended += u64::from(step.is_closed && self.logins.user().is_some() && is_over());
        Ok(counts)
    }

    fn asking<'a>(&'a self, images: &'a [Arc<Image>]) -> Asking<'a> {
        let user = self.logins.user().unwrap_or("ANONYMOUS");
        Asking { user, host: self.host, allows_everyone: self.allows_everyone, images }
    }

    /// Checks the beginning of the oldest request that has not begun.
    fn begin(&mut self, step: &Step<'_>) -> Result<(), Violation> {
        self.begun += 1;
        let current = step.images.len() - 1;
        let Some(request) = self.requests.iter_mut().find(|request| request.since.is_none() && !request.is_login())
        else {
            return violation("session", "a request has begun that no client has sent".to_owned());
        };
        request.since = Some(current);
        let key = request.key;
        let user = self.logins.user();
        let is_greeting = key == ApiKey::ApiVersions && user.is_none();
        if let Some(why) = self.logins.obstacle(step.now, &step.images[current]).filter(|_| !is_greeting) {
            return violation("session", format!("{key:?} of {user:?} has begun, although {why}"));
        }
        self.mute.check(step.now, user.unwrap_or_default(), step.images)
    }

    fn respond(&mut self, step: &Step<'_>, mut bytes: Bytes, counts: &mut Guarded) -> Result<(), Violation> {
        let Some(Request { key, header, mut body, since }) = self.requests.pop_front() else {
            return violation("session", "a response has no request".to_owned());
        };
        let version = header.api_version;
        let current = step.images.len() - 1;
        let since = since.unwrap_or(current);
        let found = ResponseHeader::decode(&mut bytes, key.response_header_version(version));
        if !found.is_ok_and(|found| found.correlation_id == header.correlation_id) {
            return violation("session", format!("the response to {header:?} is out of order"));
        }
        let asking = self.asking(&step.images[since..]);
        // The response to an incremental fetch repeats names that earlier requests of its fetch session had. The
        // random text of a SCRAM message can spell a name.
        if ![ADMIN.user, WORKER.user].contains(&asking.user)
            && ![ApiKey::Fetch, ApiKey::SaslAuthenticate].contains(&key)
        {
            asking.check_names(&body, &bytes)?;
        }
        if !DECODED.contains(&key) {
            return Ok(());
        }
        let Ok(response) = ResponseKind::decode(key, &mut bytes, version) else {
            return violation("session", format!("the response to {header:?} is malformed"));
        };
        asking.check_response(&response, counts)?;
        let millis = match response {
            ResponseKind::Produce(response) => response.throttle_time_ms,
            ResponseKind::Fetch(response) => response.throttle_time_ms,
            ResponseKind::Metadata(response) => response.throttle_time_ms,
            ResponseKind::SaslAuthenticate(response) if response.error_code == 0 => {
                let token = SaslAuthenticateRequest::decode(&mut body, version).unwrap_or_default().auth_bytes;
                return self.logins.exchanged(step.now, &step.images[current], [&token, &response.auth_bytes], counts);
            }
            ResponseKind::SaslAuthenticate(_) => {
                counts.failed_logins += 1;
                0
            }
            _ => 0,
        };
        if let Ok(millis @ 1..) = u64::try_from(millis) {
            counts.mutes += 1;
            self.mute.announce(step.now, millis, since);
        }
        Ok(())
    }
}
