//! The owners, privileges and policies that a branch begins with. It is never more open than its original.
//!
//! A branch of the present is an exact copy. One of the past gets today's owners and policies, and of today's grants
//! those by which no role reads more than AS OF SYSTEM TIME would show it. That holds whoever makes the branch: a
//! superuser's exemption is not passed on to its users. Later grants in the branch are its owners' decision.
//!
//! A grant to write counts as one to read if it sets off a rule (`writes`). What no ACL can close, such as a trigger, is
//! checked when it is used (`guards`).
//!
//! A *rewind* takes its original's place, so the past becomes the present for everybody. It keeps today's grants, and
//! a dropped object gets its last ones (`drops`). But no later grant opens what was dropped or redefined. Only a role that may
//! read all of that past can decide so: with the option REWIND, or by giving a branch its original's name (`rewind`).

mod acl_filter;
mod drops;
mod guards;
mod rewind;
mod writes;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use pg::{ObjectKind, oids::is_user_defined};

pub use self::drops::{Drops, LastProtection, lost_columns};
use self::{
    acl_filter::AclFilter,
    writes::{RuleOrTrigger, Writer, fired_by_writes, rules_and_triggers_of},
};
use super::{
    LastVersion, PastCatalog, PastReader, has_same_name,
    policies::{conditions, filter_in},
    privileges::READING,
};
use crate::{
    CatalogSnapshot, TableDescriptor,
    access::{Class, Securable, all_privileges, default_acl, denied},
    error::SqlResult,
    planted::{Planted, PlantedSlot},
    role::{
        DATABASE_OWNER, POSTGRES_OID, READ_ALL_DATA,
        acl::{self, Acl, AclItem, PUBLIC, Privileges},
        large_object::Metadata,
        protection::{Grants, Policy, Protection},
    },
};

/// How deeply views and functions are followed. It bounds the stack, and ends a cycle of views.
const MAX_LENDER_DEPTH: usize = 32;

/// The database that a branch is made of.
pub struct Original {
    /// Its catalog at the branch's time.
    pub then: CatalogSnapshot,
    /// Its newest catalog, or the last one if it was dropped, or that of the rewind which has replaced it. The roles
    /// are today's in any case.
    pub today: CatalogSnapshot,
    /// See [`crate::store::dropped::last_owners`].
    pub last_owners: BTreeMap<u32, u32>,
    /// How what `today` lacks was protected last.
    pub drops: Drops,
    /// What the branch is for.
    pub purpose: Purpose,
    /// The bug that a test has planted, if any.
    pub plant: PlantedSlot,
}

/// What a branch is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A copy of the database as it is now.
    Present,
    /// A look at an earlier time.
    Past,
    /// A return to an earlier time.
    Rewind,
}

/// What a new branch gets.
pub struct BranchRights {
    /// The catalog to copy, with the roles of the branch's time.
    pub catalog: CatalogSnapshot,
    /// The owner and the ACL of the new database.
    pub database: Protection,
    /// The objects on which some role has lost a privilege that it has today, or had on a dropped object.
    pub narrowed: Vec<Securable>,
}

impl Original {
    /// Returns the rights in a branch whose database belongs to `owner`.
    pub fn rights(&self, owner: u32) -> BranchRights {
        let database = self.today.own_database();
        let mut narrowed = Vec::new();
        let mut catalog = match self.purpose {
            Purpose::Present => self.then.clone(),
            Purpose::Past | Purpose::Rewind => self.past_catalog(&mut narrowed),
        };
        let last_owner = self.today.protection(&database).owner;
        if last_owner != owner {
            let heir = self.today.roles().by_oid(last_owner).map_or(POSTGRES_OID, |role| role.oid);
            replace_database_owner(&mut catalog, heir);
        }

        let (mut protection, is_narrowed) = self.database_protection();
        if is_narrowed {
            narrowed.insert(0, database);
        }
        protection.owner = owner;
        protection.acls_mut().for_each(|acl| acl.transfer(last_owner, owner));
        BranchRights { catalog, database: protection, narrowed }
    }

