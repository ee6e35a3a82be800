//! Who may read the past. Pure logic, without I/O.
//!
//! The past is closed by default. Nothing here knows which statements close a door: each check is simply made twice,
//! in the catalog of that time and in today's, and both must pass.
//!
//! ```text
//!   then  ─┐                  ┌─ privileges   what a role may use
//!          ├─► `PastReader` ──┼─ policies     which rows it sees
//!   today ─┘                  └─ lending      what a view or a SECURITY DEFINER function reads for it
//! ```
//!
//! The *reader* is the session's role, outside of any SECURITY DEFINER function. It needs less only as the *last owner*
//! of an object, or as a member of [`pg_read_past`](crate::role::READ_PAST). These exemptions are the reader's alone. So
//! the owner of a view, even a superuser, never passes its own on to the view's users.
//!
//! Privileges are also kept in rows, such as a table of memberships. Those rows are read at the past time too, where
//! today's revocations are missing. So a definition counts only if its `read_set` shows that it reads no other rows.
//! Nor may it read the clock, which would show rows that were deleted before their time had come.
//!
//! A [`branch`] has one catalog, in which the rule cannot be applied again. It stores the rule's answers as its ACLs.

pub mod branch;
mod exported;
mod large_objects;
mod lending;
mod policies;
mod privileges;
mod read_set;
mod types;

use std::{collections::BTreeMap, sync::Arc};

pub use self::{exported::snapshot_seal, large_objects::LastVersion};
use super::Securable;
use crate::{
    CatalogSnapshot, Roles,
    descriptor::TEMPORARY,
    error::SqlError,
    planted::{Planted, PlantedSlot},
    role::{POSTGRES_OID, READ_PAST, acl},
    snapshot::{memo::Memo, past::ThenAndToday},
};

/// The catalog that a transaction AS OF SYSTEM TIME sees.
pub struct PastCatalog {
    visible: Arc<CatalogSnapshot>,
}

impl PastCatalog {
    /// Creates the past of a database whose catalog and roles have not changed since.
    pub fn unchanged(present: Arc<CatalogSnapshot>) -> Self {
        PastCatalog { visible: present }
    }

    /// Creates the past from the catalog that was `stored` at its time, and the [`crate::store::dropped::last_owners`].
    pub fn new(
        stored: CatalogSnapshot,
        last_owners: BTreeMap<u32, u32>,
        present: &CatalogSnapshot,
        plant: PlantedSlot,
    ) -> Self {
        Self::between(Arc::new(stored), present, last_owners, plant)
    }

    fn between(
        then: Arc<CatalogSnapshot>,
        today: &CatalogSnapshot,
        last_owners: BTreeMap<u32, u32>,
        plant: PlantedSlot,
    ) -> Self {
        let mut visible = CatalogSnapshot::clone(&then);
        visible.copy_cluster_part(today);
        visible.version = today.version;
        visible.private = true;
        // A plan is kept only for catalogs that share their roles. So none that was checked for another time is used.
        visible.set_roles(Arc::new(Roles::clone(today.roles())));
        policies::add_todays_conditions(&mut visible, today);

        let today = Arc::new(today.clone());
        let past = ThenAndToday { then, today, last_owners, read_sets: Memo::new(), plant };
        visible.past = Some(Arc::new(past));
        PastCatalog { visible: Arc::new(visible) }
    }

    /// Returns the past definitions with the roles and the version of the present. Its checks follow the rule of the
    /// past for the [`past_reader`](crate::snapshot::SessionRoles::past_reader) with which it is seen.
    pub fn visible(&self) -> &Arc<CatalogSnapshot> {
        &self.visible
    }

    /// Takes over the privileges of a newer `present`.
    pub fn follow(&mut self, present: &CatalogSnapshot) {
        let (then, earlier, mut last_owners) = match &self.visible.past {
            Some(past) => (&past.then, &past.today, past.last_owners.clone()),
            None => (&self.visible, &self.visible, BTreeMap::new()),
        };

        let known_owners = earlier.protected_in_database().into_iter();
        last_owners.extend(known_owners.map(|(object, protection)| (object.oid, protection.owner)));
        let plant = self.visible.past.as_ref().map(|past| past.plant).unwrap_or_default();
        *self = Self::between(Arc::clone(then), present, last_owners, plant);
    }
}

