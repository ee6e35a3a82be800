//! Access control lists (PostgreSQL manual, 5.7). Pure logic, without I/O.
//!
//! Invariants: a list has at most one item for each grantee and grantor, no item is empty, and each grant option comes
//! with its privilege.

use prost::Message;

use crate::error::{SqlError, SqlResult, SqlState, sql_error};

/// A set of privileges, one bit each.
pub type Privileges = u32;

/// INSERT, shown as `a` in an ACL.
pub const INSERT: Privileges = 1;
/// SELECT, shown as `r` in an ACL.
pub const SELECT: Privileges = 1 << 1;
/// UPDATE, shown as `w` in an ACL.
pub const UPDATE: Privileges = 1 << 2;
/// DELETE, shown as `d` in an ACL.
pub const DELETE: Privileges = 1 << 3;
/// TRUNCATE, shown as `D` in an ACL.
pub const TRUNCATE: Privileges = 1 << 4;
/// REFERENCES, shown as `x` in an ACL.
pub const REFERENCES: Privileges = 1 << 5;
/// TRIGGER, shown as `t` in an ACL.
pub const TRIGGER: Privileges = 1 << 6;
/// EXECUTE, shown as `X` in an ACL.
pub const EXECUTE: Privileges = 1 << 7;
/// USAGE, shown as `U` in an ACL.
pub const USAGE: Privileges = 1 << 8;
/// CREATE, shown as `C` in an ACL.
pub const CREATE: Privileges = 1 << 9;
/// TEMPORARY, shown as `T` in an ACL.
pub const TEMPORARY: Privileges = 1 << 10;
/// CONNECT, shown as `c` in an ACL.
pub const CONNECT: Privileges = 1 << 11;
/// MAINTAIN, shown as `m` in an ACL.
pub const MAINTAIN: Privileges = 1 << 12;
/// The privileges that can be granted on a column.
pub const OF_COLUMNS: Privileges = INSERT | SELECT | UPDATE | REFERENCES;

/// The SQL names of the privileges, in the order of their bits.
const NAMES: [&str; 13] = [
    "INSERT",
    "SELECT",
    "UPDATE",
    "DELETE",
    "TRUNCATE",
    "REFERENCES",
    "TRIGGER",
    "EXECUTE",
    "USAGE",
    "CREATE",
    "TEMP",
    "CONNECT",
    "MAINTAIN",
];
const LETTERS: &str = "arwdDxtXUCTcm";

/// The grantee that stands for every role.
pub const PUBLIC: u32 = 0;

/// Parses a privilege name, ignoring case.
pub fn named(name: &str) -> Option<Privileges> {
    match name.to_ascii_uppercase().as_str() {
        "TEMPORARY" => Some(TEMPORARY),
        name => NAMES.iter().position(|candidate| *candidate == name).map(|at| 1 << at),
    }
}

/// The name of the first privilege of a set.
pub fn name(privileges: Privileges) -> &'static str {
    NAMES.get(privileges.trailing_zeros() as usize).copied().unwrap_or_default()
}

/// One ACL entry: the privileges that a grantor has granted to a grantee.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AclItem {
    /// The oid of the role that holds the privileges, or [`PUBLIC`].
    #[prost(uint32, tag = "1")]
    pub grantee: u32,
    /// The oid of the role that granted the privileges.
    #[prost(uint32, tag = "2")]
    pub grantor: u32,
    /// The granted privileges, one bit each.
    #[prost(uint32, tag = "3")]
    pub privileges: u32,
    /// The privileges that the grantee may grant to others.
    #[prost(uint32, tag = "4")]
    pub options: u32,
}

impl AclItem {
    /// The text form of `aclitem`: `ann=r*w/bob`.
    pub fn shown(&self, name_of: impl Fn(u32) -> String) -> String {
        let role = |oid| match name_of(oid) {
            name if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') => name,
            name => format!("\"{}\"", name.replace('"', "\"\"")),
        };

        let mut letters = String::new();
        for (at, letter) in LETTERS.chars().enumerate().filter(|(at, _)| self.privileges >> at & 1 == 1) {
            letters.push(letter);
            if self.options >> at & 1 == 1 {
                letters.push('*');
            }
        }

        let grantee = if self.grantee == PUBLIC { String::new() } else { role(self.grantee) };
        format!("{grantee}={letters}/{}", role(self.grantor))
    }
}

/// The combined privileges and grant options of a set of roles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldPrivileges {
    /// The privileges that at least one of the roles holds.
    pub privileges: Privileges,
    /// The privileges that at least one of the roles may grant to others (WITH GRANT OPTION).
    pub options: Privileges,
}

/// The role information that GRANT and REVOKE need to check grant options.
pub struct Grantors<'a> {
    /// The object's owner, who always has all grant options.
    pub owner: u32,
    /// A callback that returns a role together with the roles whose privileges it inherits.
    pub inherited: &'a dyn Fn(u32) -> Vec<u32>,
}

/// An access control list. The items are in the order in which they were granted.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Acl {
    /// The entries of the list, at most one for each pair of grantee and grantor.
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<AclItem>,
}

impl Acl {
    /// Creates an ACL from (grantee, privileges) pairs, all granted by `grantor` without grant options.
    pub fn of(grantor: u32, granted: &[(u32, Privileges)]) -> Self {
        let mut acl = Acl::default();
        granted.iter().for_each(|&(grantee, privileges)| acl.add(AclItem { grantee, grantor, privileges, options: 0 }));
        acl
    }