    /// Returns the record of the branch itself under the original's owner, and whether some role loses privileges.
    fn database_protection(&self) -> (Protection, bool) {
        let database = self.today.own_database();
        let last = self.today.protection(&database);
        let filter = AclFilter { then: &self.then, today: &self.today };
        let mut protection = Protection {
            owner: last.owner,
            acl: last.acl.as_ref().map(|acl| filter.without_dropped_roles(acl, last.owner)),
            is_guarded: last.is_guarded || self.shows_past(),
            admitted: last.admitted.clone(),
            ..Protection::default()
        };
        if !self.shows_past() {
            return (protection, false);
        }

        // PUBLIC and the groups keep their grants. They admit only those members who had CONNECT then.
        let todays_acl = effective_acl(&database, &protection);
        let mut acl = Acl::default();
        for item in &todays_acl.items {
            let allowed = self.allowed_on_database(item.grantee);
            acl.add(AclItem { privileges: item.privileges & allowed, options: item.options & allowed, ..*item });
        }
        let is_cut = acl != todays_acl;
        if is_cut {
            protection.acl = Some(acl);
        }

        let mut connecting = Vec::from_iter(self.today.roles().stored().map(|role| role.oid));
        connecting.retain(|role| self.today.granted(*role, &database).privileges & acl::CONNECT != 0);
        protection.admitted.clone_from(&connecting);
        protection.admitted.retain(|role| self.allowed_on_database(*role) & acl::CONNECT != 0);
        let is_narrowed = is_cut || protection.admitted != connecting;
        (protection, is_narrowed)
    }

    /// Returns whether the rule of the past binds the branch's users.
    fn shows_past(&self) -> bool {
        matches!(self.purpose, Purpose::Past)
    }

    /// Fails with 42501 if by making the branch for `owner`, that role or `maker` would get at data that is closed to it.
    pub fn check_maker(&self, maker: u32, owner: u32) -> SqlResult<()> {
        let database = self.today.own_database();
        let refusal = || denied(format!("permission denied to copy database \"{}\"", database.name));

        if let Some(role) =
            [maker, owner].into_iter().find(|role| self.shows_past() && self.today.passes_all_acls(*role))
        {
            let name = self.today.roles().name_of(role);
            let detail = format!(
                "Role \"{name}\" has pg_read_all_data or pg_write_all_data, which no grant on the past can bind."
            );
            return Err(refusal().with_detail(detail).with_hint("Branch the present, or grant pg_read_past."));
        }
        if self.purpose == Purpose::Rewind
            && let Some(other) = self.owners().into_iter().find(|other| !self.today.may_rewind(maker, &[*other]))
        {
            let name = self.today.roles().name_of(other);
            let detail = format!("Role \"{name}\" owns it, or one of its tables, views, sequences or functions.");
            let hint = "REWIND is for the owner of all of them, and for members of pg_read_past.";
            return Err(refusal().with_detail(detail).with_hint(hint));
        }
        if self.allowed_on_database(maker) & acl::CONNECT == 0 {
            return Err(refusal().with_detail(
                "A branch needs the CONNECT privilege at its time and today, and no new name or role to set since.",
            ));
        }
        Ok(())
    }

    fn allowed_on_database(&self, role: u32) -> Privileges {
        let granted = |catalog: &CatalogSnapshot| catalog.granted(role, &catalog.own_database()).privileges;
        let owner = self.today.protection(&self.today.own_database()).owner;

        if self.today.acts_as(role, owner) {
            all_privileges(Class::Database)
        } else if !self.shows_past() || self.today.has_past_privilege(role) {
            granted(&self.today)
        } else if self.has_new_identity(role) {
            0
        } else {
            granted(&self.then) & granted(&self.today)
        }
    }

