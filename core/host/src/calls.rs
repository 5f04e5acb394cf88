//! Routed calls, for which the broker finds the leader.
//!
//! A *routed call* is an internal request from one part of a broker, such as a coordinator, to the current leader of a
//! partition, on whichever broker. Transactions, share groups, dead letters, restore points and adoption use such
//! calls. A local leader is called directly. A remote one checks that it leads in the epoch that the call names.
//!
//! Transactions use three kinds of routed calls. `WriteMarker` ends a transaction in a partition, `Verify` asks a
//! coordinator whether a partition belongs to a producer's open transaction, and `FindTransaction` asks a coordinator
//! whether it will still write a transaction's marker, or has written it.
//!
//! Each routed call gets exactly one answer, and a call that writes succeeds only when its records are committed. It
//! fails if no leader is known, if the session with the leader's broker ends, or after 10 s. A failed call may have
//! taken effect, so all kinds are safe to repeat. At most 65,536 calls wait at a time.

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
