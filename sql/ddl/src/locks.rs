//! Determines the table locks of a DDL statement, with the same modes as PostgreSQL. Pure logic, without I/O.
//!
//! An unknown name locks nothing. The statement itself reports or skips it.

use std::collections::BTreeSet;

use analyzer::ddl::{
    AlterAction, AlterTable, ColumnAction, Constraint, CreateTable, Ddl, DetachMode, ExpressionForm, Hint, TableTarget,
};
use catalog::{
    CatalogSnapshot, Entity, Sequence, Table, TableDescriptor, dependency::DropClosure, descriptor::TEMPORARY,
    name::RelationName, role::acl, table_locks::Mode,
};
use pg::{ObjectKind, ParsedStatement, SessionSnapshot, ast::Node, catalog::with_current};

use super::{drop::Request, partition};
use crate::table::{alter, alter_table};

/// Returns the ids of the tables and sequences to lock, with their modes, in statement order.
pub fn of(statement: &Ddl, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let mut locks = LockCollector::new(catalog);
    match statement {
        Ddl::CreateTable(create) => locks.lock_for_create_table(create),
        Ddl::CreateIndex(create) => {
            let mode = if create.concurrently { Mode::ShareUpdateExclusive } else { Mode::Share };
            locks.lock_by_name(&create.table, mode);
        }
        Ddl::Truncate(truncate) => {
            for target in &truncate.tables {
                locks.lock_for_truncate(target, truncate.cascade);
            }
            if truncate.restart_identity {
                let truncated = locks.locks.iter().filter(|(_, mode)| *mode == Mode::AccessExclusive);
                for sequence in Vec::from_iter(truncated.flat_map(|(id, _)| catalog.owned_sequences(*id))) {
                    locks.lock_sequence(sequence, Mode::AccessExclusive);
                }
            }
        }
        Ddl::AlterTable(alter) => locks.lock_for_alter(alter),
        Ddl::AlterSequence(alter) => locks.lock_sequence_by_name(&alter.name, Mode::ShareRowExclusive),
        Ddl::RebuildKeys(name) => _ = locks.lock_by_name(name, Mode::AccessExclusive),
        Ddl::CreateSequence(_) => {}
    }
    locks.locks
}

/// Returns the id of the statement's table if it can be rewritten online, while other sessions write to it. That
/// requires:
///
/// - a single ALTER COLUMN TYPE, on a table without children;
/// - for a primary key column, at most a plain cast in USING, because old and new rows are matched by key;
/// - no NOT VALID check, because copying a concurrently updated row would fail if the row violates it.
pub fn online(statement: &Ddl, catalog: &CatalogSnapshot) -> Option<u32> {
    let Ddl::AlterTable(alter) = statement else { return None };
    let [AlterAction::AlterColumn(name, ColumnAction::SetType { using, collation, .. })] = &alter.actions[..] else {
        return None;
    };
    let table = alter_table::table(catalog, alter)?;

    let is_cast =
        using.as_ref().is_none_or(|using| matches!(&using.form, ExpressionForm::ColumnCast(cast) if cast == name));
    // Keys under a nondeterministic collation do not contain their texts.
    let merges =
        table.key.iter().any(|at| table.columns[*at].collator.is_some_and(|collator| !collator.is_deterministic()));
    let keeps_keys = !merges && ((is_cast && collation.is_none()) || !table.key.contains(&table.position(name)?));

    // An online rewrite copies concurrent changes outside of any session. So no constraint or index expression may need
    // a session for its evaluation.
    let is_checked =
        table.checks.iter().all(|check| !check.not_valid) && !table.family.callable.has_session_expression();
    (keeps_keys && is_checked && table.family.children.is_empty() && !table.is_temporary()).then_some(table.id)
}

/// Returns the table locks with which an [`online`] rewrite begins, or none for any other statement.
pub fn of_online(statement: &Ddl, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let Some(table) = online(statement, catalog) else { return Vec::new() };
    let other_locks = of(statement, catalog).into_iter().filter(|(id, _)| *id != table);
    [(table, Mode::ShareUpdateExclusive)].into_iter().chain(other_locks).collect()
}

