//! Who may read the past of a large object, whose owner and privileges are data rather than catalog.

use super::PastReader;
use crate::{
    CatalogSnapshot,
    role::{acl::Privileges, large_object::Metadata},
};

/// What has become of a large object. Another object that has got its oid does not count.
#[derive(Clone, Debug)]
pub enum LastVersion {
    /// It still exists, like this.
    Live(Metadata),
    /// It was deleted, and this was its last state.
    Deleted(Metadata),
}

impl PastReader<'_> {
    /// Returns whether the current user has all of these privileges on the past version `then` of a large object.
    pub fn allows_large_object(&self, then: &Metadata, last_version: &LastVersion, privileges: Privileges) -> bool {
        let user = self.catalog.user();
        let allows = |metadata: &Metadata, catalog: &CatalogSnapshot| metadata.grants(catalog, user, privileges);
        let (LastVersion::Live(last) | LastVersion::Deleted(last)) = last_version;

        if self.today.acts_as(self.reader, last.owner) {
            return user == self.reader || allows(last, self.today);
        }
        if self.is_privileged() {
            return allows(last, self.today);
        }
        matches!(last_version, LastVersion::Live(_))
            && allows(last, self.today)
            && allows(then, self.then)
            && self.was_admitted()
    }
}