    /// Returns whether `role` can act today under a name under which it could not act then. It would get the rows that
    /// policies and views show to that name, by any grant.
    fn has_new_identity(&self, role: u32) -> bool {
        let Original { then, today, .. } = self;
        let is_inheriting = false;
        let mut settable =
            today.roles_of(role, is_inheriting).into_iter().filter(|other| today.can_set_role(role, *other));
        settable.any(|other| !has_same_name(then, today, other) || !then.can_set_role(role, other))
    }

    /// Returns the last owners of the database, and of all that it had with values.
    pub fn owners(&self) -> Vec<u32> {
        let past = self.past();
        let reader = self.reader(&past, PUBLIC);
        let has_values = |object: &Securable| {
            let is_of_extension = past.object(object.oid).is_some_and(|object| object.extension.is_some());
            let is_users = !object.is_builtin() && !reader.is_part_of_server(object) && !is_of_extension;
            is_users && all_privileges(object.class) & READING != 0
        };

        let objects = securables(&past, &self.today).into_iter().filter(has_values);
        let mut owners = BTreeSet::from_iter(objects.map(|object| reader.last_owner(&object)));
        owners.remove(&DATABASE_OWNER);
        owners.insert(self.today.protection(&self.today.own_database()).owner);
        Vec::from_iter(owners)
    }

    /// Returns the catalog that AS OF SYSTEM TIME would see.
    fn past(&self) -> Arc<CatalogSnapshot> {
        let mut today = self.today.clone();
        if today.database_id() != self.then.database_id() {
            // The past looks up its database's owner and default privileges by its own id.
            let successor = today.protection(&today.own_database());
            today.put_protection(self.then.protection_key(&self.then.own_database()), Some(successor));
        }
        PastCatalog::new(self.then.clone(), self.last_owners.clone(), &today, self.plant).visible
    }

    /// Returns the rule of the past for `reader`. Who may log in and become the reader is judged elsewhere.
    fn reader<'a>(&'a self, past: &'a CatalogSnapshot, reader: u32) -> PastReader<'a> {
        let changes = past.past.as_deref();
        PastReader { catalog: past, then: &self.then, today: &self.today, changes, reader }
    }

    /// Returns the catalog of a branch of an earlier time, and adds the objects that have lost grants to `narrowed`.
    fn past_catalog(&self, narrowed: &mut Vec<Securable>) -> CatalogSnapshot {
        let past = self.past();
        let objects = securables(&past, &self.today);
        let used_by_actions = guards::used_by_actions(&past);
        let mut branch = Branch { past: &past, draft: CatalogSnapshot::clone(&past), original: self, used_by_actions };
        // Grants are judged under the policies of the branch, so those come first.
        let misfits = BTreeSet::from_iter(objects.iter().filter_map(|object| branch.take_last_protection(object)));
        branch.remove_unused_conditions();

        let mut catalog = branch.draft.clone();
        for object in &objects {
            let drafted = branch.draft.protection(object);
            let protection = match self.purpose {
                Purpose::Rewind if misfits.contains(&object.oid) => owner_only(object, &drafted),
                Purpose::Rewind => branch.with_grants_for_rewind(object),
                Purpose::Present | Purpose::Past => branch.with_allowed_grants(object),
            };
            if !protection.acls().eq(drafted.acls()) {
                narrowed.push(object.clone());
            }
            if protection != *drafted {
                catalog.put_protection(catalog.protection_key(object), Some(Arc::new(protection)));
            }
        }

        catalog.set_roles(Arc::clone(self.then.roles()));
        // Large objects are judged while they are copied, by these two catalogs. A rewind needs only today's.
        if !self.shows_past() {
            catalog.past = None;
        }
        catalog
    }
}