    /// Returns the privileges that `roles` and PUBLIC have on an object owned by `owner`.
    pub fn held(&self, roles: &[u32], owner: u32) -> HeldPrivileges {
        let items = self.items.iter().filter(|item| item.grantee == PUBLIC || roles.contains(&item.grantee));
        let first = HeldPrivileges { privileges: 0, options: if roles.contains(&owner) { Privileges::MAX } else { 0 } };
        items.fold(first, |held_item, item| HeldPrivileges {
            privileges: held_item.privileges | item.privileges,
            options: held_item.options | item.options,
        })
    }

    /// Returns true if `role` is a grantee or a grantor in this list.
    pub fn mentions(&self, role: u32) -> bool {
        self.items.iter().any(|item| item.grantee == role || item.grantor == role)
    }

    fn position_of(&self, like: &AclItem) -> Option<usize> {
        self.items.iter().position(|item| (item.grantee, item.grantor) == (like.grantee, like.grantor))
    }

    /// Adds the privileges of `new` to the list, without the grant option checks that `grant` makes.
    pub fn add(&mut self, new: AclItem) {
        match self.position_of(&new) {
            Some(at) => {
                self.items[at].privileges |= new.privileges;
                self.items[at].options |= new.options;
            }
            None if new.privileges != 0 => self.items.push(new),
            None => {}
        }
    }

    /// Applies a GRANT. Fails with 0LP01 if it gives a grant option to PUBLIC, or back to the role from which the
    /// grantor got that option.
    pub fn grant(&mut self, new: AclItem, grantors: &Grantors<'_>) -> SqlResult<()> {
        let invalid = |message| Err(SqlError::new(SqlState::INVALID_GRANT_OPERATION, message));
        if new.options != 0 && new.grantee == PUBLIC {
            return invalid("grant options can only be granted to roles");
        }

        if new.options != 0 && new.grantor != grantors.owner {
            let mut without = self.clone();
            for item in self.items.iter().filter(|item| item.grantee == new.grantee) {
                without.revoke(*item, true, grantors)?;
            }
            if new.options & !without.held(&(grantors.inherited)(new.grantor), grantors.owner).options != 0 {
                return invalid("grant options cannot be granted back to your own grantor");
            }
        }

        self.add(new);
        Ok(())
    }

    /// Applies a REVOKE. Revoking a grant option also revokes the privileges granted through it, which fails with 2BP01
    /// without `cascade`.
    pub fn revoke(&mut self, revoked: AclItem, cascade: bool, grantors: &Grantors<'_>) -> SqlResult<()> {
        let mut next = vec![revoked];
        while let Some(revoked) = next.pop() {
            let Some(at) = self.position_of(&revoked) else { continue };
            let item = &mut self.items[at];
            let lost = item.options & (revoked.options | revoked.privileges);
            item.privileges &= !revoked.privileges;
            item.options &= !lost;
            self.items.retain(|item| item.privileges != 0);

            let lost = lost & !self.held(&(grantors.inherited)(revoked.grantee), grantors.owner).options;
            let dependent =
                self.items.iter().filter(|item| item.grantor == revoked.grantee && item.privileges & lost != 0);
            next.extend(dependent.map(|item| AclItem { privileges: lost, options: lost, ..*item }));
            if !cascade && !next.is_empty() {
                return Err(sql_error!(DEPENDENT_OBJECTS_STILL_EXIST, "dependent privileges exist")
                    .with_hint("Use CASCADE to revoke them too."));
            }
        }
        Ok(())
    }

    /// Replaces the old owner with the new owner, both as grantee and as grantor.
    pub fn transfer(&mut self, old: u32, new: u32) {
        let moved = |role| if role == old { new } else { role };
        for item in std::mem::take(&mut self.items) {
            self.add(AclItem { grantee: moved(item.grantee), grantor: moved(item.grantor), ..item });
        }
    }

    /// Sorts the items by grantee and grantor, the order in which default privileges are stored.
    pub fn sorted(mut self) -> Self {
        self.items.sort_by_key(|item| (item.grantee, item.grantor));
        self
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OWNER: u32 = 1;

    proptest! {
        /// After any sequence of GRANTs and REVOKEs, each ACL item's grantor still has the grant option for its
        /// privileges.
        #[test]
        fn no_privilege_outlives_its_grant_option(steps in prop::collection::vec((1..5_u32, 2..5_u32, 1..4_u32, any::<[bool; 2]>()), 0..40)) {
            let grantors = Grantors { owner: OWNER, inherited: &|role| vec![role] };
            let mut acl = Acl::default();
            for (grantor, grantee, wanted, [grants, option]) in steps {
                let privileges = wanted & acl.held(&[grantor], OWNER).options;
                let options = if option { privileges } else { 0 };
                let item = AclItem { grantee, grantor, privileges, options };
                if grants {
                    drop(acl.grant(item, &grantors));
                } else {
                    acl.revoke(AclItem { privileges: privileges & !options, ..item }, true, &grantors).unwrap();
                }
                for item in &acl.items {
                    prop_assert!(item.privileges != 0 && item.options & !item.privileges == 0);
                    prop_assert_eq!(item.privileges & !acl.held(&[item.grantor], OWNER).options, 0);
                }
            }
        }
    }
}
