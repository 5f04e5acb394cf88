//! Compares this broker's vitals with those of its peers (rule V5).
//!
//! The causes have these symptoms:
//!
//! - Disk: Its flush time is above 100 ms, five times that of the fastest peer, and three times the peers' median. Or
//!   it cannot write its WAL while a peer can.
//! - Link: One of its links is bad, or is *cut*: the broker cannot reach a peer that a third broker reaches. Of the
//!   link's two ends, the broker with more such links takes the blame. In a tie, it goes to the end that is drained
//!   already, else to one that started while the link was cut (V6), else to the higher id. Links that are slow one
//!   after another count as several slow links.
//! - Clock: Its wall clock is 30 s off the cluster's time.
//! - Clients: It has refused all new clients for 3 s while most peers accept theirs. Or most of the peers that probe
//!   its client listener can no longer connect to it.
//!
//! Links can also be slow from load alone, if a leader sends more than any broker's links could carry. A drain then
//! only moves the load, and the symptom, to the next broker. So a broker ignores its own slow links if they begin
//! within 35 s after another broker was drained for slow links. That other broker stays the drained one.

use millrace_mutation::mutation;
use millrace_types::BrokerId;

use super::clock::MAX_SKEW;
use super::message::{BROKEN, Report};
use super::samples::SLOW;
use super::verdict::Symptom;

/// A time is bad if it is above [`SLOW`], and above so many times that of the peers.
pub(super) const FACTOR: u32 = 5;
/// For so many milliseconds a broker may refuse all new clients.
const MAX_REFUSING: u32 = 3_000;

/// The vitals of one moment.
pub(super) struct Comparison<'a> {
    pub(super) me: BrokerId,
    pub(super) own: &'a Report,
    /// The lasting figure of this broker's disk. Reports have a quicker one, so that a slow newcomer does not seem fast.
    pub(super) flush: u32,
    /// The reports of the peers that have a session with this broker.
    pub(super) reports: Vec<(BrokerId, &'a Report)>,
    /// All other registered brokers.
    pub(super) peers: Vec<BrokerId>,
    /// The broker that is drained, or would be without an operator's `undrain`.
    pub(super) drained: Option<BrokerId>,
    /// If this broker leads nothing: the peers that it has not reached since its start.
    pub(super) new_to: Vec<BrokerId>,
    /// The peers without a session that were down a moment ago.
    pub(super) newcomers: Vec<BrokerId>,
    /// The milliseconds by which this machine's clock is ahead of the cluster's time.
    pub(super) skew: i64,
    pub(super) had_lost_listener: bool,
}