fn owner_only(object: &Securable, protection: &Protection) -> Protection {
    let acl = Acl::of(protection.owner, &[(protection.owner, all_privileges(object.class))]);
    Protection { acl: Some(acl), columns: BTreeMap::new(), ..protection.clone() }
}

/// Returns the objects of `past` that have owners, with the built-in ones whose privileges were changed at either time.
fn securables(past: &CatalogSnapshot, today: &CatalogSnapshot) -> Vec<Securable> {
    let keys = past.protections().own_keys().chain(today.protections().own_keys());
    let builtin_oids = BTreeSet::from_iter(keys.map(|(_, oid)| oid).filter(|oid| !is_user_defined(*oid)));

    let mut all = Vec::from_iter(builtin_oids.into_iter().filter_map(|oid| past.securable(oid)));
    all.extend(past.tables().map(|table| Securable::table(table)));
    all.extend(past.sequences().map(|sequence| Securable::sequence(sequence)));
    all.extend(past.objects().filter_map(|object| Securable::object(object)));
    all
}

fn effective_acl(object: &Securable, protection: &Protection) -> Acl {
    protection.acl.clone().unwrap_or_else(|| default_acl(object.class, protection.owner))
}

/// Gives to `owner` what `pg_database_owner` has, which would otherwise pass to the branch's owner. Schemas do pass, so
/// that this owner can create objects.
fn replace_database_owner(catalog: &mut CatalogSnapshot, owner: u32) {
    let replaced = |role: u32| if role == DATABASE_OWNER { owner } else { role };
    for (object, protection) in catalog.protected_in_database() {
        if matches!(object.class, Class::Schema | Class::Database) || !protection.mentions(DATABASE_OWNER) {
            continue;
        }

        let mut protection = Protection { owner: replaced(protection.owner), ..Protection::clone(&protection) };
        protection.acls_mut().for_each(|acl| acl.transfer(DATABASE_OWNER, owner));
        for role in protection.policies.iter_mut().flat_map(|policy| &mut policy.roles) {
            *role = replaced(*role);
        }
        catalog.put_protection(catalog.protection_key(&object), Some(Arc::new(protection)));
    }
}

/// A branch of the past, while its privileges are worked out.
struct Branch<'a> {
    original: &'a Original,
    /// The catalog that AS OF SYSTEM TIME sees.
    past: &'a CatalogSnapshot,
    /// The branch with its final owners and policies, and with the grants that may be kept at most.
    draft: CatalogSnapshot,
    /// See [`guards::used_by_actions`].
    used_by_actions: BTreeSet<u32>,
}

