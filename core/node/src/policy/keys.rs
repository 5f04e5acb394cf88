//! The rules for conditions on keys (rule C1).
//!
//! The replica checks the conditions of a batch. A producer takes an acknowledgement for proof that they have held, so
//! a batch whose conditions no replica would check must be refused.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_metadata::Image;
use millrace_metadata::membership::Feature;
use millrace_mutation::mutation;
use millrace_protocol::{ValidBatches, conditional};

use super::Refusal;
use crate::front_state::FrontState;

/// Refuses a write whose tagged `fields` say that it has conditions.
pub(super) fn refuse_conditional(fields: &BTreeMap<i32, Bytes>) -> Result<(), Refusal> {
    if fields.contains_key(&conditional::TAG) { Err(conditional::Refusal::NotEnabled.into()) } else { Ok(()) }
}

/// Whether the cluster may have decided settings that do not reach this broker: its start is not registered yet, its
/// metadata log has stopped, or it reaches no majority of the acceptors. It must then not ignore conditions.
#[mutation(IgnoreConditionsWhileCutOff => false)]
pub(super) fn may_be_outdated(front: &FrontState, image: &Image) -> bool {
    let me = front.settings.broker_id;
    let decides_alone = image.acceptors().iter().all(|acceptor| acceptor.broker == me);
    if decides_alone || !image.membership().supports(Feature::ClusterSwitches) {
        return false;
    }
    let is_registered = image.broker(me).is_some_and(|own| own.incarnation == front.settings.incarnation);
    !is_registered || front.directory.observed().halt().is_some() || !front.directory.reaches_acceptors(image)
}

/// Whether the replica may keep `batches` waiting until a key is deleted, as for a lock that another client holds.
pub(crate) fn may_wait_in_replica(batches: &ValidBatches) -> bool {
    batches.keyed().is_some_and(|batch| !batch.wait().is_zero())
}

impl From<conditional::Refusal> for Refusal {
    fn from(cause: conditional::Refusal) -> Self {
        let mut refusal = Self::explained(cause.error_code(), cause.to_string());
        if let conditional::Refusal::Unmet(unmet) = cause {
            refusal.records.push((unmet.record, None));
            refusal.details = Some((conditional::TAG, unmet.encode()));
        }
        refusal
    }
}
