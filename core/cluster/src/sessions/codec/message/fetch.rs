//! The wire format of fetches, fetch responses without their records, and acknowledgements.

use millrace_raft::{Ack, Compacted, EpochStart, FetchBody, FetchRequest, FetchResponse, Prefix};
use millrace_types::field::{Field, FieldError, Reader, Writer};
use millrace_types::fields;

use crate::sessions::codec::fields::PeerFormat;

/// Announces the tiered offset, in place of the kind of a body. The flags of a response are all taken.
const TIERED: u8 = 5;

fields!(PeerFormat, Ack { recovering, epoch, acknowledged }, Prefix { clean_to, epoch });

impl Field<PeerFormat> for FetchRequest {
    fn put(&self, out: &mut Writer<'_, PeerFormat>) {
        let Self { recovering, ineligible, copying, compared, prefix, keeps_tombstones: keeps, nonce, tiered, .. } =
            *self;
        let compared = (compared > 0).then_some(compared);
        let nonce = (nonce != 0).then_some(nonce);
        let has = (copying.is_some(), compared.is_some(), prefix.is_some(), keeps.is_some(), nonce.is_some());
        out.flags([recovering, ineligible, has.0, has.1, has.2, has.3, has.4, tiered.is_some()]);
        out.put(&self.epoch).put(&self.position).put(&self.acknowledged).put(&self.configuration);
        out.put(&self.high_watermark).put(&self.log_start);
        // Protocol 2 lacks these fields. They are never set for a broker of that protocol, since no log is compacted
        // until all brokers are upgraded.
        out.all(&copying).all(&compared).all(&prefix).all(&keeps).all(&nonce).all(&tiered);
    }

    fn get(from: &mut Reader<'_, PeerFormat>, name: &'static str) -> Result<Self, FieldError> {
        let [recovering, ineligible, copying, compared, prefix, keeps, nonce, tiered] = from.flags(name)?;
        Ok(Self {
            recovering,
            ineligible,
            epoch: from.get("epoch")?,
            position: from.get("position")?,
            acknowledged: from.get("acknowledged")?,
            configuration: from.get("configuration")?,
            high_watermark: from.get("high watermark")?,
            log_start: from.get("log start")?,
            copying: from.when(copying, "removals")?,
            compared: from.when(compared, "compared offset")?.unwrap_or(0),
            prefix: from.when(prefix, "prefix")?,
            keeps_tombstones: from.when(keeps, "keeps tombstones")?,
            nonce: from.when(nonce, "nonce")?.unwrap_or(0),
            tiered: from.when(tiered, "tiered")?,
            stream: 0,
        })
    }
}

impl Field<PeerFormat> for FetchResponse {
    fn put(&self, out: &mut Writer<'_, PeerFormat>) {
        let Self { leader, commit, ref configuration, compacted, .. } = *self;
        let cleaned = (compacted.cleaned > 0).then_some(compacted.cleaned);
        let compacted = Some(Compacted { cleaned: 0, ..compacted }).filter(|rest| *rest != Compacted::default());
        let has = (leader.is_some(), commit.is_some(), configuration.is_some(), compacted.is_some(), cleaned.is_some());
        let has_nonces = self.body.epoch_markers().iter().any(|epoch_marker| epoch_marker.nonce != 0);
        out.flags([has.0, has.1, self.unanimous, has.2, has.3, has.4, self.keeps_tombstones, has_nonces]);
        out.put(&self.epoch).all(&leader).put(&self.position).put(&self.incarnation);
        out.put(&self.high_watermark).put(&self.log_start).all(&commit).all(configuration);
        out.all(&compacted).all(&cleaned).all(&self.tiered.map(|tiered| (TIERED, tiered)));
        match &self.body {
            FetchBody::NotLeader => out.raw(&[0]),
            FetchBody::Records { upto, epoch_markers, .. } => out.raw(&[1]).put(upto).count(epoch_markers.len()),
            FetchBody::Diverging { epoch, end } => out.raw(&[2]).put(epoch).put(end),
            FetchBody::Reset { start, below } => out.raw(&[3]).put(start).put(&below.is_some()),
            FetchBody::Tail { tail, epoch_markers } => out.raw(&[4]).put(tail).count(epoch_markers.len()),
        };
        for epoch_marker in self.body.epoch_markers() {
            out.put(&epoch_marker.epoch).put(&epoch_marker.start).all(has_nonces.then_some(&epoch_marker.nonce));
        }
    }

    fn get(from: &mut Reader<'_, PeerFormat>, name: &'static str) -> Result<Self, FieldError> {
        let [leader, commit, unanimous, configuration, compacted, cleaned, keeps, has_nonces] = from.flags(name)?;
        Ok(Self {
            unanimous,
            keeps_tombstones: keeps,
            epoch: from.get("epoch")?,
            leader: from.when(leader, "leader")?,
            position: from.get("position")?,
            incarnation: from.get("incarnation")?,
            high_watermark: from.get("high watermark")?,
            log_start: from.get("log start")?,
            commit: from.when(commit, "commit")?,
            configuration: from.when(configuration, "configuration")?,
            compacted: {
                let compacted = from.when(compacted, "compacted")?.unwrap_or_default();
                Compacted { cleaned: from.when(cleaned, "cleaned offset")?.unwrap_or(0), ..compacted }
            },
            tiered: from.when::<(u8, _)>(from.rest().first() == Some(&TIERED), "tiered")?.map(|(_, tiered)| tiered),
            stream: 0,
            body: read_body(from, has_nonces)?,
        })
    }
}

fn read_body(from: &mut Reader<'_, PeerFormat>, has_nonces: bool) -> Result<FetchBody, FieldError> {
    let epoch_marker = |from: &mut Reader<'_, PeerFormat>| {
        let (epoch, start) = from.get("marker")?;
        Ok(EpochStart { epoch, start, nonce: from.when(has_nonces, "nonce")?.unwrap_or(0) })
    };
    let epoch_markers = |from: &mut Reader<'_, PeerFormat>| -> Result<Vec<_>, FieldError> {
        (0..from.count(1, "markers")?).map(|_| epoch_marker(from)).collect()
    };
    Ok(match from.get("body")? {
        0 => FetchBody::NotLeader,
        1 => FetchBody::Records {
            upto: from.get("end of the records")?,
            epoch_markers: epoch_markers(from)?,
            spans: Vec::new(),
        },
        2 => FetchBody::Diverging { epoch: from.get("epoch")?, end: from.get("end of the epoch")? },
        3 => FetchBody::Reset {
            start: from.get("start")?,
            below: if from.get::<bool>("flags of a reset")? { Some(epoch_marker(from)?) } else { None },
        },
        4 => FetchBody::Tail { tail: from.get("tail")?, epoch_markers: epoch_markers(from)? },
        kind => return Err(FieldError::Kind("an answer", kind)),
    })
}
