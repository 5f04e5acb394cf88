//! The wire format of votes and epoch changes.

use millrace_raft::{BeginEpoch, Denial, EndEpoch, Fenced, Probe, VoteRequest, VoteResponse};
use millrace_types::field::{Field, FieldError, Kinds, Reader, Writer};
use millrace_types::{fields, kinds, layout};

use crate::sessions::codec::fields::PeerFormat;

/// Stands in place of the code of a denial.
const GRANTED: u8 = 0;

kinds!(PeerFormat, Denial { 1 => Epoch, 2 => Voted, 3 => Leader, 4 => Position, 5 => Configuration });
fields!(PeerFormat, BeginEpoch { epoch }, EndEpoch { epoch, successors }, Probe { is_answer, epoch, number });

layout!(PeerFormat, Fenced, |it, out| out.put(&it.leader.is_some()).put(&it.epoch).all(&it.leader), |from, name| {
    let has_leader = from.get(name)?;
    Ok(Self { epoch: from.get("epoch")?, leader: from.when(has_leader, "leader")? })
});

impl Field<PeerFormat> for VoteRequest {
    fn put(&self, out: &mut Writer<'_, PeerFormat>) {
        out.flags([self.pre, self.transfer.is_some()]).put(&self.epoch).all(&self.transfer);
        out.put(&self.position).put(&self.configuration);
    }

    fn get(from: &mut Reader<'_, PeerFormat>, name: &'static str) -> Result<Self, FieldError> {
        let [pre, is_transfer] = from.flags(name)?;
        let epoch = from.get("epoch")?;
        let transfer = from.when(is_transfer, "leader")?;
        Ok(Self { pre, epoch, transfer, position: from.get("position")?, configuration: from.get("configuration")? })
    }
}

impl Field<PeerFormat> for VoteResponse {
    fn put(&self, out: &mut Writer<'_, PeerFormat>) {
        out.flags([self.pre, self.recovering, self.leader.is_some(), self.configuration.is_some()]);
        out.put(&self.epoch).put(&self.asked).put(&self.vote.err().map_or(GRANTED, |denial| denial.code()));
        out.all(&self.leader).all(&self.configuration);
    }

    fn get(from: &mut Reader<'_, PeerFormat>, name: &'static str) -> Result<Self, FieldError> {
        let [pre, recovering, has_leader, has_configuration] = from.flags(name)?;
        let epoch = from.get("epoch")?;
        let asked = from.get("asked epoch")?;
        let code = from.get("vote")?;
        let vote = if code == GRANTED { Ok(()) } else { Err(Denial::get_body(code, from, "a denial")?) };
        let leader = from.when(has_leader, "leader")?;
        let configuration = from.when(has_configuration, "configuration")?;
        Ok(Self { pre, recovering, epoch, asked, vote, leader, configuration })
    }
}