/// Returns the table locks that a DROP needs: one on each table that it drops or changes.
pub fn of_drop(request: &Request, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let mut locks = LockCollector::new(catalog);
    locks.lock_for_drop(request);
    locks.locks
}

/// Returns the table locks for DDL on a type, view, rule, trigger, statistics object or function: one on the relation
/// that it changes, and one on each relation that it names.
pub fn of_definition(sql: &str, catalog: &CatalogSnapshot, session: &SessionSnapshot) -> Vec<(u32, Mode)> {
    if let Some(alter) = crate::object::stored_type::AlterStoredType::of(sql) {
        return alter.locks(catalog);
    }

    let Some(parsed) = pg::parse(sql).ok().and_then(|mut all| all.pop()) else { return Vec::new() };
    let shared = catalog.shared();
    let relations = with_current(&shared, || analyzer::define::relations_named(&shared, session, &parsed));
    let references = of_references(catalog, relations.iter().copied().filter_map(id_of_relation));

    // PostgreSQL locks a view only after what its query reads. Another order would add deadlocks.
    let mut locks = LockCollector::new(catalog);
    if matches!(parsed.node(), Node::ViewStmt(_)) {
        locks.add_all(&references);
    }
    locks.lock_for_definition(&parsed, &relations);
    locks.add_all(&references);
    locks.locks
}

/// Returns the locks of a definition that names the things with these ids: ACCESS SHARE on each table, view and
/// sequence among them.
pub fn of_references(catalog: &CatalogSnapshot, ids: impl IntoIterator<Item = u32>) -> Vec<(u32, Mode)> {
    let is_relation = |id: &u32| match catalog.object(*id) {
        Some(object) => object.kind == ObjectKind::View,
        None => catalog.has(*id),
    };
    ids.into_iter().filter(is_relation).map(|id| (id, Mode::AccessShare)).collect()
}

/// Returns the locks on the relations that the LIKE clauses of CREATE TABLE copy.
pub fn of_likes(create: &CreateTable, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let sources = create.likes.iter().filter_map(|like| catalog.securable_relation(&like.table.pair()).ok());
    of_references(catalog, sources.filter_map(|source| id_of_relation(source.oid)))
}

/// Returns the id of the user-defined relation with this oid.
fn id_of_relation(oid: u32) -> Option<u32> {
    pg::oids::is_user_defined(oid).then_some(oid)
}

struct LockCollector<'a> {
    catalog: &'a CatalogSnapshot,
    locks: Vec<(u32, Mode)>,
    /// The same locks, for lookups.
    known_locks: BTreeSet<(u32, Mode)>,
}

impl<'a> LockCollector<'a> {
    fn new(catalog: &'a CatalogSnapshot) -> Self {
        LockCollector { catalog, locks: Vec::new(), known_locks: BTreeSet::new() }
    }

    fn add(&mut self, table: u32, mode: Mode) {
        if self.known_locks.insert((table, mode)) {
            self.locks.push((table, mode));
        }
    }

    fn add_all(&mut self, locks: &[(u32, Mode)]) {
        for (table, mode) in locks {
            self.add(*table, *mode);
        }
    }

    fn lock_with_partitions(&mut self, table: u32, mode: Mode) {
        self.catalog.with_partitions(table).iter().for_each(|member| self.add(member.id, mode));
    }

