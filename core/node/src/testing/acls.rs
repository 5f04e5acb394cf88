//! ACLs for tests.

use millrace_metadata::security::SecurityChange;
use millrace_metadata::{Change, Entry, Image, apply};
use millrace_types::acl::{Acl, Operation, PatternType, Permission, ResourceType, WILDCARD};

use super::World;

impl World {
    /// Adds a literal ACL for `user` on any host.
    pub(crate) fn acl(
        &self,
        permission: Permission,
        user: &str,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) {
        let acl = Acl {
            resource_type,
            resource_name: name.to_owned(),
            pattern_type: PatternType::Literal,
            principal: if user.starts_with("Group:") { user.to_owned() } else { format!("User:{user}") },
            host: WILDCARD.to_owned(),
            operation,
            permission,
        };
        let mut image = Image::clone(&self.shared.directory.image());
        apply(&mut image, &Entry::new(vec![Change::Security(SecurityChange::AddAcls(vec![acl]))])).expect("it applies");
        self.shared.directory.publish_image(image.into());
    }
}
