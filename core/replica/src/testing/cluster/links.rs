//! Simulated links between brokers, and the sessions that depend on them.

use std::time::Duration;

use super::{Cluster, Happening, SESSION_TIMEOUT};
use crate::ReplicaEvent;

impl Cluster {
    /// Blocks or restores the link between two brokers, in both directions.
    pub fn link(&mut self, a: usize, b: usize, up: bool) {
        self.network.set_connected(a, b, up);
        self.update_sessions();
    }

    /// Blocks all links of broker `at` if `up` is false, and restores them if it is true.
    pub fn isolate(&mut self, at: usize, up: bool) {
        for other in (0..self.nodes.len()).filter(|other| *other != at) {
            self.link(at, other, up);
        }
    }

    /// Ends every fault.
    pub fn heal(&mut self) {
        self.loss = 0;
        self.delay = 1;
        self.lost.clear();
        self.network.heal();
        for at in 0..self.nodes.len() {
            self.nodes[at].hold = false;
            if !self.runs(at) {
                self.start(at);
            }
            self.work(at);
        }
        self.update_sessions();
    }

    /// Starts and ends sessions according to which processes run and which links are up.
    pub fn update_sessions(&mut self) {
        for by in 0..self.nodes.len() {
            for of in (0..self.nodes.len()).filter(|of| *of != by) {
                if !self.runs(by) {
                    continue;
                }
                let lives = self.runs(of);
                let reaches = lives && !self.network.is_blocked((of, by));
                if reaches && self.nodes[by].reaches.insert(of) {
                    let peer = self.nodes[of].storage.me();
                    self.step(by, ReplicaEvent::SessionUp(peer));
                } else if !reaches && self.nodes[by].reaches.remove(&of) {
                    let last_frame = self.now.instant;
                    // The end of a process is noticed at once, a blocked link after the session timeout.
                    let wait = if lives { SESSION_TIMEOUT } else { Duration::ZERO };
                    self.after(wait, Happening::Silence { by, of, last_frame });
                }
            }
        }
    }
}