/// The rule of the past, for one reader.
#[derive(Clone, Copy)]
pub struct PastReader<'a> {
    /// The past's definitions, owners and ACLs with today's roles, as the session sees them.
    catalog: &'a CatalogSnapshot,
    then: &'a CatalogSnapshot,
    today: &'a CatalogSnapshot,
    /// `None` if nothing has changed since then.
    changes: Option<&'a ThenAndToday>,
    reader: u32,
}

impl CatalogSnapshot {
    /// Returns the rule of the past if this catalog is used to read the past.
    #[inline]
    pub fn past_reader(&self) -> Option<PastReader<'_>> {
        let changes = self.past.as_deref();
        let reader = self.searched().actor.past_reader.or(changes.map(|_| self.user()))?;
        let then = changes.map_or(self, |changes| &changes.then);
        let today = changes.map_or(self, |changes| &changes.today);
        Some(PastReader { catalog: self, then, today, changes, reader })
    }

    /// Returns the rule for `reader` to read older rows under this catalog, which has not changed since their time.
    pub fn reader_of_older_rows(&self, reader: u32) -> PastReader<'_> {
        PastReader { catalog: self, then: self, today: self, changes: None, reader }
    }

    /// If this is the catalog of a past that differs from the present: the catalogs of that time and of today.
    pub fn then_and_today(&self) -> Option<[&CatalogSnapshot; 2]> {
        self.past.as_deref().map(|past| [&*past.then, &*past.today])
    }

    /// Returns whether `role` is a superuser, or has the privileges of `pg_read_past`.
    pub fn has_past_privilege(&self, role: u32) -> bool {
        self.acts_as(role, READ_PAST)
    }
}

impl PastReader<'_> {
    fn has_planted(&self, bug: Planted) -> bool {
        self.changes.is_some_and(|changes| changes.plant.has(bug))
    }

    fn is_privileged(&self) -> bool {
        self.today.has_past_privilege(self.reader)
    }

    /// Returns whether the reader is a superuser, or has the privileges of the object's last owner.
    pub(super) fn owns(&self, object: &Securable) -> bool {
        self.today.acts_as(self.reader, self.last_owner(object))
    }

    fn last_owner(&self, object: &Securable) -> u32 {
        if is_temporary(object) {
            return self.catalog.protection(object).owner;
        }
        match self.successor(object) {
            Some(successor) => self.today.protection(&successor).owner,
            None => self.changes.and_then(|past| past.last_owners.get(&object.oid).copied()).unwrap_or(POSTGRES_OID),
        }
    }

    /// Returns the object as it is today, unless it was dropped.
    fn successor(&self, object: &Securable) -> Option<Securable> {
        if self.changes.is_none() || object.is_builtin() {
            return Some(object.clone());
        }
        self.today.securable(object.oid)
    }

    /// Returns whether a session of the same user could have been in this database, as the reader, at that time.
    fn was_admitted(&self) -> bool {
        let user = self.catalog.searched().actor.session_user;
        let could_connect = has_same_name(self.then, self.today, user)
            && self.then.granted(user, &self.then.own_database()).privileges & acl::CONNECT != 0;
        (could_connect && self.then.can_set_role(user, self.reader)) || self.today.has_past_privilege(user)
    }
}

/// Returns whether a role existed then, under today's name. Policies and views compare rows with that name.
fn has_same_name(then: &CatalogSnapshot, today: &CatalogSnapshot, role: u32) -> bool {
    let [old, new] = [then, today].map(|catalog| catalog.roles().by_oid(role).map(|role| &role.name));
    old == new
}

/// Returns whether an object is temporary. Its session sees it as it is today.
fn is_temporary(object: &Securable) -> bool {
    let schema = object.schema.as_ref().or((object.class == super::Class::Schema).then_some(&object.name));
    schema.is_some_and(|schema| schema.starts_with(TEMPORARY))
}

/// Builds the error (42501) for an object whose past is closed for this `reason`.
fn closed(object: &Securable, reason: impl Into<String>) -> SqlError {
    object.refusal().with_detail(reason).with_hint("Its last owner and members of pg_read_past may read this past.")
}
