//! Reads lines from standard input on a separate thread, because a read from a terminal or pipe cannot be cancelled.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::Errno;
use tokio::sync::mpsc;

/// The maximum size of one read from standard input, in bytes.
const READ_BYTES: usize = 256 << 10;

/// The largest number of blocks of lines that wait to be sent.
const MAX_BLOCKS: usize = 4;

/// The largest request that a broker accepts by default (`socket.request.max.bytes`).
pub(super) const REQUEST_MAX: usize = 100 << 20;

/// The longest line, in bytes. It must fit into a request.
const LINE_MAX: usize = 99 << 20;

/// The lines of standard input.
pub(super) struct Input {
    blocks: mpsc::Receiver<io::Result<Bytes>>,
    /// The reader thread stops when this pipe is closed.
    wanted: Option<io::PipeWriter>,
}

impl Input {
    /// Starts the thread.
    ///
    /// # Errors
    /// The thread or the pipe cannot be created.
    pub(super) fn start() -> io::Result<Self> {
        let (stop, wanted) = io::pipe()?;
        let (sender, blocks) = mpsc::channel(MAX_BLOCKS);
        std::thread::Builder::new().name("stdin".to_owned()).spawn(move || {
            let input = io::stdin();
            if let Err(error) = read(input.as_fd(), &stop, &sender) {
                let _closed = sender.blocking_send(Err(error));
            }
        })?;
        Ok(Self { blocks, wanted: Some(wanted) })
    }

    /// Returns the next block of lines, or `None` at the end of the input. Lines keep their line endings, though the
    /// input's last line may lack one.
    pub(super) async fn next(&mut self) -> Option<io::Result<Bytes>> {
        self.blocks.recv().await
    }

    /// Stops reading once the lines already buffered in standard input have been read.
    pub(super) fn stop(&mut self) {
        self.wanted = None;
    }
}

fn read(input: BorrowedFd<'_>, stop: &io::PipeReader, blocks: &mpsc::Sender<io::Result<Bytes>>) -> io::Result<()> {
    let mut lines = Vec::with_capacity(READ_BYTES);
    let mut is_one_line = true;
    // `None` until a stop is requested; then the number of buffered input bytes that remain to be read.
    let mut left = None;
    loop {
        if left.is_none() && is_stopped(input, stop)? {
            left = Some(written_by_now(input));
        }
        let most = left.unwrap_or(READ_BYTES).min(READ_BYTES);
        if most == 0 {
            // A stop was requested and the buffered input is used up. Any partial line left in `lines` is dropped.
            return Ok(());
        }
        let begin = lines.len();
        let mut part = Vec::with_capacity(most);
        match rustix::io::read(input, spare_capacity(&mut part)) {
            Ok(0) => break,
            Ok(count) => left = left.map(|left| left.saturating_sub(count)),
            Err(Errno::INTR | Errno::AGAIN) => continue,
            Err(error) => return Err(error.into()),
        }
        lines.extend_from_slice(&part);
        if let Some(end) = part.iter().rposition(|byte| *byte == b'\n') {
            is_one_line = false;
            let rest = lines.split_off(begin + end + 1);
            if blocks.blocking_send(Ok(std::mem::replace(&mut lines, rest).into())).is_err() {
                return Ok(());
            }
        } else if lines.len() > LINE_MAX {
            let text = format!("a line is longer than {LINE_MAX} bytes, more than a broker accepts in one request");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
    }
    // Input without LF that ends in CR has classic Mac OS line endings: convert them to LF.
    if is_one_line && lines.ends_with(b"\r") {
        lines.iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
    }
    if !lines.is_empty() {
        let _closed = blocks.blocking_send(Ok(lines.into()));
    }
    Ok(())
}

/// Waits until input is available or a stop is requested. Returns true for a stop.
fn is_stopped(input: BorrowedFd<'_>, stop: &io::PipeReader) -> io::Result<bool> {
    let mut ends = [PollFd::new(stop, PollFlags::IN), PollFd::from_borrowed_fd(input, PollFlags::IN)];
    match poll(&mut ends, None) {
        Ok(_) | Err(Errno::INTR) => Ok(!ends[0].revents().is_empty()),
        Err(error) => Err(error.into()),
    }
}

/// Returns how many bytes are waiting in a pipe or a terminal. The command still reads those after a stop request.
///
/// Returns 0 for a regular file, since its unread lines are not lost when the command exits.
fn written_by_now(input: BorrowedFd<'_>) -> usize {
    let is_file = fstat(input).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_file());
    let waiting = if is_file { 0 } else { rustix::io::ioctl_fionread(input).unwrap_or(0) };
    usize::try_from(waiting).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// Feeds `text` to the reader and returns the blocks of lines. If `stopped`, requests a stop before the first read.
    fn lines(text: &[u8], stopped: bool) -> Vec<Bytes> {
        let (reader, mut writer) = io::pipe().expect("a pipe");
        writer.write_all(text).expect("room");
        let (stop, wanted) = io::pipe().expect("a pipe");
        // With `stopped`, keep the input pipe open; otherwise close it to end the input.
        let (open, wanted) = if stopped {
            drop(wanted);
            (Some(writer), None)
        } else {
            drop(writer);
            (None, Some(wanted))
        };
        let (sender, mut blocks) = mpsc::channel(MAX_BLOCKS);
        read(reader.as_fd(), &stop, &sender).expect("readable");
        drop((sender, open, wanted));
        std::iter::from_fn(|| blocks.try_recv().ok()).map(|block| block.expect("lines")).collect()
    }

    #[test]
    fn the_last_line_needs_no_line_end() {
        assert_eq!(lines(b"a\nb\r\nc", false), [&b"a\nb\r\n"[..], b"c"]);
        assert_eq!(lines(b"", false), [] as [&[u8]; 0]);
        assert_eq!(lines(b"a\rb\r", false), [&b"a\nb\n"[..]]);
        assert_eq!(lines(b"a\rb", false), [&b"a\rb"[..]], "a value with a carriage return");
    }

    #[test]
    fn a_stop_reads_complete_lines_only() {
        assert_eq!(lines(b"a\nb\nhal", true), [&b"a\nb\n"[..]]);
        assert_eq!(lines(b"", true), [] as [&[u8]; 0]);
    }
}