impl Branch<'_> {
    fn reader(&self, role: u32) -> PastReader<'_> {
        self.original.reader(self.past, role)
    }

    /// Returns how an object is protected today, or was last.
    fn last_protection(&self, oid: u32) -> Option<LastProtection> {
        LastProtection::of(&self.original.today, oid).or_else(|| self.original.drops.objects.get(&oid).cloned())
    }

    /// Gives an object its last owner, grants and policies, as far as they are known. Returns its oid if they do not
    /// fit its definition.
    fn take_last_protection(&mut self, object: &Securable) -> Option<u32> {
        let Original { then, today, .. } = self.original;
        let old = then.protection(object);
        let last = self.last_protection(object.oid);
        let is_secured = last.as_ref().is_some_and(|last| last.has_row_security);
        let mut protection = Protection::clone(last.as_ref().map_or(&old, |last| &last.record));
        protection.rewound = None;
        self.original.drops.restore_parts(object.oid, &mut protection);

        // A definition must never run as a role that has not owned it.
        let past = self.reader(PUBLIC);
        let last_owner = past.last_owner(object);
        let is_foreign_code = old.owner != last_owner && !past.has_same_definition(object.oid);
        // The drop of the first schema leaves no note of its owner.
        let owner = if is_foreign_code || (last.is_none() && object.is_builtin()) {
            old.owner
        } else if today.roles().by_oid(last_owner).or(then.roles().by_oid(last_owner)).is_some() {
            last_owner
        } else {
            POSTGRES_OID
        };

        let former = std::mem::replace(&mut protection.owner, owner);
        let filter = AclFilter { then, today };
        for acl in protection.acls_mut() {
            acl.transfer(former, owner);
            *acl = filter.without_dropped_roles(acl, owner);
        }
        let columns = self.past.columns_with_privileges(object);
        protection.columns.retain(|id, acl| !acl.items.is_empty() && columns.iter().any(|(column, _)| column == id));

        let policies_fit = protection.policies.iter().flat_map(Policy::conditions).all(|id| self.past.has(id));
        if let Some(table) = then.by_id(object.oid) {
            if !policies_fit || (table.family.row_security && !is_secured) {
                protection.policies.clone_from(&old.policies);
            }
            if is_secured && !table.family.row_security {
                self.enable_row_security(table);
            }
        }

        if protection != *old {
            self.draft.put_protection(self.draft.protection_key(object), Some(Arc::new(protection)));
        }
        (is_foreign_code || (is_secured && !policies_fit)).then_some(object.oid)
    }

    fn enable_row_security(&mut self, table: &TableDescriptor) {
        let mut secured = table.clone();
        secured.family.row_security = true;
        self.draft.put(Arc::new(secured));
    }

    fn remove_unused_conditions(&mut self) {
        for condition in self.past.of_kind(ObjectKind::Condition) {
            let policies = condition.rule_of.map_or(&[][..], |table| self.draft.policies_of(table));
            if !policies.iter().flat_map(Policy::conditions).any(|id| id == condition.id) {
                self.draft.remove_object(condition.id);
            }
        }
    }

    /// Returns the draft's record of an object without the later grants to read it, if those were meant for something
    /// else: it shows other values than today, or may do so on behalf of its owner. The same holds for grants to
    /// write that set off a rule or trigger as another role.
    fn with_grants_for_rewind(&self, object: &Securable) -> Protection {
        let mut protection = Protection::clone(&self.draft.protection(object));
        let past = self.reader(PUBLIC);
        let is_lender = object.class == Class::View || past.is_security_definer(object);
        let mut needed_then = if past.is_kept(PUBLIC, object, None) && !is_lender { 0 } else { READING };
        for (_, privileges) in fired_by_writes(self.past, object.oid, Writer::User) {
            needed_then |= privileges;
        }
        if needed_then == 0 {
            return protection;
        }

        let then = &self.original.then;
        let owner = protection.owner;
        let without_later_grants = |acl: &Acl, column: Option<u32>| {
            let mut kept = Acl::default();
            for item in &acl.items {
                let held_then = match column {
                    Some(column) => then.granted_on_column(item.grantee, object, column),
                    None => then.granted(item.grantee, object),
                };
                let allowed = if item.grantee == owner { Privileges::MAX } else { !needed_then | held_then.privileges };
                kept.add(AclItem { privileges: item.privileges & allowed, options: item.options & allowed, ..*item });
            }
            kept
        };

        let whole = effective_acl(object, &protection);
        let narrowed = without_later_grants(&whole, None);
        if narrowed != whole {
            protection.acl = Some(narrowed);
        }
        for (column, acl) in &mut protection.columns {
            *acl = without_later_grants(acl, Some(*column));
        }
        protection.columns.retain(|_, acl| !acl.items.is_empty());
        protection
    }

    /// Returns the draft's record of an object without the grants that the rule of the past denies.
    fn with_allowed_grants(&self, object: &Securable) -> Protection {
        let mut protection = Protection::clone(&self.draft.protection(object));
        let filter = AclFilter { then: &self.original.then, today: &self.original.today };
        let owner = protection.owner;
        let mut rules = fired_by_writes(self.past, object.oid, Writer::User);
        rules.retain(|(code, _)| code.function.is_none());
        let allowed = |role: u32, column: Option<u32>| {
            let past = self.reader(role);
            self.allowed(past, object, column) & !self.closed_writes(past, &rules)
        };

        // What runs as its caller shows no rows of its own, so the callers need not be looked at one by one.
        let has_rows =
            all_privileges(object.class) & acl::SELECT != 0 || self.reader(PUBLIC).is_security_definer(object);
        let of_public = if has_rows { 0 } else { allowed(PUBLIC, None) };
        let whole = effective_acl(object, &protection);
        let narrowed = filter.narrow_beside(of_public, &whole, owner, &|role| allowed(role, None));

        // A role that may no longer read the whole relation keeps the columns that it may read.
        let may_select = |grantee: u32| narrowed.held(&[grantee], PUBLIC).privileges & acl::SELECT != 0;
        let lost = whole.items.iter().filter(|item| !may_select(item.grantee) && object.class != Class::Sequence);
        let lost = Vec::from_iter(lost.filter(|item| item.privileges & acl::SELECT != 0));

        let mut of_columns = std::mem::take(&mut protection.columns);
        if !lost.is_empty() || !of_columns.is_empty() {
            for (column, _) in self.past.columns_of(object) {
                let mut granted = of_columns.remove(&column).unwrap_or_default();
                for item in &lost {
                    granted.add(AclItem { privileges: acl::SELECT, options: 0, grantor: owner, ..**item });
                }
                protection.columns.insert(column, filter.narrow(&granted, owner, &|role| allowed(role, Some(column))));
            }
            protection.columns.retain(|_, acl| !acl.items.is_empty());
        }

        if narrowed != whole {
            protection.acl = Some(narrowed);
        }
        protection.is_guarded |= self.needs_guard(object);
        protection
    }

    fn needs_guard(&self, object: &Securable) -> bool {
        let may_run_as_other =
            self.used_by_actions.contains(&object.oid) || self.reader(PUBLIC).is_security_definer(object);
        may_run_as_other && !self.original.plant.has(Planted::UnguardedTriggers)
    }

    /// Returns the privileges that the reader may have in the branch on an object, or on one of its columns.
    fn allowed(&self, past: PastReader<'_>, object: &Securable, column: Option<u32>) -> Privileges {
        let is_run_by_action = object.class == Class::Function && self.used_by_actions.contains(&object.oid);
        if !self.shows_no_more(past, past.reader, object, 0) || (is_run_by_action && past.check_lends(object).is_err())
        {
            return 0;
        }

        // REFRESH reads as the owner of the materialized view.
        let may_refresh = object.class != Class::MaterializedView || past.is_privileged() || past.owns(object);
        let held = match column {
            Some(column) => past.held_on_column(past.reader, object, column),
            None => past.held(past.reader, object),
        };
        if may_refresh { held } else { held & !acl::MAINTAIN }
    }

    /// Returns the privileges by which the reader would set off one of the `rules` that shows more than the past.
    fn closed_writes(&self, past: PastReader<'_>, rules: &[(RuleOrTrigger, Privileges)]) -> Privileges {
        let closed = rules.iter().filter(|(rule, _)| !self.rule_shows_no_more(past, rule));
        closed.fold(0, |all, (_, privileges)| all | *privileges)
    }

    /// Like [`Self::shows_no_more`], for a rule, which reads as the owner of its relation.
    fn rule_shows_no_more(&self, past: PastReader<'_>, rule: &RuleOrTrigger) -> bool {
        if past.is_privileged() {
            return true;
        }
        let Some(lender) = self.past.securable(rule.relation) else { return false };

        // DISABLE RULE leaves the definition as it is.
        let fires_today = rules_and_triggers_of(&self.original.today, rule.relation).contains(rule);
        if !(fires_today || past.owns(&lender)) || past.check_lends_by(&lender, rule.id).is_err() {
            return false;
        }

        let owner = self.draft.protection(&lender).owner;
        let mut relations = past.read_set(rule.id).relations.into_iter().filter_map(|id| self.past.securable(id));
        relations.all(|relation| {
            self.shows_no_more_columns(past, (owner, true), &relation) && self.shows_no_more(past, owner, &relation, 1)
        })
    }

    /// Returns whether an object that `role` uses on the reader's behalf shows no more in the branch than in the past.
    fn shows_no_more(&self, past: PastReader<'_>, role: u32, object: &Securable, depth: usize) -> bool {
        if let Some(table) = self.past.by_id(object.oid) {
            let ids = |policies: Vec<Policy>| [conditions(&policies, true), conditions(&policies, false)];
            let in_branch = filter_in(&self.draft, table.id, role).map(ids);
            return past
                .policies_for(table, role)
                .is_ok_and(|in_past| in_past.is_none() || in_past.map(ids) == in_branch);
        }

        if past.check_lends_names(object).is_err() {
            return false;
        }

        let view = self.past.object(object.oid).and_then(|_| pg::Catalog::relation(self.past, object.oid));
        let is_invoker = view.is_some_and(|view| view.has_option("security_invoker"));
        let is_lender =
            (object.class == Class::View && !object.is_builtin() && !is_invoker) || past.is_security_definer(object);
        if !is_lender || past.is_privileged() {
            return true;
        }

        let lends = past.check_lends(object).is_ok();
        if depth == MAX_LENDER_DEPTH || !(lends || object.class == Class::View) {
            return false;
        }
        let owner = self.draft.protection(object).owner;
        let mut relations = past.relations_read_by(object).into_iter().filter_map(|id| self.past.securable(id));
        relations.all(|relation| {
            (lends || past.sees_all_rows(&relation))
                && self.shows_no_more_columns(past, (owner, lends), &relation)
                && self.shows_no_more(past, owner, &relation, depth + 1)
        })
    }

    /// Returns whether the past shows the reader all columns of a relation that a lender's `owner` reads in the branch.
    fn shows_no_more_columns(&self, past: PastReader<'_>, (owner, lends): (u32, bool), relation: &Securable) -> bool {
        let may_select =
            |past: PastReader<'_>, role, column| past.held_on_column(role, relation, column) & acl::SELECT != 0;
        let reads_all = self.original.today.acts_as(owner, READ_ALL_DATA);

        self.past.columns_of(relation).into_iter().all(|(column, _)| {
            let is_read = reads_all || may_select(self.reader(owner), owner, column);
            !is_read || (may_select(past, owner, column) && (lends || may_select(past, past.reader, column)))
        })
    }
}

impl CatalogSnapshot {
    /// Returns a large object's metadata for the branch that has this [catalog](BranchRights::catalog), from its version
    /// of the branch's time and its `last_version`.
    pub fn large_object_in_branch(&self, then: Metadata, last_version: LastVersion) -> Metadata {
        let is_live = matches!(last_version, LastVersion::Live(_));
        let (LastVersion::Live(last) | LastVersion::Deleted(last)) = last_version;
        let Some([past, present]) = self.then_and_today() else {
            return Metadata { length: then.length, rewound: None, ..last };
        };

        let allowed = |role: u32| {
            let is_allowed = |privilege: &Privileges| {
                last.grants(present, role, *privilege)
                    && (then.grants(past, role, *privilege) || present.has_past_privilege(role))
            };
            [acl::SELECT, acl::UPDATE].into_iter().filter(is_allowed).sum()
        };
        let filter = AclFilter { then: past, today: present };
        let acl = last.acl.as_ref().filter(|_| is_live).map(|acl| filter.narrow(acl, last.owner, &allowed));

        let rewound = (acl != last.acl).then(|| Box::new(Grants { acl: last.acl, ..Grants::default() }));
        Metadata { owner: last.owner, acl, rewound, ..then }
    }
}
