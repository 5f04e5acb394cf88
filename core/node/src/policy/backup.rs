//! The rule for a topic that an unfinished undo has put in the place of another one (rule B26).

use super::Client;

/// Whether `client` may not read the new topic yet. A consumer's position may be one in the replaced topic, until its
/// coordinator has fenced it. The broker's own services keep no such positions.
pub(super) const fn must_wait(client: Client<'_>) -> bool {
    !client.connection.origin.is_local
}
