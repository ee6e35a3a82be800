//! Cuts an ACL down to what each role is allowed. A grant reaches all members of its grantee, so it is left out if one
//! of them is not allowed. The others get no grants of their own in its place, which would outlast their memberships.

use std::collections::BTreeSet;

use crate::{
    CatalogSnapshot,
    role::{
        DATABASE_OWNER,
        acl::{Acl, AclItem, PUBLIC, Privileges},
    },
};

/// Returns the privileges that a role may have at most.
type Allowed<'a> = &'a dyn Fn(u32) -> Privileges;

/// Filters ACLs by the memberships of two times.
pub(super) struct AclFilter<'a> {
    pub then: &'a CatalogSnapshot,
    pub today: &'a CatalogSnapshot,
}

impl AclFilter<'_> {
    /// Returns `acl` without the grants to roles that were dropped. The `owner` takes over the grants by such roles.
    pub fn without_dropped_roles(&self, acl: &Acl, owner: u32) -> Acl {
        let exists = |role: u32| role == PUBLIC || role == owner || self.today.roles().by_oid(role).is_some();
        let mut kept = Acl::default();
        for item in acl.items.iter().filter(|item| exists(item.grantee)) {
            kept.add(AclItem { grantor: if exists(item.grantor) { item.grantor } else { owner }, ..*item });
        }
        kept
    }

    /// Returns the part of `acl` that gives no role more than it is `allowed`. The `owner` keeps its privileges.
    pub fn narrow(&self, acl: &Acl, owner: u32, allowed: Allowed<'_>) -> Acl {
        self.narrow_beside(0, acl, owner, allowed)
    }

    /// Like [`Self::narrow`], where the privileges `of_all` are known to be allowed to every role.
    pub fn narrow_beside(&self, of_all: Privileges, acl: &Acl, owner: u32, allowed: Allowed<'_>) -> Acl {
        let mut narrowed = Acl::default();
        for item in &self.without_dropped_roles(acl, owner).items {
            let is_allowed = item.grantee == owner || item.privileges & !of_all == 0;
            let kept =
                item.privileges & if is_allowed { Privileges::MAX } else { self.grantable_to(item.grantee, allowed) };
            narrowed.add(AclItem { privileges: kept, options: item.options & kept, ..*item });
        }

        // The owner takes over a grant whose grantor has lost the option for it.
        let options = |acl: &Acl, role: u32| acl.held(&self.today.roles_of(role, true), owner).options;
        let mut regranted = Acl::default();
        for item in &narrowed.items {
            let lost = options(acl, item.grantor) & !options(&narrowed, item.grantor);
            let grantor = if lost & item.privileges == 0 { item.grantor } else { owner };
            regranted.add(AclItem { grantor, ..*item });
        }
        regranted
    }

    /// Returns the privileges that are allowed to `grantee` and to all who get at its privileges.
    fn grantable_to(&self, grantee: u32, allowed: Allowed<'_>) -> Privileges {
        let mut privileges = allowed(grantee);
        for member in self.members(grantee) {
            // A member who has to SET ROLE reads as the grantee, which is fine if it could do so then.
            let is_new_to_role =
                || self.today.can_set_role(member, grantee) && !self.then.can_set_role(member, grantee);
            if privileges != 0 && (self.inherits(member, grantee) || is_new_to_role()) {
                privileges &= allowed(member);
            }
        }
        privileges
    }

    fn inherits(&self, member: u32, role: u32) -> bool {
        role == PUBLIC || self.today.acts_as(member, role)
    }

    /// Returns today's direct and indirect members of a role.
    fn members(&self, role: u32) -> BTreeSet<u32> {
        let roles = self.today.roles();
        if role == PUBLIC {
            return roles.stored().map(|role| role.oid).collect();
        }

        let mut members = BTreeSet::new();
        let mut next = vec![role];
        while let Some(group) = next.pop() {
            let granted = roles.memberships_naming(group).filter(|membership| membership.role == group);
            let database_owner =
                (group == DATABASE_OWNER).then(|| self.today.protection(&self.today.own_database()).owner);
            for member in granted.map(|membership| membership.member).chain(database_owner) {
                if members.insert(member) {
                    next.push(member);
                }
            }
        }
        members
    }
}
