//! Receipts, and the calls to the coordinator that acknowledge or renew their jobs.

use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use millrace_cluster::calls::RoutedCall;
use millrace_host::{RetryBudget, routed};
use millrace_metadata::membership::Feature;
use millrace_node::group::{LeaseAnswer, LeaseCall, LeaseStep, ShareCall};
use millrace_services::caller::Caller;
use millrace_services::error::{Reply, ServiceError, StatusCode};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::shell::fill;
use millrace_types::{ErrorCode, Offset, TopicId, TopicPartition};

/// How long a coordinator may be missing.
const TIMEOUT: Duration = Duration::from_secs(5);

/// One delivery of one job. It needs no signature, since nobody can guess the holder.
#[derive(Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The job's partition.
    pub partition: TopicPartition,
    /// The job's offset.
    pub offset: Offset,
    /// The id of the lease.
    pub holder: Arc<str>,
}

impl Receipt {
    pub(super) fn text(&self) -> String {
        let number = self.partition.partition.to_be_bytes();
        let offset = self.offset.to_be_bytes();
        let parts: [&[u8]; 4] = [&number, &offset, self.partition.topic.0.as_bytes(), self.holder.as_bytes()];
        BASE64_URL_SAFE_NO_PAD.encode(parts.concat())
    }

    /// Returns `None` if no take can have returned `text`.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        let (number, rest) = bytes.split_first_chunk::<4>()?;
        let (offset, rest) = rest.split_first_chunk::<8>()?;
        let (topic, holder) = rest.split_first_chunk::<16>()?;
        Some(Self {
            partition: TopicPartition::new(TopicId(uuid::Uuid::from_bytes(*topic)), i32::from_be_bytes(*number)),
            offset: Some(Offset::from_be_bytes(*offset)).filter(|offset| (0..Offset::MAX).contains(offset))?,
            holder: str::from_utf8(holder).ok().filter(|holder| LeaseCall::is_holder(holder))?.into(),
        })
    }
}

pub(super) fn no_queue(id: &str) -> ServiceError {
    let advice = fill("`millrace queue create GROUP` creates one", &[("GROUP", id)]);
    ServiceError::missing(ErrorCode::GroupIdNotFound, format!("there is no queue {id}; {advice}"))
}

/// Records only a refusal in the audit log, which idle workers would otherwise fill.
pub(super) fn require_read(caller: &Caller, kind: ResourceType, name: &str) -> Result<(), ServiceError> {
    if caller.may(Operation::Read, kind, name) { Ok(()) } else { caller.require(Operation::Read, kind, name) }
}

/// Checks that the caller may work on the queue `id`.
pub(super) fn permit(caller: &Caller, id: &str) -> Result<(), ServiceError> {
    require_read(caller, ResourceType::Group, id)?;
    caller.require_record_access()?;
    let image = caller.node.directory.image();
    if !image.membership().supports(Feature::SlowJobs) {
        let text = "these workers need a finalized upgrade: run `millrace cluster finalize`".to_owned();
        return Err(ServiceError::new(StatusCode::CONFLICT, "UNSUPPORTED_VERSION", text));
    }
    if image.is_queue(id) { Ok(()) } else { Err(no_queue(id)) }
}

/// Calls the coordinator of the queue `id`.
pub(super) async fn ask(caller: &Caller, id: &str, call: LeaseCall) -> Result<LeaseAnswer, ServiceError> {
    let call = RoutedCall::Share { group: id.into(), body: ShareCall::Lease(call).encode() };
    let send = &|call| caller.host.call(call);
    let retry_budget = RetryBudget::new(caller, TIMEOUT);
    let refusals = [ErrorCode::GroupIdNotFound];
    let answer = routed(send, retry_budget, call, &refusals, |body| LeaseAnswer::decode(&body).ok()).await;
    answer.map_err(|failure| match failure.into_cause() {
        ErrorCode::GroupIdNotFound => no_queue(id),
        code => {
            let text = format!("the coordinator of queue {id} does not answer, so try again: {}", code.message());
            ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "COORDINATOR_NOT_AVAILABLE", text)
        }
    })
}

/// Applies `step` to the job of `receipt`. Returns the time for which the job stays locked.
pub fn settle(caller: Caller, id: String, receipt: String, step: LeaseStep) -> Reply<'static, Duration> {
    Box::pin(async move {
        permit(&caller, &id)?;
        let Receipt { partition, offset, holder } =
            Receipt::parse(&receipt).ok_or_else(|| ServiceError::bad(&"receipt: no take has returned this text"))?;
        let name = caller.node.directory.image().topic_by_id(partition.topic).map(|topic| Arc::clone(&topic.name));
        let deleted = || ServiceError::missing(ErrorCode::UnknownTopicId, "the job's topic is deleted".to_owned());
        let name = name.ok_or_else(deleted)?;
        require_read(&caller, ResourceType::Topic, &name)?;
        let mut answer = ask(&caller, &id, LeaseCall { holder, step, jobs: vec![(partition, offset)] }).await?;
        answer.0.pop().flatten().ok_or_else(|| {
            let text = format!(
                "this receipt no longer holds job {offset} of {name}-{}: its lock has expired, or the job is \
                 dead, acknowledged or removed",
                partition.partition
            );
            ServiceError::new(StatusCode::CONFLICT, "INVALID_RECORD_STATE", text)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_is_whole_and_names_no_member() {
        let partition = TopicPartition::new(TopicId::from_u128(7), 3);
        let receipt = |holder| Receipt { partition, offset: 9, holder };
        let own = receipt(LeaseCall::holder(None, 5));
        let text = own.text();
        assert_eq!(Receipt::parse(&text), Some(own));
        assert!((0..text.len()).all(|length| Receipt::parse(&text[..length]).is_none()));
        assert_eq!(Receipt::parse(&receipt("member".into()).text()), None);
    }
}