    fn lock_by_name(&mut self, name: &RelationName, mode: Mode) -> Option<&'a Table> {
        let table = self.catalog.relation(name).ok()?;
        self.lock_with_partitions(table.id, mode);
        Some(table)
    }

    /// Locks a sequence, unless it is temporary and so private to the session.
    fn lock_sequence(&mut self, sequence: &Sequence, mode: Mode) {
        if !sequence.schema.starts_with(TEMPORARY) {
            self.add(sequence.id, mode);
        }
    }

    fn lock_sequence_by_name(&mut self, name: &RelationName, mode: Mode) {
        if let Ok(sequence) = self.catalog.resolve_sequence(name.schema.as_deref(), &name.name) {
            self.lock_sequence(sequence, mode);
        }
    }

    /// Locks a parent table that gains or loses a partition or an inheritance child.
    fn lock_parent(&mut self, table: &TableDescriptor) {
        self.add(table.id, Mode::AccessExclusive);
        self.lock_for_new_partition(table);
    }

    /// Locks the other tables that a new partition of `table` affects: the default partition, and the tables that the
    /// foreign keys of `table` reference.
    fn lock_for_new_partition(&mut self, table: &TableDescriptor) {
        self.lock_default_partition(table);
        table.foreign_keys.iter().for_each(|key| self.lock_with_partitions(key.parent, Mode::ShareRowExclusive));
    }

    /// Locks the default partition of `table`, including any subpartitions.
    fn lock_default_partition(&mut self, table: &TableDescriptor) {
        let children = table.family.children.iter().filter_map(|id| self.catalog.by_id(*id));
        children
            .filter(|child| partition::is_default(child))
            .for_each(|default| self.lock_with_descendants(default.id, Mode::AccessExclusive));
    }

    fn lock_with_descendants(&mut self, table: u32, mode: Mode) {
        self.catalog.descendants(table).iter().for_each(|member| self.add(member.id, mode));
    }

    /// Locks the relation that a statement about a view, rule, trigger or statistics object changes. `relations` has
    /// the oids of those that it names.
    fn lock_for_definition(&mut self, parsed: &ParsedStatement, relations: &[u32]) {
        let catalog = self.catalog;
        let name = parsed.triggered_table().or_else(|| parsed.altered_relation());
        let by_name = name.and_then(|name| catalog.securable_relation(&name).ok());
        let (relation, mode) = match parsed.node() {
            Node::CreateTrigStmt(_) => (by_name, Mode::ShareRowExclusive),
            Node::CreateStatsStmt(_) => {
                (relations.first().and_then(|oid| catalog.securable(*oid)), Mode::ShareUpdateExclusive)
            }
            _ => (by_name, Mode::AccessExclusive),
        };
        let Some(relation) = relation else { return };

        // Take no lock for a user without the privilege; the statement reports the error later.
        let may_add_trigger = mode == Mode::ShareRowExclusive && catalog.check(&relation, acl::TRIGGER).is_ok();
        if !may_add_trigger && catalog.check_owner(&relation).is_err() {
            return;
        }

        let Some(id) = id_of_relation(relation.oid) else { return };
        self.add(id, mode);
        if mode == Mode::ShareRowExclusive {
            self.lock_with_partitions(id, mode);
        }
    }

    fn lock_for_create_table(&mut self, create: &CreateTable) {
        let catalog = self.catalog;
        for parent in create.parents.iter().filter_map(|name| catalog.relation(name).ok()) {
            match parent.family.partitioned_by {
                Some(_) => self.lock_parent(parent),
                None => self.add(parent.id, Mode::ShareUpdateExclusive),
            }
        }
        self.lock_referenced_tables(&create.constraints);
    }

    /// Locks the tables that new foreign keys reference.
    fn lock_referenced_tables(&mut self, constraints: &[Constraint]) {
        for key in constraints.iter().filter_map(Constraint::foreign_key) {
            self.lock_by_name(&key.parent, Mode::ShareRowExclusive);
        }
    }

    /// Locks the tables that a DROP affects. The named ones come first, so that they are locked in statement order.
    fn lock_for_drop(&mut self, request: &Request) {
        let catalog = self.catalog;
        let Ok(closure) = DropClosure::of(catalog, &request.named) else { return };
        for address in request.named.iter().copied().chain(closure.addresses().rev()) {
            let Some(entity) = catalog.entity(address) else { continue };
            if let Some(table) = entity.table() {
                self.add(table.id, Mode::AccessExclusive);
            }

            match entity {
                Entity::Table(table) => {
                    for parent in table.family.parents.iter().filter_map(|id| catalog.by_id(*id)) {
                        self.add(parent.id, Mode::AccessExclusive);
                        self.lock_default_partition(parent);
                    }
                }
                // Foreign keys refer to columns by position, so dropping a column also changes the referencing tables.
                Entity::Column(table, _) => {
                    self.lock_referencing_tables(table);
                    self.lock_row_type_users(table.id);
                }
                Entity::Constraint(table, name) => {
                    for key in table.foreign_keys.iter().filter(|key| key.name == name) {
                        self.lock_with_partitions(key.parent, Mode::AccessExclusive);
                    }
                }
                Entity::Sequence(sequence) => self.lock_sequence(sequence, Mode::AccessExclusive),
                Entity::Object(view) if view.kind == ObjectKind::View => self.add(view.id, Mode::AccessExclusive),
                Entity::Object(object) if matches!(object.kind, ObjectKind::Trigger | ObjectKind::Rule) => {
                    if let Some(table) = object.rule_of {
                        self.lock_with_partitions(table, Mode::ShareRowExclusive);
                    }
                }
                _ => {}
            }
        }
    }

    /// Locks the tables that store values of the row type of a table or of its descendants.
    fn lock_row_type_users(&mut self, table: u32) {
        let catalog = self.catalog;
        for member in catalog.descendants(table) {
            crate::object::domain::columns(catalog, member.id)
                .for_each(|(user, _)| self.add(user.id, Mode::AccessExclusive));
        }
    }

    fn lock_referencing_tables(&mut self, table: &TableDescriptor) {
        table.family.referrers.iter().for_each(|child| self.add(*child, Mode::AccessExclusive));
    }

    /// Locks the tables on the other side of the foreign keys over a column whose values change. Their writers may go
    /// on, but two such changes would each be validated against the old values of the other.
    fn lock_foreign_key_partners(&mut self, table: &Table, column: &str) {
        let catalog = self.catalog;
        for member in catalog.descendants(table.id) {
            let Some(at) = member.position(column) else { continue };
            for key in member.foreign_keys.iter().filter(|key| key.columns.contains(&at)) {
                self.add(key.parent, Mode::ShareUpdateExclusive);
            }
            for (child, key) in catalog.keys_on(member) {
                if key.parent == member.id && key.referenced.contains(&at) {
                    self.add(child.id, Mode::ShareUpdateExclusive);
                }
            }
        }
    }

    fn lock_for_truncate(&mut self, target: &TableTarget, cascade: bool) {
        let Ok(table) = self.catalog.relation(&target.name) else { return };
        let mut tables = if target.only { vec![table] } else { self.catalog.visible_descendants(table.id) };
        for member in &tables {
            self.add(member.id, Mode::AccessExclusive);
        }
        if !cascade {
            return;
        }

        let mut seen_ids = BTreeSet::from_iter(tables.iter().map(|member| member.id));
        let mut at = 0;
        while let Some(table) = tables.get(at).copied() {
            at += 1;
            for child in table.family.referrers.iter().filter_map(|id| self.catalog.by_id(*id)) {
                if seen_ids.insert(child.id) {
                    tables.push(child);
                    self.add(child.id, Mode::AccessExclusive);
                }
            }
        }
    }

    fn lock_for_alter(&mut self, alter: &AlterTable) {
        let Some(table) = alter_table::table(self.catalog, alter) else {
            return self.lock_sequence_by_name(&alter.name, Mode::AccessExclusive);
        };

        // Lock the table in the strongest mode that any subcommand needs. Upgrading the lock later could deadlock.
        let mode = |action| alter_lock_mode(action, table.name != alter.name.name);
        if let Some(strongest) = alter.actions.iter().filter_map(mode).max() {
            self.add(table.id, strongest);
        }
        if let Some(strongest) = alter.actions.iter().filter(|action| action.recurses()).filter_map(mode).max() {
            self.lock_with_descendants(table.id, strongest);
        }

        let reshapes =
            |action: &AlterAction| matches!(action, AlterAction::AddColumn { .. } | AlterAction::DropColumn { .. });
        if alter.actions.iter().any(reshapes) {
            self.lock_row_type_users(table.id);
        }

        for action in &alter.actions {
            self.lock_for_subcommand(table, action);
        }
    }

    /// Locks the other tables and the sequences that a subcommand of ALTER TABLE on `table` affects.
    fn lock_for_subcommand(&mut self, table: &'a Table, action: &AlterAction) {
        self.lock_referenced_tables(action.constraints());
        // Adding a primary key removes the hidden row id column, which can shift other columns. Foreign keys refer
        // to columns by position, so lock the referencing tables too.
        if action.constraints().iter().any(|new| matches!(new, Constraint::Key(key) if key.primary)) {
            self.lock_referencing_tables(table);
        }

        match action {
            AlterAction::ValidateConstraint(name) => {
                if let Some(key) = table.foreign_keys.iter().find(|key| key.name == *name) {
                    self.lock_with_partitions(key.parent, Mode::RowShare);
                }
            }
            AlterAction::AlterConstraint(name, change) if change.enforced.is_some() => {
                if let Some(key) = table.foreign_keys.iter().find(|key| key.name == *name) {
                    self.lock_with_partitions(key.parent, Mode::ShareRowExclusive);
                }
            }
            AlterAction::DropConstraint { .. } | AlterAction::DropColumn { .. } => {
                alter::dropped_by(table, action).iter().for_each(|request| self.lock_for_drop(request))
            }
            AlterAction::AttachIndex(other) => {
                // The descriptors of the partition and of all tables above it may change.
                let catalog = self.catalog;
                let partition = catalog.table_of_index(other.schema.as_deref(), &other.name);
                let chain = Vec::from_iter(partition.into_iter().flat_map(|partition| catalog.upwards(partition.id)));
                for member in chain.into_iter().rev() {
                    self.add(member.id, Mode::ShareUpdateExclusive);
                }
            }
            AlterAction::AlterColumn(name, ColumnAction::SetType { .. } | ColumnAction::SetExpression(_)) => {
                self.lock_foreign_key_partners(table, name)
            }
            AlterAction::AlterColumn(name, change) => {
                let mode = match change {
                    ColumnAction::SetIdentity(_) => Mode::ShareRowExclusive,
                    ColumnAction::DropIdentity { .. } => Mode::AccessExclusive,
                    _ => return,
                };
                let column = table.columns.iter().find(|column| column.name == *name && column.identity.is_some());
                if let Some(sequence) = column.and_then(|column| self.catalog.sequence(column.sequence?)) {
                    self.lock_sequence(sequence, mode);
                }
            }
            AlterAction::Attach(partition, ..) => {
                self.lock_for_new_partition(table);
                self.lock_by_name(partition, Mode::AccessExclusive);
                let referrers = self.catalog.upwards(table.id).flat_map(|above| &above.family.referrers);
                let referrers = Vec::from_iter(referrers.copied());
                for child in referrers {
                    self.add(child, Mode::ShareRowExclusive);
                }
            }
            AlterAction::Detach { partition, mode: DetachMode::Concurrently } => {
                self.lock_by_name(partition, Mode::ShareUpdateExclusive);
                for child in &table.family.referrers {
                    self.add(*child, Mode::Share);
                }
            }
            AlterAction::Detach { partition, mode: DetachMode::Finalize } => {
                self.lock_by_name(partition, Mode::AccessExclusive);
                self.lock_default_partition(table);
            }
            AlterAction::Inherit(parent) if let Ok(parent) = self.catalog.relation(parent) => {
                self.add(parent.id, Mode::ShareUpdateExclusive)
            }
            _ if let Some(other) = action.relative().and_then(|name| self.catalog.relation(name).ok()) => {
                self.lock_parent(table);
                self.lock_with_descendants(other.id, Mode::AccessExclusive);
            }
            _ => {}
        }
    }
}

/// Returns the table lock mode that an ALTER subcommand needs, if any. `of_index` is true if the statement names an
/// index of the table rather than the table.
fn alter_lock_mode(action: &AlterAction, of_index: bool) -> Option<Mode> {
    Some(match action {
        AlterAction::AttachIndex(_) => return None,
        _ if of_index => Mode::ShareUpdateExclusive,
        AlterAction::Detach { mode: DetachMode::Concurrently | DetachMode::Finalize, .. }
        | AlterAction::Attach(..)
        | AlterAction::Hint(
            Hint::Parameters(_) | Hint::Statistics(..) | Hint::Cluster(_) | Hint::ColumnParameters(..),
        )
        | AlterAction::ValidateConstraint(_) => Mode::ShareUpdateExclusive,
        AlterAction::SwitchTriggers(..)
        | AlterAction::SwitchRule(..)
        | AlterAction::AddConstraint { constraint: Constraint::ForeignKey(_), .. } => Mode::ShareRowExclusive,
        _ => Mode::AccessExclusive,
    })
}
