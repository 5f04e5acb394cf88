//! A queue of log lines, and the thread that writes them. Logging never blocks or fails: lines are dropped instead if
//! the disk is full, or if the reader of standard error is slow or gone.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread::Builder;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::terminal::Text;

/// The maximum number of lines in the queue.
const LINES_MAX: usize = 8192;

/// The maximum number of bytes in the queue.
const BYTES_MAX: usize = 8 << 20;

enum Order {
    Write(Vec<u8>),
    /// Asks the writer thread to reply once all earlier lines are written.
    Flush(Sender<()>),
}

#[derive(Debug, Default)]
struct Counts {
    /// Bytes in the queue.
    waiting: AtomicUsize,
    /// The number of lost lines since the start.
    lost: AtomicU64,
}

/// The queue of log lines.
#[derive(Debug, Clone)]
pub(super) struct Lines {
    queue: Sender<Order>,
    counts: Arc<Counts>,
}

impl Lines {
    /// Starts the writer thread.
    ///
    /// `out` writes one line, and adds the number of bytes written to its second argument. After lines were lost,
    /// `report` is called with their number as soon as writing works again.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub(super) fn start(
        out: impl Fn(&[u8], &mut usize) -> io::Result<()> + Send + 'static,
        report: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, orders) = bounded(LINES_MAX);
        let lines = Self { queue, counts: Arc::default() };
        let counts = Arc::clone(&lines.counts);
        Builder::new().name("log".to_owned()).spawn(move || write(&orders, &counts, out, report))?;
        Ok(lines)
    }

    /// Returns the number of lost lines.
    pub(super) fn lost(&self) -> u64 {
        self.counts.lost.load(Ordering::Relaxed)
    }

    /// Queues `line`, if any, and waits until all queued lines are written. The timeout `timeout` applies separately
    /// to queueing the line, queueing the flush request, and waiting for the flush.
    pub(super) fn finish(&self, line: Option<String>, timeout: Duration) {
        if let Some(line) = line {
            self.counts.waiting.fetch_add(line.len(), Ordering::Relaxed);
            let _late = self.queue.send_timeout(Order::Write(line.into_bytes()), timeout);
        }
        let (done, written) = bounded(1);
        if self.queue.send_timeout(Order::Flush(done), timeout).is_ok() {
            let _late = written.recv_timeout(timeout);
        }
    }
}

impl io::Write for &Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // This changes only JSON lines, since the fields of text lines are escaped already.
        let escaped = Text::json(&String::from_utf8_lossy(line)).to_string().into_bytes();
        let length = escaped.len();
        let waiting = self.counts.waiting.fetch_add(length, Ordering::Relaxed);
        if waiting + length > BYTES_MAX || self.queue.try_send(Order::Write(escaped)).is_err() {
            self.counts.waiting.fetch_sub(length, Ordering::Relaxed);
            self.counts.lost.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write(
    orders: &Receiver<Order>,
    counts: &Counts,
    out: impl Fn(&[u8], &mut usize) -> io::Result<()>,
    report: impl Fn(u64),
) {
    let mut reported = 0;
    let mut torn = false;
    let mut works = true;
    for order in orders {
        match order {
            Order::Write(mut line) => {
                let length = line.len();
                if torn {
                    // Start a new line, since the previous one was only partly written, for example to a full disk.
                    line.insert(0, b'\n');
                }
                let mut taken = 0;
                works = out(&line, &mut taken).is_ok();
                counts.waiting.fetch_sub(length, Ordering::Relaxed);
                counts.lost.fetch_add(u64::from(!works), Ordering::Relaxed);
                torn = line.get(..taken).and_then(<[u8]>::last).map_or(torn, |last| *last != b'\n');
            }
            Order::Flush(done) => {
                let _gave_up = done.send(());
            }
        }
        let lost = counts.lost.load(Ordering::Relaxed);
        if works && lost > reported && orders.is_empty() {
            report(lost - reported);
            reported = lost;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::Mutex;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn a_slow_reader_loses_lines_and_delays_no_thread() {
        let (release, released) = bounded::<()>(0);
        let (report, reported) = bounded(8);
        let written = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&written);
        let out = move |line: &[u8], taken: &mut usize| {
            // Simulate a stuck reader: block the writer thread until the test drops `release`.
            let _released = released.recv();
            kept.lock().expect("no panic").extend_from_slice(line);
            *taken += line.len();
            Ok(())
        };
        let lines = Lines::start(out, move |lost| report.send(lost).expect("room")).expect("a thread");
        for number in 0..3 * LINES_MAX {
            (&lines).write_all(format!("{number}\n").as_bytes()).expect("never fails");
        }
        let lost = lines.lost();
        assert!(lost >= 2 * LINES_MAX as u64 - 1, "{lost}");
        drop(release);
        lines.finish(Some("last\n".to_owned()), TIMEOUT);
        let written = String::from_utf8(written.lock().expect("no panic").clone()).expect("text");
        assert_eq!(written.lines().count() as u64, 3 * LINES_MAX as u64 - lost + 1);
        assert!(written.ends_with("last\n"));
        assert_eq!(reported.recv_timeout(TIMEOUT), Ok(lost), "the loss is reported");
    }

    #[test]
    fn large_lines_are_bounded_by_their_bytes() {
        let (_release, released) = bounded::<()>(0);
        let out = move |_: &[u8], _: &mut usize| released.recv().map_err(io::Error::other);
        let lines = Lines::start(out, |_| ()).expect("a thread");
        for _ in 0..10 {
            (&lines).write_all(&vec![b'x'; BYTES_MAX / 4]).expect("never fails");
        }
        assert!(lines.lost() >= 5, "{}", lines.lost());
    }

    #[test]
    fn a_line_after_a_torn_one_begins_on_a_new_line() {
        let room = Mutex::new(vec![100, 3, 0, 100, 100]);
        let disk = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&disk);
        let out = move |line: &[u8], taken: &mut usize| {
            *taken = line.len().min(room.lock().expect("no panic").remove(0));
            kept.lock().expect("no panic").extend_from_slice(&line[..*taken]);
            if *taken < line.len() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        };
        let lines = Lines::start(out, |_| ()).expect("a thread");
        for line in ["first\n", "second\n", "third\n", "fourth\n", "fifth\n"] {
            (&lines).write_all(line.as_bytes()).expect("never fails");
        }
        lines.finish(None, TIMEOUT);
        assert_eq!(disk.lock().expect("no panic").as_slice(), b"first\nsec\nfourth\nfifth\n");
        assert_eq!(lines.lost(), 2);
    }
}
