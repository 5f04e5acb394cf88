//! Questions: calls to a handler of this crate on any broker, for jobs that have no Kafka request.
//!
//! To answer an HTTP request, a broker may have to call a particular other broker. Such a call carries a Kafka request,
//! or a *question*: an internal request for one of the handlers that `broker/services/src/background.rs` collects. It names the
//! user on whose behalf it is made. The receiver applies its own ACLs to that user, within the limits of its trust. It
//! serves these calls even if its own HTTP port, `admin.listener`, is off. Tasks in `broker/server/src/calls/` make
//! these calls.
//!
//! The default timeout of a call to another broker is 2 s for a Kafka request that only describes something for a user,
//! and 10 s otherwise. Without a session with that broker, a call fails at once. A caller that stops waiting cancels
//! it. A call's request and answer are sent in pieces, so that a large one does not hold up the replication that shares
//! its connection (N11). The bounds, and what happens beyond them:
//!
//! - 128 MiB in a request or an answer: refused.
//! - 2,048 outgoing calls; 192 MiB of unsent messages: the sender waits.
//! - 768 incoming calls, with 192 MiB: refused as busy.
//!
//! On a broker with a small memory budget, the two bounds of 192 MiB for calls fall to a sixteenth of the budget. A
//! single message may exceed them.
//!
//! Calls to a broker do not wait for an upgrade to be finalized, since each peer states its version of the peer
//! protocol when it connects. A broker of a release without these calls serves only five kinds of Kafka requests for
//! its peers, on connections of their own.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use millrace_cluster::calls::{CALL_TIMEOUT, CallRefusal};
use millrace_node::wire::Frame;
use millrace_types::BrokerId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::caller::{Caller, Question};
use crate::error::{ServiceError, StatusCode};
use crate::host::RequestContext;

impl Question {
    /// Declares a question that reveals no record or schema, and changes nothing. Brokers always relay it.
    pub fn describing<F>(kind: &'static str, handler: impl Fn(Caller, Bytes) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Bytes, ServiceError>> + 'static,
    {
        Self { kind, is_guarded: false, handler: Box::new(move |caller, body| handler(caller, body).boxed_local()) }
    }

    /// Declares any other question. Brokers relay it only if an unauthenticated client on the peer port gains nothing
    /// by it.
    pub fn guarded<F>(kind: &'static str, handler: impl Fn(Caller, Bytes) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Bytes, ServiceError>> + 'static,
    {
        Self { is_guarded: true, ..Self::describing(kind, handler) }
    }
}

impl Caller {
    /// Asks the handler of `kind` on one of the cluster's brokers, which may be this one, in the caller's name.
    pub async fn question(&self, to: BrokerId, kind: &str, body: Bytes) -> Result<Bytes, ServiceError> {
        self.question_within(to, kind, body, CALL_TIMEOUT).await
    }

    /// Like [`Self::question`], with a time limit of the caller's choice.
    pub async fn question_within(
        &self,
        to: BrokerId,
        kind: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, ServiceError> {
        let me = self.me();
        let question = self.find(kind).map_err(|_| ServiceError::internal(format!("there is no question {kind}")))?;
        if to == me {
            return self.host.within(timeout, (question.handler)(self.clone(), body)).await.ok_or_else(|| {
                let message = format!("broker {me} has not answered within {timeout:?}");
                ServiceError::new(StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT", message)
            })?;
        }
        let request_context = RequestContext { to, requester: &self.requester, timeout };
        let answer = self.host.question(request_context, kind, question.is_guarded, body).await?;
        match answer.first() {
            Some(0) => Ok(answer.slice(1..)),
            _ => Err(from_json::<ServiceError>(answer.get(1..).unwrap_or_default())?),
        }
    }

    /// Answers a question of another broker: with 0 and the handler's answer, or with 1 and its error. Only a broker
    /// that `is_trusted` may ask a guarded one.
    pub async fn answer(&self, kind: &str, is_trusted: bool, body: Bytes) -> Result<Frame, CallRefusal> {
        let question = self.find(kind)?;
        if question.is_guarded && !is_trusted {
            return Err(CallRefusal::NotAuthenticated);
        }
        let (outcome, answer) = match (question.handler)(self.clone(), body).await {
            Ok(answer) => (&[0_u8], answer),
            Err(error) => (&[1_u8], to_json(&error)),
        };
        let mut frame = Frame::from(answer);
        frame.push_front(Bytes::from_static(outcome));
        Ok(frame)
    }

    fn find(&self, kind: &str) -> Result<&Question, CallRefusal> {
        self.questions.iter().find(|question| question.kind == kind).ok_or(CallRefusal::Unsupported)
    }
}

/// Encodes a question or an answer. A value that JSON cannot hold becomes empty, which `from_json` refuses.
pub fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).unwrap_or_default().into()
}

/// Decodes a question or an answer.
pub fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ServiceError> {
    serde_json::from_slice(bytes).map_err(|error| ServiceError::internal(format!("a message between brokers: {error}")))
}
