//! Tests that resets, stalled commits and lost groups do not pass unnoticed.

use super::membership::{answer_commit, commit_request, heartbeat, next_rebalance};
use super::parking::stocked;
use super::reading::reading;
use super::*;

#[test]
fn an_offset_out_of_range_is_reported_and_skips_no_remaining_record() {
    for (start, cause) in [(11, "deleted"), (4, "beyond the end")] {
        let mut net = Net::new(&[("t", &[(1, 1)])]);
        let mut core = reading(config(), &mut net);
        core.config.offset_reset = OffsetReset::Latest;
        let sent = net.next();
        net.answer(&mut core, &sent, fetched(1, 0, ErrorCode::OffsetOutOfRange, Vec::new()));
        net.run(&mut core);
        let lookup = net.next_of(ApiKey::ListOffsets).expect("a lookup");
        assert!(
            matches!(&lookup.request, m::RequestKind::ListOffsets(it) if it.topics[0].partitions[0].timestamp == -2)
        );
        net.sent.push_front(lookup);
        answer_lookups(&mut core, &mut net, start);
        let resets = core.take_resets();
        assert!(resets.iter().map(|reset| (reset.from, reset.to)).eq([(10, start)]));
        assert!(resets[0].to_string().contains(cause), "{resets:?}");
    }
}

#[test]
fn a_hung_or_dropped_record_counts_as_lag_and_is_reported_repeatedly() {
    for is_dropped in [false, true] {
        let (mut core, mut net) = stocked();
        core.config.max_poll_interval = Duration::from_secs(4);
        let (_, ticket) = core.next_with_ticket().expect("intact").expect("a record");
        if is_dropped {
            core.finish(&ticket, false);
        }
        for _ in 0..8 {
            core.poll_begun(net.now);
            heartbeat(&mut core, &mut net, ErrorCode::None);
        }
        assert!(core.counts.stalls > 1 && core.lags().map(|(_, lag)| lag).eq([97]));
        assert_eq!(core.check_abandoned().is_err(), is_dropped);
    }
}

#[test]
fn a_member_of_a_vanished_group_joins_again_without_an_error() {
    let (mut core, mut net) = stocked();
    core.config.auto_commit = true;
    core.commit_processed(net.now.instant).expect("an automatic commit");
    net.run(&mut core);
    let (sent, _) = commit_request(&mut net).expect("sent");
    answer_commit(&mut core, &mut net, &sent, ErrorCode::GroupIdNotFound);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Lost(vec![partition(0)]));
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    assert!(net.next_of(ApiKey::JoinGroup).is_some());
}
