//! Calls to a named broker in the name of a user, and their wire format (`docs/peer_protocol.md`).
//!
//! No core makes or serves these calls. Tasks of the host do, so the host also keeps track of them.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use millrace_types::Principal;
use millrace_types::field::{FieldError, Reader, Writer};

use crate::frame::Frame;
use crate::sessions::PeerFormat;

const CALL: u8 = 1;
const ANSWER: u8 = 2;
const REFUSED: u8 = 3;
const CANCEL: u8 = 4;

/// A Kafka request or a question for another broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerCall {
    /// The user whose ACLs apply, or the calling broker itself.
    pub principal: Principal,
    /// The user's IP address.
    pub host: Arc<str>,
    /// The time after which the caller gives up.
    pub timeout: Duration,
    /// The kind of a question for a handler of the host; `None` for a Kafka request.
    pub question: Option<Arc<str>>,
    /// The question, or the Kafka request without its length prefix.
    pub body: Bytes,
}

/// The reason why a broker does not answer a [`BrokerCall`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallRefusal {
    /// The broker serves too many calls, or it starts or stops.
    Busy = 1,
    /// The call carries records or a change, and the broker cannot trust the named user.
    NotAuthenticated = 2,
    /// The broker does not know the request or the question.
    Unsupported = 3,
    /// The answer does not fit into a message.
    TooLarge = 4,
}

/// The contents of a message about a call.
#[derive(Debug, Clone)]
pub enum BrokerMessage {
    /// A new call.
    Call(BrokerCall),
    /// The answer to a question, or a Kafka response with its length prefix.
    Answer(Frame),
    /// The call gets no answer.
    Refused(CallRefusal),
    /// The caller has given up.
    Cancel,
}

impl BrokerMessage {
    /// Encodes the message about the call `token`, which the caller has chosen. No payload is copied.
    #[must_use]
    pub fn encode(self, token: u64) -> Frame {
        let mut head = BytesMut::with_capacity(128);
        let out = &mut Writer::<PeerFormat>(&mut head);
        let mut frame = Frame::new();
        out.put(&token);
        match self {
            Self::Call(call) => {
                frame.push(call.body);
                out.put(&CALL).put(&u32::try_from(call.timeout.as_millis()).unwrap_or(u32::MAX));
                out.bytes(call.principal.to_text().as_bytes()).put(&call.host).put(&call.question.unwrap_or_default())
            }
            Self::Answer(answer) => {
                frame = answer;
                out.put(&ANSWER)
            }
            Self::Refused(reason) => out.raw(&[REFUSED, reason as u8]),
            Self::Cancel => out.put(&CANCEL),
        };
        frame.push_front(head.freeze());
        frame
    }

    /// Decodes a message, and returns it with its token.
    ///
    /// # Errors
    /// The message is malformed.
    pub fn decode(message: Bytes) -> Result<(u64, Self), FieldError> {
        let from = &mut Reader::<PeerFormat>::sharing(&message);
        let token = from.get("token")?;
        let message = match from.get("the kind of a call to a broker")? {
            CALL => Self::Call(BrokerCall {
                timeout: Duration::from_millis(from.get::<u32>("timeout")?.into()),
                principal: read_principal(from)?,
                host: from.get("host")?,
                question: Some(from.get::<Arc<str>>("question")?).filter(|kind| !kind.is_empty()),
                body: from.share_rest(),
            }),
            ANSWER => Self::Answer(from.share_rest().into()),
            REFUSED => Self::Refused(match from.get::<u8>("reason")? {
                1 => CallRefusal::Busy,
                2 => CallRefusal::NotAuthenticated,
                4 => CallRefusal::TooLarge,
                _ => CallRefusal::Unsupported,
            }),
            CANCEL => Self::Cancel,
            kind => return Err(FieldError::Kind("a call to a broker", kind)),
        };
        Ok((token, message))
    }
}

fn read_principal(from: &mut Reader<'_, PeerFormat>) -> Result<Principal, FieldError> {
    let text = from.get::<String>("principal")?;
    let broker = Principal::broker();
    let user = Principal::user_from_text(&text);
    user.or_else(|| (*text == *broker.as_str()).then_some(broker)).ok_or(FieldError::Invalid("principal"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_message_survives_the_wire() {
        let call = |principal, question: Option<&str>| {
            let host = "192.0.2.1".into();
            let timeout = Duration::from_secs(3);
            let body = Bytes::from_static(b"body");
            BrokerMessage::Call(BrokerCall { principal, host, timeout, question: question.map(Arc::from), body })
        };
        let refusals =
            [CallRefusal::Busy, CallRefusal::NotAuthenticated, CallRefusal::Unsupported, CallRefusal::TooLarge];
        let others = [
            call(Principal::user("alice"), None),
            call(Principal::user("alice").with_groups(&["x".to_owned()]), None),
            call(Principal::broker(), Some("health")),
            BrokerMessage::Answer(Bytes::from_static(b"answer").into()),
            BrokerMessage::Cancel,
        ];
        for message in refusals.map(BrokerMessage::Refused).into_iter().chain(others) {
            let (token, decoded) = BrokerMessage::decode(message.clone().encode(7).to_bytes()).unwrap();
            assert_eq!((token, format!("{decoded:?}")), (7, format!("{message:?}")));
        }
    }

    proptest! {
        #[test]
        fn no_message_causes_a_panic(kind in 0..6_u8, rest in prop::collection::vec(0..3_u8, 0..40)) {
            let _any = BrokerMessage::decode([&[0_u8; 8][..], &[kind], &rest[..]].concat().into());
        }
    }

    #[test]
    fn the_format_is_that_of_earlier_releases() {
        let principal = Principal::user("a");
        let timeout = Duration::from_secs(3);
        let question = Some("q".into());
        let call = BrokerMessage::Call(BrokerCall { principal, host: "h".into(), timeout, question, body: "b".into() });
        let samples = [call, BrokerMessage::Refused(CallRefusal::Busy), BrokerMessage::Cancel]
            .map(|one| one.encode(7).to_bytes());
        let recode = |bytes: &[u8]| {
            BrokerMessage::decode(bytes.to_vec().into()).ok().map(|(token, one)| one.encode(token).to_bytes())
        };
        assert_eq!(millrace_types::field::fingerprint(samples, recode), 0x1dbe_86a1_d4a5_c609);
    }
}
