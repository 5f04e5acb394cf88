//! Sends mapped bytes to a socket by `sendfile`, which saves their copy.
//!
//! Responses are plain `Bytes` all the way to the socket. Their address tells whether they are part of a file.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::{Arc, Weak};

use parking_lot::RwLock;

/// A mapped file, whose descriptor may be closed for a while.
pub(super) trait MappedFile: Send + Sync {
    /// Returns the file if it is open, and waits for nothing.
    fn open_file(&self) -> Option<Arc<fs::File>>;
}

/// The length of a mapping, and its file.
type Mapped = (usize, Weak<dyn MappedFile>);

/// The mappings by their addresses.
static FILES: RwLock<BTreeMap<usize, Mapped>> = RwLock::new(BTreeMap::new());

pub(super) fn mapped(address: usize, len: usize, file: Weak<dyn MappedFile>) {
    FILES.write().insert(address, (len, file));
}

/// Call this before the address can be used again.
pub(super) fn unmapped(address: usize) {
    FILES.write().remove(&address);
}

/// Sends the beginning of `bytes`, and returns its length. Returns 0 if the caller must write them itself: they are not
/// mapped from an open file, or the system cannot send it.
///
/// The kernel reads the pages until the peer has them, so they must be committed records.
///
/// # Errors
/// [`io::ErrorKind::WouldBlock`]. The caller's own write meets any other failure of the socket.
pub fn send_mapped(socket: BorrowedFd<'_>, bytes: &[u8]) -> io::Result<usize> {
    let address = bytes.as_ptr().addr();
    let found = FILES.read().range(..=address).next_back().and_then(|(start, (len, file))| {
        (address - start + bytes.len() <= *len).then(|| (file.clone(), address - start))
    });
    let open = found.and_then(|(file, position)| Some((file.upgrade()?.open_file()?, position as u64)));
    match (open, socket) {
        #[cfg(target_os = "linux")]
        (Some((file, mut position)), socket) if crate::platform::is_linux() => {
            match rustix::fs::sendfile(socket, &*file, Some(&mut position), bytes.len()) {
                Err(rustix::io::Errno::AGAIN) => Err(io::ErrorKind::WouldBlock.into()),
                sent => Ok(sent.unwrap_or(0)),
            }
        }
        _ => Ok(0),
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Read;
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;
    use std::path::Path;

    use super::*;
    use crate::disk::{Disk, RealDisk};

    #[test]
    fn only_the_bytes_of_an_open_file_are_sent_and_its_name_does_not_matter() {
        let dir = tempfile::tempdir().unwrap();
        let name = Path::new("a");
        std::fs::write(dir.path().join(name), "first file").unwrap();
        let file = RealDisk::open(dir.path()).unwrap().open(name, 0).unwrap();
        let (socket, mut peer) = UnixStream::pair().unwrap();
        let bytes = file.read(2, 6).unwrap();
        std::fs::remove_file(dir.path().join(name)).unwrap();
        std::fs::write(dir.path().join(name), "another file").unwrap();
        let send = |bytes: &[u8]| send_mapped(socket.as_fd(), bytes).unwrap();
        assert_eq!((send(&bytes), send(b"not mapped")), (6, 0));
        drop(file);
        assert_eq!(send(&bytes), 0);
        let mut received = [0; 6];
        peer.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"rst fi");
    }
}
