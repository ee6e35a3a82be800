//! What a view or a SECURITY DEFINER function reads of the past on behalf of its user.
//!
//! Such an object *lends* its owner's privileges only if it is sure to show then what it shows today: it has the same
//! owner and definition, and reads one relation. Any other view shows only what the reader may read without it.

use pg::{Catalog, ObjectKind, authority::RelationUse, tree::RelationMention};

use super::{PastReader, closed};
use crate::{
    access::{Class, Securable},
    error::SqlResult,
    role::acl,
};

impl PastReader<'_> {
    /// Fails with 42501 unless a view or function lends its owner's privileges to the reader.
    pub(super) fn check_lends(&self, lender: &Securable) -> SqlResult<()> {
        self.check_lends_by(lender, lender.oid)
    }

    /// Like [`Self::check_lends`], for the `definition` with this id: the lender's own, or one of its rules.
    pub(super) fn check_lends_by(&self, lender: &Securable, definition: u32) -> SqlResult<()> {
        let owner = self.catalog.protection(lender).owner;
        if owner == self.reader || self.is_privileged() {
            return Ok(());
        }
        if owner != self.last_owner(lender) {
            return Err(closed(lender, "It had another owner at that time."));
        }
        if self.owns(lender) {
            return Ok(());
        }

        let read_set = self.read_set(definition);
        if read_set.decides_by_other_rows() {
            return Err(closed(lender, "It may decide what it shows by other rows, or by the clock."));
        }
        if !read_set.is_unchanged {
            return Err(closed(lender, "It, or something that it uses, had another definition at that time."));
        }

        // Today the lender shows no rows of a table that has left its parent, whatever its owner may read.
        let mut tables = read_set.relations.iter().filter_map(|id| self.catalog.by_id(*id));
        if !tables.all(|table| self.may_read_former_children(self.reader, table)) {
            return Err(closed(lender, "A table that it reads had other partitions or children at that time."));
        }
        Ok(())
    }

    /// Like [`Self::check_lends`], but only for a view or function that names a relation in a schema which is closed to
    /// the reader. Even if it runs as its caller, it then is the caller's only way to those rows.
    pub(super) fn check_lends_names(&self, object: &Securable) -> SqlResult<()> {
        let mut relations = self.relations_named_by(object).filter_map(|id| self.catalog.securable(id));
        if relations.all(|relation| self.can_name(self.reader, &relation)) { Ok(()) } else { self.check_lends(object) }
    }

    /// Checks the use of a relation by `role`, which is the reader, or the owner of a view or of a running function.
    pub(in crate::access) fn check_relation(
        &self,
        role: u32,
        relation: &Securable,
        used: &RelationUse<'_>,
    ) -> SqlResult<()> {
        if !self.catalog.has_privileges_for(role, relation, used) {
            return Err(self.refusal(role, relation));
        }
        self.check_lends_names(relation)?;

        let Some(view) = used.through.and_then(|view| self.catalog.securable(view)) else { return Ok(()) };
        let is_own_right = self.sees_all_rows(relation) && self.catalog.has_privileges_for(self.reader, relation, used);
        if is_own_right { Ok(()) } else { self.check_lends(&view) }
    }

    /// Returns whether no policy hides a row of the relation from the reader.
    pub(super) fn sees_all_rows(&self, relation: &Securable) -> bool {
        self.catalog.by_id(relation.oid).is_none_or(|table| !self.has_row_security(table, self.reader))
    }

    /// Checks the call of a function by `role`.
    pub(in crate::access) fn check_call(&self, role: u32, function: &Securable) -> SqlResult<()> {
        if self.held(role, function) & acl::EXECUTE == 0 {
            return Err(self.refusal(role, function));
        }
        if self.is_security_definer(function) { self.check_lends(function) } else { self.check_lends_names(function) }
    }

    pub(super) fn is_security_definer(&self, function: &Securable) -> bool {
        matches!(function.class, Class::Function | Class::Procedure)
            && Catalog::function(self.catalog, function.oid).is_some_and(|row| row.options.is_security_definer)
    }

    /// Returns whether the reader may read the past of a relation as a statement mentions it.
    pub fn may_read(&self, mention: &RelationMention) -> bool {
        let Some(relation) = self.catalog.securable(mention.oid) else { return true };
        let needed = &mention.permissions;
        let role = self.catalog.reader(needed.check_as);
        let used = RelationUse {
            relation: relation.oid,
            name: &relation.name,
            through: needed.check_as,
            required: needed.required,
            selected: &needed.selected,
            inserted: &needed.inserted,
            updated: &needed.updated,
        };

        self.check_relation(role, &relation, &used).is_ok()
            && self.catalog.by_id(relation.oid).is_none_or(|table| self.policies_for(table, role).is_ok())
    }

    /// Returns whether some policy, view or function of the database may decide by other rows what the reader sees.
    pub fn has_access_by_other_rows(&self) -> bool {
        let catalog = self.catalog;
        let is_closed_by_policy = |table| self.policies_for(table, self.reader).is_err();
        let secured_tables = catalog.tables().filter(|table| table.family.row_security);
        if secured_tables.map(|table| &**table).any(is_closed_by_policy) {
            return true;
        }

        let has_plain_policies =
            |owner: u32, id: u32| catalog.by_id(id).is_none_or(|table| self.policies_for(table, owner).is_ok());
        let is_own_right = |id: u32| {
            let may_read =
                |relation| self.held(self.reader, &relation) & acl::SELECT != 0 && self.sees_all_rows(&relation);
            catalog.securable(id).is_none_or(may_read)
        };

        let mut lenders = catalog.of_kind(ObjectKind::View).chain(catalog.of_kind(ObjectKind::Function));
        lenders.any(|object| {
            let Some(lender) = Securable::object(object) else { return false };
            if self.check_lends_names(&lender).is_err() {
                return true;
            }
            if lender.class != Class::View && !self.is_security_definer(&lender) {
                return false;
            }

            let owner = catalog.protection(&lender).owner;
            let relations = self.relations_read_by(&lender);
            let needs_no_loan = lender.class == Class::View && relations.iter().all(|id| is_own_right(*id));
            let is_open = needs_no_loan || self.check_lends(&lender).is_ok();
            !is_open || !relations.iter().all(|id| has_plain_policies(owner, *id))
        })
    }

    /// Returns the ids of the relations that a view or function reads as its owner, as far as they are known.
    pub(super) fn relations_read_by(&self, lender: &Securable) -> Vec<u32> {
        match lender.class {
            Class::View => self.relations_named_by(lender).collect(),
            _ => Vec::from_iter(self.read_set(lender.oid).relations),
        }
    }

    /// Returns the ids of the relations that an object's definition is bound to.
    fn relations_named_by(&self, object: &Securable) -> impl Iterator<Item = u32> {
        let catalog = self.catalog;
        let is_relation = move |id: &u32| catalog.object(*id).is_none_or(|object| object.kind == ObjectKind::View);
        let referenced = catalog.object(object.oid).into_iter().flat_map(|object| object.referenced_ids());
        referenced.filter(is_relation)
    }
}
