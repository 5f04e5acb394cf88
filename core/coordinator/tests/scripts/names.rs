//! Short names for member ids: the `n`th id `app-<uuid>` is printed as `app#n`.

use std::sync::Arc;

/// The member ids so far, with their short names.
#[derive(Debug, Default)]
pub(crate) struct Names {
    ids: Vec<(Arc<str>, String)>,
}

const UUID_LEN: usize = 36;

impl Names {
    /// The short name of a member id. An id that the shard has not generated stays as it is.
    pub(crate) fn short(&mut self, id: &Arc<str>) -> String {
        if let Some((_, name)) = self.ids.iter().find(|(known, _)| known == id) {
            return name.clone();
        }
        let Some(prefix) = id.len().checked_sub(UUID_LEN + 1).and_then(|at| id.get(..at)) else {
            return id.to_string();
        };
        let name = format!("{prefix}#{}", self.ids.len() + 1);
        self.ids.push((id.clone(), name.clone()));
        name
    }

    /// The id with this short name.
    pub(crate) fn long(&self, name: &str) -> Arc<str> {
        self.ids.iter().find(|(_, known)| known == name).map_or_else(|| name.into(), |(id, _)| id.clone())
    }
}
