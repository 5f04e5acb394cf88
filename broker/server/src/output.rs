//! Writes to standard output and standard error, which may be a file, a terminal or a pipe to another program.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

/// Writes all of `bytes`, and calls `taken` with the length of each written part.
///
/// # Errors
/// The disk is full, or the reader has closed the pipe; the rest is not written.
pub fn write(to: BorrowedFd<'_>, mut bytes: &[u8], mut taken: impl FnMut(usize)) -> io::Result<()> {
    while !bytes.is_empty() {
        match rustix::io::write(to, bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => {
                taken(count);
                bytes = bytes.get(count..).unwrap_or_default();
            }
            Err(Errno::INTR) => {}
            // Another program that shares the terminal or pipe has made it non-blocking. Wait until it is writable.
            Err(Errno::AGAIN) => {
                let _interrupted = poll(&mut [PollFd::from_borrowed_fd(to, PollFlags::OUT)], None);
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Whether the reader has closed the pipe or the terminal is closed, so that the next write would fail.
pub fn is_closed(to: impl AsFd) -> bool {
    let mut ends = [PollFd::new(&to, PollFlags::empty())];
    let looked = poll(&mut ends, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }));
    looked.is_ok() && ends[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_write_fails_after_the_reader_has_closed_the_pipe() {
        let (mut reader, writer) = io::pipe().expect("a pipe");
        assert!(!is_closed(&writer));
        let mut count = 0;
        write(writer.as_fd(), b"abc", |part| count += part).expect("taken");
        let mut found = [0; 3];
        reader.read_exact(&mut found).expect("there");
        assert_eq!((&found, count), (b"abc", 3));
        drop(reader);
        assert!(is_closed(&writer));
        let error = write(writer.as_fd(), b"abc", |part| count += part).expect_err("the reader is gone");
        assert_eq!((error.kind(), count), (io::ErrorKind::BrokenPipe, 3));
    }

    #[test]
    fn a_write_to_a_non_blocking_pipe_waits() {
        let (mut reader, writer) = io::pipe().expect("a pipe");
        rustix::io::ioctl_fionbio(&writer, true).expect("set");
        let sent = vec![7; 1 << 20];
        let reading = std::thread::spawn(move || {
            let mut found = Vec::new();
            reader.read_to_end(&mut found).map(|_| found)
        });
        write(writer.as_fd(), &sent, |_| ()).expect("taken");
        drop(writer);
        assert_eq!(reading.join().expect("no panic").expect("read"), sent);
    }
}
