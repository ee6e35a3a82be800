//! Turns a branch of the past into a rewind when it takes its template's name.
//!
//! By then the template may be gone, and its past may have expired. So the grants of the rewind are worked out with
//! the branch, and wait beside its own ([`Protection::rewound`]). Only a role that could have made a rewind of that
//! template puts them in force.

use std::sync::Arc;

use super::{BranchRights, acl_filter::AclFilter, effective_acl};
use crate::{
    CatalogSnapshot,
    access::Securable,
    role::{
        acl::{Acl, AclItem, Privileges},
        large_object::Metadata,
        protection::Protection,
    },
};

impl BranchRights {
    /// Stores the grants of the `rewind` of the same original beside these.
    pub fn prepare_rewind(&mut self, rewind: &BranchRights) {
        self.database.set_rewound(&rewind.database);

        // An object with the default privileges may have a record in only one of the catalogs.
        let mut protected = self.catalog.protected_in_database();
        protected.extend(rewind.catalog.protected_in_database());
        let database = self.catalog.own_database();
        for (object, _) in protected.iter().filter(|(object, _)| *object != database) {
            let mut protection = Protection::clone(&self.catalog.protection(object));
            protection.set_rewound(&rewind.catalog.protection(object));
            if protection.rewound.is_some() {
                self.catalog.put_protection(self.catalog.protection_key(object), Some(Arc::new(protection)));
            }
        }
    }
}

impl CatalogSnapshot {
    /// Returns whether `role` holds the privilege for the past, or has the privileges of all of a database's `owners`.
    pub fn may_rewind(&self, role: u32, owners: &[u32]) -> bool {
        self.has_past_privilege(role) || owners.iter().all(|owner| self.acts_as(role, *owner))
    }

    /// Returns the record that an object of a branch gets by a rewind; `None` if it keeps its own.
    pub fn rewound_protection(&self, object: &Securable) -> Option<Protection> {
        let mut protection = self.protection(object).after_rewind()?;
        let owner = protection.owner;
        for acl in protection.acls_mut() {
            *acl = self.without_dropped_roles(acl, owner);
        }

        if !protection.columns.is_empty() {
            let columns = self.columns_with_privileges(object);
            protection
                .columns
                .retain(|id, acl| !acl.items.is_empty() && columns.iter().any(|(column, _)| column == id));
        }
        Some(protection)
    }

    /// Takes out of an object's `rewound` record what it would add to this branch's, and what has been revoked
    /// meanwhile in the database that the branch replaces.
    pub fn follow_revocations(&self, object: &Securable, rewound: &mut Protection, replaced: &CatalogSnapshot) {
        if replaced.securable(object.oid).is_none() {
            return;
        }
        let owner = rewound.owner;
        let kept_part = |acl: &Acl, held: &dyn Fn(&CatalogSnapshot, u32) -> Privileges| {
            let mut kept = Acl::default();
            for item in &acl.items {
                let in_force = held(self, item.grantee) | held(replaced, item.grantee);
                let allowed = if item.grantee == owner { Privileges::MAX } else { in_force };
                kept.add(AclItem { privileges: item.privileges & allowed, options: item.options & allowed, ..*item });
            }
            kept
        };

        let whole = effective_acl(object, rewound);
        let kept = kept_part(&whole, &|catalog, role| catalog.granted(role, object).privileges);
        if kept != whole {
            rewound.acl = Some(kept);
        }

        if !rewound.columns.is_empty() {
            for (column, _) in replaced.columns_of(object) {
                let Some(acl) = rewound.columns.get_mut(&column) else { continue };
                *acl = kept_part(acl, &|catalog, role| catalog.granted_on_column(role, object, column).privileges);
            }
            rewound.columns.retain(|_, acl| !acl.items.is_empty());
        }
    }

    /// Like [`Self::rewound_protection`], for a large object.
    pub fn rewound_large_object(&self, mut metadata: Metadata) -> Metadata {
        if let Some(grants) = metadata.rewound.take() {
            metadata.acl = grants.acl.map(|acl| self.without_dropped_roles(&acl, metadata.owner));
        }
        metadata
    }

    fn without_dropped_roles(&self, acl: &Acl, owner: u32) -> Acl {
        AclFilter { then: self, today: self }.without_dropped_roles(acl, owner)
    }
}
