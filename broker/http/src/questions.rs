//! Questions: calls to a handler of this crate on any broker, for jobs that have no Kafka request.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use millrace_cluster::calls::{CALL_TIMEOUT, CallRefusal};
use millrace_node::wire::Frame;
use millrace_server::own_client::error::RemoteError;
use millrace_server::own_client::remote::Errand;
use millrace_types::BrokerId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::caller::Caller;
use super::error::ApiError;

type Handler = dyn Fn(Caller, Bytes) -> LocalBoxFuture<'static, Result<Bytes, ApiError>> + Send + Sync;

/// A kind of question with its handler. The handler gets the asking user as its [`Caller`], and checks that user's
/// ACLs. It shares its thread with others, so it must not block. It is dropped if the asker gives up.
pub(crate) struct Question {
    kind: &'static str,
    is_guarded: bool,
    handler: Box<Handler>,
}

impl Question {
    /// Declares a question that reveals no record or schema, and changes nothing. Brokers always relay it.
    pub(crate) fn describing<F>(
        kind: &'static str,
        handler: impl Fn(Caller, Bytes) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Bytes, ApiError>> + 'static,
    {
        Self { kind, is_guarded: false, handler: Box::new(move |caller, body| handler(caller, body).boxed_local()) }
    }

    /// Declares any other question. Brokers relay it only if a stranger on the peer port gains nothing by it.
    pub(crate) fn guarded<F>(kind: &'static str, handler: impl Fn(Caller, Bytes) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Bytes, ApiError>> + 'static,
    {
        Self { is_guarded: true, ..Self::describing(kind, handler) }
    }
}

impl Caller {
    /// Asks the handler of `kind` on one of the cluster's brokers, which may be this one, in the caller's name.
    pub(crate) async fn question(&self, to: BrokerId, kind: &str, body: Bytes) -> Result<Bytes, ApiError> {
        self.question_within(to, kind, body, CALL_TIMEOUT).await
    }

    /// Like [`Self::question`], with a time limit of the caller's choice.
    pub(crate) async fn question_within(
        &self,
        to: BrokerId,
        kind: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, ApiError> {
        let me = self.shared.node.settings.broker_id;
        let question = self.find(kind).map_err(|reason| RemoteError::Refused(me, reason))?;
        if to == me {
            let answer = tokio::time::timeout(timeout, (question.handler)(self.clone(), body)).await;
            return answer.map_err(|_| RemoteError::Timeout(me, timeout))?;
        }
        let errand = Errand { to, requester: &self.requester, timeout };
        let answer = self.others.question(errand, kind, question.is_guarded, body).await?;
        match answer.first() {
            Some(0) => Ok(answer.slice(1..)),
            _ => Err(from_json::<ApiError>(answer.get(1..).unwrap_or_default())?),
        }
    }

    /// Answers a question of another broker: with 0 and the handler's answer, or with 1 and its error.
    pub(super) async fn answer(&self, kind: &str, body: Bytes) -> Result<Frame, CallRefusal> {
        let question = self.find(kind)?;
        if question.is_guarded && !self.shared.peers.relays_everything() {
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

/// Encodes a question or an answer. A value that JSON cannot hold becomes empty, which [`from_json`] refuses.
pub(crate) fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).unwrap_or_default().into()
}

/// Decodes a question or an answer.
pub(crate) fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(bytes).map_err(|error| ApiError::internal(format!("a message between brokers: {error}")))
}
