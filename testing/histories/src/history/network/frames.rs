//! A user-space Ethernet switch between the nodes' tap devices. It drops and delays frames according to [`Routes`].
//!
//! The switch is used instead of netem or packet filters because some kernels lack those, whereas tap devices are
//! widely available. Delayed frames wait in a bounded queue.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fs::File;
use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millrace_support::SeededRng;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::routes::{Node, Routes};

/// Size of the `struct virtio_net_hdr` that a tap device puts before each frame. This header describes offloaded work,
/// such as checksums. The switch forwards it unchanged, so that the receiving device handles that work.
const PREFIX_BYTES: usize = 10;
/// Maximum size of a frame with its header. It is far above the MTU, because the kernel may pass on large frames and
/// leave their segmentation to the receiver.
const FRAME_BYTES_MAX: usize = 128 << 10;
/// The first five bytes of every node's (locally administered) MAC address. The sixth byte is the node's number.
const HARDWARE: [u8; 5] = [0x02, 0x4d, 0x52, 0x00, 0x00];
/// The capacity of the channel for delayed frames. When the channel is full, further frames are dropped, as in a real
/// switch.
const LATE_MAX: usize = 16 << 10;
/// Interval at which the switch's threads check whether they should stop.
const STOP_CHECK: Duration = Duration::from_millis(100);

/// Returns the hardware address of a node.
pub(super) fn hardware(node: Node) -> String {
    let [a, b, c, d, e] = HARDWARE;
    format!("{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{node:02x}")
}

/// A delayed frame: delivery time, sequence number (to break ties), target node and bytes.
type Late = Reverse<(Instant, u64, Node, Vec<u8>)>;

/// The threads of the switch. Dropping the value stops them.
#[derive(Debug)]
pub(super) struct Switch {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        for thread in self.threads.drain(..) {
            // An error means that the thread has panicked, which needs no further action here.
            let _ignored = thread.join();
        }
    }
}

impl Switch {
    /// Starts to forward frames between the nodes' tap devices.
    pub(super) fn start(ends: BTreeMap<Node, File>, routes: &Arc<Routes>, seed: u64) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let ends = Arc::new(ends);
        let (late, queue) = sync_channel(LATE_MAX);
        let mut threads = Vec::new();
        for node in ends.keys().copied() {
            let port = Port {
                node,
                ends: Arc::clone(&ends),
                routes: Arc::clone(routes),
                rng: SeededRng::xorshift(seed, u64::from(node)),
                late: late.clone(),
                stop: Arc::clone(&stop),
            };
            threads.push(std::thread::spawn(move || port.run()));
        }
        threads.push(std::thread::spawn(move || deliver(&queue, &ends)));
        Self { stop, threads }
    }
}

/// One port of the switch, connected to one node's virtual cable.
struct Port {
    node: Node,
    ends: Arc<BTreeMap<Node, File>>,
    routes: Arc<Routes>,
    rng: SeededRng,
    late: SyncSender<Late>,
    stop: Arc<AtomicBool>,
}

impl Port {
    fn run(mut self) {
        let ends = Arc::clone(&self.ends);
        let Some(end) = ends.get(&self.node) else { return };
        let mut buffer = vec![0; FRAME_BYTES_MAX];
        let mut number = 0;
        let timeout = Timespec { tv_sec: 0, tv_nsec: STOP_CHECK.subsec_nanos().into() };
        while !self.stop.load(Ordering::Acquire) {
            let mut ready = [PollFd::new(end, PollFlags::IN)];
            match poll(&mut ready, Some(&timeout)) {
                Ok(0) | Err(_) => continue,
                Ok(_) => {}
            }
            let mut reader: &File = end;
            let Ok(count) = reader.read(&mut buffer) else { continue };
            let Some(to) = buffer.get(PREFIX_BYTES..count).and_then(receiver) else { continue };
            number += 1;
            self.pass(to, number, &buffer[..count]);
        }
    }

    fn pass(&mut self, to: Node, number: u64, frame: &[u8]) {
        let route = self.routes.get(self.node, to);
        let parts = 1_000_000;
        if route.is_cut || (self.rng.below(parts) as f64) < route.loss * parts as f64 {
            return;
        }
        if route.delay.is_zero() {
            write(&self.ends, to, frame);
        } else {
            let late = Reverse((Instant::now() + route.delay, number, to, frame.to_vec()));
            let _dropped_if_full = self.late.try_send(late);
        }
    }
}

/// Returns the target node of a frame, or `None` for a broadcast. This network needs no broadcasts.
fn receiver(frame: &[u8]) -> Option<Node> {
    let (start, rest) = frame.split_first_chunk::<5>()?;
    rest.first().copied().filter(|_| *start == HARDWARE)
}

fn write(ends: &BTreeMap<Node, File>, to: Node, frame: &[u8]) {
    if let Some(mut end) = ends.get(&to) {
        // If the device refuses the frame, the frame is lost, as may happen in any network.
        let _dropped = end.write(frame);
    }
}

/// Delivers delayed frames at their time of arrival, until all senders are dropped.
fn deliver(queue: &Receiver<Late>, ends: &BTreeMap<Node, File>) {
    let mut waiting = BinaryHeap::new();
    loop {
        let timeout =
            waiting.peek().map_or(STOP_CHECK, |Reverse((at, ..)): &Late| at.saturating_duration_since(Instant::now()));
        match queue.recv_timeout(timeout) {
            Ok(late) => waiting.push(late),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        while waiting.peek().is_some_and(|Reverse((at, ..))| *at <= Instant::now()) {
            if let Some(Reverse((_, _, to, frame))) = waiting.pop() {
                write(ends, to, &frame);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_contains_its_receiver() {
        assert_eq!(hardware(3), "02:4d:52:00:00:03");
        assert_eq!(receiver(&[0x02, 0x4d, 0x52, 0, 0, 3, 9, 9]), Some(3));
        assert_eq!(receiver(&[0xff; 12]), None, "a broadcast");
        assert_eq!(receiver(&[0x02, 0x4d]), None);
    }
}