impl Comparison<'_> {
    /// This broker's worst symptom.
    pub(super) fn symptom(&self) -> Option<Symptom> {
        let clock = (self.skew.unsigned_abs() > MAX_SKEW).then_some(Symptom::Clock(self.skew));
        [clock, self.clients(), self.links(), self.disk()].into_iter().flatten().max_by_key(|one| one.severity())
    }

    fn usual(&self, figure: impl Fn(&Report) -> u32) -> u32 {
        median(self.reports.iter().map(|(_, report)| figure(report)))
    }

    #[mutation(IgnoreSlowDisk => None)]
    fn disk(&self) -> Option<Symptom> {
        match (self.own.disk, self.usual(|report| report.disk)) {
            (BROKEN, _) => self.reports.iter().any(|(_, peer)| peer.disk != BROKEN).then_some(Symptom::FailedDisk),
            (_, usual) => {
                let own = self.flush;
                // Of two peers, the worse one is the median. If it is a little slow, it must not hide a very slow disk.
                let best = self.reports.iter().map(|(_, peer)| peer.disk).min()?;
                (is_bad(own, best) && own > usual.saturating_mul(3)).then_some(Symptom::SlowDisk(own, usual))
            }
        }
    }

    fn clients(&self) -> Option<Symptom> {
        if self.own.refusing >= MAX_REFUSING && self.usual(|report| report.refusing) == 0 {
            return Some(Symptom::RefusesClients(self.own.refusing));
        }
        let probes = |result| self.reports.iter().filter(|(_, it)| it.listeners.contains(&(self.me, result))).count();
        // A single peer may be at fault itself, so it can only keep a verdict up.
        let needed = if self.had_lost_listener { probes(true).max(1) } else { probes(true).max(1) + 1 };
        (probes(false) >= needed).then_some(Symptom::ListenerLost)
    }

    /// The figure of the link to `peer`, by the end that finds it worse. `None` if the peer seems to be down.
    fn link(&self, peer: BrokerId) -> Option<u32> {
        let back = self.reports.iter().find(|(id, _)| *id == peer).map_or(0, |(_, report)| report.link(self.me));
        let runs = self.own.link(peer) != BROKEN || self.third_parties(peer).any(|figure| figure != BROKEN);
        runs.then(|| self.own.link(peer).max(back))
    }

    /// The figures of the other brokers' links to `peer`.
    fn third_parties(&self, peer: BrokerId) -> impl Iterator<Item = u32> {
        self.reports.iter().filter(move |(id, _)| *id != peer).map(move |(_, report)| report.link(peer))
    }

    /// This broker's links that are cut, or much slower than the links among the others.
    fn bad_links(&self) -> Vec<(BrokerId, u32)> {
        let links = self.peers.iter().filter_map(|peer| Some((*peer, self.link(*peer)?)));
        let mut links: Vec<_> = links.filter(|(_, figure)| *figure > SLOW).collect();
        if !links.is_empty() {
            let others = self.peers.iter().flat_map(|peer| self.third_parties(*peer));
            let usual = median(others.filter(|figure| *figure != BROKEN));
            links.retain(|(_, figure)| *figure == BROKEN || is_bad(*figure, usual));
        }
        links
    }

    /// Whether a link of this broker is slow, whoever is at fault.
    pub(super) fn has_slow_link(&self) -> bool {
        self.own.links.iter().any(|(_, figure)| (SLOW..BROKEN).contains(figure))
    }

    /// Of the two ends of a bad link, the one with more bad links takes the blame. Next comes the one that is drained
    /// already, since that needs no handover. Next comes one that has started behind a cut, since the other end has
    /// taken over their pairs and cannot hand them back. Last comes the higher id.
    #[mutation(IgnoreLinks => None)]
    fn links(&self) -> Option<Symptom> {
        let bad = self.bad_links();
        let blame = |id, links, is_new: bool| (links, self.drained == Some(id), is_new, id);
        let is_own = |(peer, _): &&(BrokerId, u32)| {
            let of_peer = 1 + self.third_parties(*peer).filter(|it| *it > SLOW).count();
            blame(self.me, bad.len(), self.new_to.contains(peer)) > blame(*peer, of_peer, self.newcomers.contains(peer))
        };
        // Lossy links are cut in turn, and delay every leader meanwhile.
        let of_several = bad.iter().map(|(_, figure)| *figure).filter(|it| *it != BROKEN && bad.len() > 1).max();
        Some(match (*bad.iter().filter(is_own).max_by_key(|(_, figure)| *figure)?, of_several) {
            (_, Some(delay)) => Symptom::SlowLinks(delay),
            ((peer, BROKEN), None) => Symptom::CutLink(peer),
            ((peer, delay), None) => Symptom::SlowLink(peer, delay),
        })
    }
}

fn is_bad(time: u32, usual: u32) -> bool {
    time > SLOW.max(usual.saturating_mul(FACTOR))
}

/// The higher one of two middle values. Without a value, nothing is worse than the result.
fn median(values: impl Iterator<Item = u32>) -> u32 {
    let mut values: Vec<u32> = values.collect();
    values.sort_unstable();
    values.get(values.len() / 2).copied().unwrap_or(BROKEN)
}
