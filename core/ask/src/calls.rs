//! Routed calls, for which the broker finds the leader.

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_types::ErrorCode;

use crate::answer::{Answer, Cause, Failure};
use crate::retry_budget::RetryBudget;

struct Code {
    code: ErrorCode,
    is_final: bool,
}

impl Cause for Code {
    fn may_pass(&self) -> bool {
        !self.is_final
    }
}

/// Makes a call that is answered with data, until `decode` accepts them or the receiver gives one of `refusals`.
///
/// Any other code leaves the outcome unknown, since a coordinator also gives it for a write that it has begun. All
/// routed calls are safe to repeat.
pub async fn routed<'a, T>(
    send: &dyn Fn(RoutedCall) -> LocalBoxFuture<'a, RoutedAnswer>,
    retry_budget: RetryBudget<'_>,
    call: RoutedCall,
    refusals: &[ErrorCode],
    decode: fn(Bytes) -> Option<T>,
) -> Answer<T, ErrorCode> {
    let unknown = |code| Failure::Unknown(Code { code, is_final: false });
    let answer = retry_budget.write(true, async || match send(call.clone()).await {
        RoutedAnswer::Data(body) => decode(body).ok_or_else(|| unknown(ErrorCode::CorruptMessage)),
        RoutedAnswer::Failed(code) if refusals.contains(&code) => Err(Failure::Refused(Code { code, is_final: true })),
        RoutedAnswer::Failed(code) => Err(unknown(code)),
        RoutedAnswer::Done | RoutedAnswer::TopicDeleted => Err(unknown(ErrorCode::UnknownServerError)),
    });
    answer.await.map_err(|failure| failure.map(|cause| cause.code))
}
