//! Gives the space of the reserve to its users (rule H4), and keeps all others away from it (rule H3).

use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

use millrace_mutation::mutation;

use super::Reserve;
use super::pieces::Piece;
use super::upkeep::MIN_FREE;
use super::user::User;
use crate::disk::{DiskError, FileRef};

fn is_full<T>(result: &Result<T, DiskError>) -> bool {
    result.as_ref().is_err_and(DiskError::is_full)
}

impl Reserve {
    /// Creates a file as [`Disk::create`](crate::Disk::create) does.
    pub(super) fn create(&self, path: &Path, len: u64, map_len: u64) -> Result<FileRef, DiskError> {
        let create = || self.disk.create(path, len, map_len);
        let Some(user) = self.user_of(path) else { return self.admit(path, len, create) };
        match create() {
            Err(error) if error.is_full() => {
                self.hand_over(user, path, len, map_len).map_or_else(|| self.release(user, len, create), Ok)
            }
            created => created,
        }
    }

    /// Calls `allocate`, which needs `bytes` more for the file or directory `path`.
    pub(super) fn allocate(
        &self,
        path: &Path,
        bytes: u64,
        allocate: impl Fn() -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let Some(user) = self.user_of(path) else { return self.admit(path, bytes, allocate) };
        let allocated = allocate();
        if is_full(&allocated) { self.release(user, bytes, allocate) } else { allocated }
    }

    /// Handles the `error` of a `write` into an allocated range. A filesystem that copies on write needs space for it.
    #[mutation(ReserveServesNoWrite => Err(error))]
    pub(super) fn write_again(
        &self,
        path: &Path,
        error: DiskError,
        write: impl Fn() -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        if !error.is_full() {
            return Err(error);
        }
        self.note_full();
        self.user_of(path).map_or(Err(error), |user| self.release(user, 0, write))
    }

    /// Renames a file. A new name can need a block of its directory.
    pub(super) fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        let rename = || self.disk.rename(from, to);
        let renamed = rename();
        match self.user_of(from) {
            Some(user) if is_full(&renamed) => self.release(user, 0, rename),
            _ => renamed,
        }
    }

    /// Whether a swap can get the space for a segment of `bytes`.
    pub(crate) fn fits_swap(&self, bytes: u64) -> bool {
        self.fits(User::Swap, bytes)
    }

    #[mutation(ReserveServesNobody => None)]
    fn user_of(&self, path: &Path) -> Option<User> {
        User::of(path, self.is_starting.load(SeqCst))
    }

    fn fits(&self, user: User, bytes: u64) -> bool {
        let held: u64 = self.held().filter(|piece| piece.serves(user)).map(Piece::len).sum();
        self.disk.space().is_ok_and(|space| bytes <= space.free.saturating_add(held))
    }

    /// Calls `allocate` for a writer that is no user, unless it could take space that belongs to the reserve.
    fn admit<T>(&self, path: &Path, bytes: u64, allocate: impl Fn() -> Result<T, DiskError>) -> Result<T, DiskError> {
        let _passing = self.passing.read();
        let result = if self.has_room_for(bytes) { allocate() } else { Err(DiskError::Full { path: path.to_owned() }) };
        let is_segment = path.extension().is_some_and(|extension| extension == "log");
        // A large copy that does not fit says nothing about the room for records.
        if is_full(&result) && (is_segment || bytes <= MIN_FREE) {
            self.note_full();
        } else if result.is_ok() && is_segment {
            self.stored.fetch_add(bytes, SeqCst);
        }
        result
    }

    #[mutation(RecordsTakeReserve => true)]
    fn has_room_for(&self, bytes: u64) -> bool {
        let is_whole = self.lacking().next().is_none();
        !self.is_short.load(SeqCst) && (is_whole || !self.space().is_ok_and(|space| space.free < bytes))
    }

    /// Stops all other writers until the next refill, and waits for those that were admitted before.
    fn close(&self) {
        self.is_short.store(true, SeqCst);
        self.note_full();
        drop(self.passing.write());
    }

    /// Turns a piece into the file `path`. Its inode and its blocks are never free, so no other program can take them.
    /// Its bytes are not zeroed, which would free them on some filesystems. No user reads what it has not written.
    #[mutation(FreeBeforeUse => None)]
    fn hand_over(&self, user: User, path: &Path, len: u64, map_len: u64) -> Option<FileRef> {
        let _turn = self.turn.lock();
        // The rest of a large piece serves all the puts of a start. If another program takes that rest, the store still
        // has its pages for the manifests that precede a deletion.
        let fitting = self.held().filter(|piece| piece.serves(user) && piece.len() >= len);
        let piece = fitting.min_by_key(|piece| user == User::Store && piece.is_page())?;
        self.close();
        self.disk.rename(&piece.path(), path).ok()?;
        self.held.fetch_and(!piece.bit(), SeqCst);
        let file = self.disk.open(path, map_len).and_then(|file| file.truncate(len).map(|()| file));
        file.inspect_err(|_| drop(self.disk.remove_file(path))).ok()
    }

    /// Removes pieces until `attempt` gets its `bytes`. Another program can be faster, so the pages stay for
    /// [`Reserve::hand_over`].
    fn release<T>(&self, user: User, bytes: u64, attempt: impl Fn() -> Result<T, DiskError>) -> Result<T, DiskError> {
        let _turn = self.turn.lock();
        loop {
            let result = attempt();
            let pieces = || self.held().filter(|piece| piece.serves(user) && !piece.is_page());
            let piece = pieces().find(|piece| piece.len() >= bytes).or_else(|| pieces().last());
            let Some(piece) = piece else { return result };
            if !is_full(&result) || !self.fits(user, bytes) {
                return result;
            }
            self.close();
            self.disk.remove_if_there(&piece.path())?;
            self.held.fetch_and(!piece.bit(), SeqCst);
        }
    }
}
