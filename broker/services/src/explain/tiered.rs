//! Explains where the records of a tiered partition are, and why its disks grow.

use indicatif::DecimalBytes;

use super::findings::{Findings, Health};
use crate::tiers::PartitionTiers;

pub(super) fn explain(findings: &mut Findings<'_>, tiers: &PartitionTiers) {
    let remote = tiers.remote_bytes.map(|bytes| format!(", and the remote store {}", DecimalBytes(bytes)));
    let mut sizes = format!("The leader's disk has {}{}.", DecimalBytes(tiers.local_bytes), remote.unwrap_or_default());
    if tiers.upload_lag_bytes > 0 {
        let bytes = DecimalBytes(tiers.upload_lag_bytes);
        let seconds = tiers.upload_lag_seconds;
        sizes = format!("{sizes} Uploads are {bytes} and {seconds} s behind.");
    }
    if tiers.unexplained_objects > 0 {
        let count = tiers.unexplained_objects;
        sizes = format!(
            "{sizes} {count} objects may have records that the log lacks; `millrace remote check URL` lists them, and `millrace topic restore` brings back those of a restore point."
        );
    }
    if let Some(cause) = &tiers.problem {
        findings.say(format!("Uploads are stalled: {cause}."));
        findings.say("The disks of its replicas grow, because only uploaded segments may leave them.".to_owned());
        findings.advise(crate::tiers::advice(cause).to_owned());
        findings.wait(Health::Slow, "uploads to the remote store");
    }
    findings.mention(sizes);
}
