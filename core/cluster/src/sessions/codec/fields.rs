//! The format of the fields in a frame, and the layouts that several messages share.

use bytes::BytesMut;
use millrace_raft::{Acknowledged, Compacted, Configuration, ConfigurationId, Position, ReplicaKey, Voter, VoterRole};
use millrace_types::field::{Field, FieldError, Format, Reader, Writer};
use millrace_types::{Tiered, fields, layout};

/// Numbers are big-endian. No id, epoch or offset is negative.
pub(crate) struct PeerFormat;

impl Format for PeerFormat {
    type Out = BytesMut;
    const NEGATIVES: bool = false;
}

fields!(PeerFormat, Position { epoch, offset }, Acknowledged { epoch, offset }, Tiered { folder, offset });
fields!(PeerFormat, ReplicaKey { broker, directory }, ConfigurationId { generation, epoch, version });

// This leaves out the cleaned offset, which only a fetch response has.
layout!(PeerFormat, Compacted, |it, out| out.put(&it.compared).put(&it.purged).put(&it.removals), |from, name| {
    Ok(Self { cleaned: 0, compared: from.get(name)?, purged: from.get(name)?, removals: from.get(name)? })
});

impl Field<PeerFormat> for Configuration {
    fn put(&self, out: &mut Writer<'_, PeerFormat>) {
        out.put(&self.id).count(self.voters.len());
        // A configuration has no flags of its own, so those of its first voter announce the cut.
        let mut cut = self.cut;
        for voter in &self.voters {
            out.put(&voter.key).flags([voter.role == VoterRole::Witness, cut.is_some()]).all(&cut.take());
        }
        out.put(&self.learners);
    }

    fn get(from: &mut Reader<'_, PeerFormat>, name: &'static str) -> Result<Self, FieldError> {
        let id = from.get(name)?;
        let mut voters = Vec::new();
        let mut cut = None;
        for at in 0..from.count(1, "voters")? {
            let key = from.get("voter")?;
            let [is_witness, has_cut] = from.flags("role")?;
            if has_cut && at > 0 {
                return Err(FieldError::Invalid("role"));
            }
            voters.push(Voter { key, role: if is_witness { VoterRole::Witness } else { VoterRole::Data } });
            cut = from.when(has_cut, "cut")?.or(cut);
        }
        Ok(Self { id, voters, learners: from.get("learners")?, cut })
    }
}
