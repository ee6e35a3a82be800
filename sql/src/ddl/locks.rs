//! Which tables a change of the schema locks, and how: as PostgreSQL does. PURE.
//!
//! Names that mean nothing lock nothing: the statement itself says so, or skips them.

use sqlparser::ast::{
    AlterColumnOperation, AlterTable, AlterTableOperation, CascadeOption, ColumnOption, CreateTable, Expr, ObjectName,
    Statement, TableConstraint,
};

use catalog::{
    CatalogSnapshot, Entity, Table, TableDescriptor,
    access::Securable,
    acl,
    dependency::Closure,
    name::{RelationName, folded},
    table_locks::Mode,
};
use pg::{ObjectKind, TableAction, TableChange};

use super::{alter, drop::Request, family};

/// Ids of tables and how they are locked, in the order of the statement.
pub fn of(statement: &Statement, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let mut locks = Locks { catalog, found: Vec::new() };
    match statement {
        Statement::CreateTable(create) => locks.create_table(create),
        Statement::CreateIndex(create) => {
            let mode = if create.concurrently { Mode::ShareUpdateExclusive } else { Mode::Share };
            locks.named(&create.table_name, mode);
        }
        Statement::Truncate(truncate) => {
            let cascade = matches!(truncate.cascade, Some(CascadeOption::Cascade));
            truncate.table_names.iter().for_each(|target| locks.truncate(&target.name, cascade));
        }
        Statement::AlterTable(alter) => locks.alter(alter),

        _ => {}
    }
    locks.found
}

/// The table of a statement that may copy rows while others write them: one ALTER COLUMN TYPE of a table without heirs.
///
/// The copy finds rows again by their keys, so a key column may only be cast. A NOT VALID check would refuse old rows that change.
pub fn online(statement: &Statement, catalog: &CatalogSnapshot) -> Option<u32> {
    let Statement::AlterTable(alter) = statement else { return None };
    let [AlterTableOperation::AlterColumn { column_name, op: AlterColumnOperation::SetDataType { using, .. } }] =
        &alter.operations[..]
    else {
        return None;
    };
    let table = Locks { catalog, found: Vec::new() }.table(&alter.name)?;
    let is_cast = match using {
        Some(Expr::Cast { expr, .. }) => {
            matches!(&**expr, Expr::Identifier(name) if folded(name) == folded(column_name))
        }
        other => other.is_none(),
    };
    let keeps_keys = is_cast || !table.key.contains(&table.position(&folded(column_name))?);
    let is_checked = table.checks.iter().all(|check| !check.not_valid);
    (keeps_keys && is_checked && table.family.children.is_empty() && !table.is_temporary()).then_some(table.id)
}

/// The locks of an action that the crate `pg` has read.
pub fn of_action(action: &TableAction, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let mut locks = Locks { catalog, found: Vec::new() };
    let find = |(schema, name): &pg::TableName| catalog.resolve(schema.as_deref(), name).ok();
    let of_index = || catalog.table_of_index(action.table.0.as_deref(), &action.table.1);
    match (find(&action.table).or_else(of_index), &action.change) {
        (None, _) | (_, TableChange::AttachIndex(_)) => {}
        (Some(table), TableChange::Hint(_) | TableChange::RenameIndex(_)) => {
            locks.add(table.id, Mode::ShareUpdateExclusive)
        }
        (Some(table), TableChange::Switch(..)) => locks.below(table.id, Mode::ShareRowExclusive),
        (Some(table), change) if let Some(other) = change.other().and_then(find) => {
            locks.parent(table);
            locks.below(other.id, Mode::AccessExclusive);
        }
        (Some(table), _) => locks.below(table.id, Mode::AccessExclusive),
    }
    locks.found
}

/// The locks of a DROP: on each table that goes or changes.
pub fn of_drop(request: &Request, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let mut locks = Locks { catalog, found: Vec::new() };
    locks.dropped(request);
    locks.found
}

/// The same of a statement about other objects. A trigger comes between two writers of its table.
pub fn of_definition(sql: &str, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    if let Some(alter) = super::stored_type::AlterStoredType::of(sql) {
        return alter.locks(catalog);
    }
    let name = pg::parse(sql).ok().and_then(|mut all| all.pop()?.triggered_table());
    let table = name.and_then(|(schema, name)| catalog.resolve(schema.as_deref(), &name).ok());
    // The statement itself refuses a user without the privilege.
    let is_allowed = |table: &&Table| {
        let object = Securable::table(table);
        catalog.check_owner(&object).or_else(|_| catalog.check(&object, acl::TRIGGER)).is_ok()
    };
    let members = table.filter(is_allowed).into_iter().flat_map(|table| catalog.with_partitions(table.id));
    members.map(|member| (member.id, Mode::ShareRowExclusive)).collect()
}

struct Locks<'a> {
    catalog: &'a CatalogSnapshot,
    found: Vec<(u32, Mode)>,
}

impl<'a> Locks<'a> {
    fn add(&mut self, table: u32, mode: Mode) {
        if !self.found.contains(&(table, mode)) {
            self.found.push((table, mode));
        }
    }

    /// A table and its partitions.
    fn whole(&mut self, table: u32, mode: Mode) {
        self.catalog.with_partitions(table).iter().for_each(|member| self.add(member.id, mode));
    }

    fn table(&self, name: &ObjectName) -> Option<&'a Table> {
        let name = RelationName::new(name).ok()?;
        self.catalog.resolve(name.schema.as_deref(), &name.name).ok()
    }

    fn named(&mut self, name: &ObjectName, mode: Mode) -> Option<&'a Table> {
        let table = self.table(name)?;
        self.whole(table.id, mode);
        Some(table)
    }

    /// A table that gets or loses an heir. Its default partition changes, and the tables that it references get a referrer.
    fn parent(&mut self, table: &TableDescriptor) {
        self.add(table.id, Mode::AccessExclusive);
        self.defaults(table);
        table.foreign_keys.iter().for_each(|key| self.whole(key.parent, Mode::ShareRowExclusive));
    }

    /// The default partition of a table, with all below it.
    fn defaults(&mut self, table: &TableDescriptor) {
        let children = table.family.children.iter().filter_map(|id| self.catalog.by_id(*id));
        children
            .filter(|child| family::is_default(child))
            .for_each(|default| self.below(default.id, Mode::AccessExclusive));
    }

    /// A table, its partitions, and those that inherit from it.
    fn below(&mut self, table: u32, mode: Mode) {
        self.catalog.descendants(table).iter().for_each(|member| self.add(member.id, mode));
    }

    fn create_table(&mut self, create: &CreateTable) {
        for parent in create.inherits.iter().flatten().chain(&create.partition_of) {
            self.table(parent).into_iter().for_each(|parent| self.parent(parent));
        }
        let constraints = create.constraints.iter().filter_map(|constraint| match constraint {
            TableConstraint::ForeignKey(key) => Some(&key.foreign_table),
            _ => None,
        });
        let options = create.columns.iter().flat_map(|column| &column.options);
        let columns = options.filter_map(|option| match &option.option {
            ColumnOption::ForeignKey(key) => Some(&key.foreign_table),
            _ => None,
        });
        for parent in constraints.chain(columns) {
            self.named(parent, Mode::ShareRowExclusive);
        }
    }

    /// The named tables come first, so that two statements lock them in the order of their texts.
    fn dropped(&mut self, request: &Request) {
        let catalog = self.catalog;
        let Ok(closure) = Closure::of(catalog, &request.named) else { return };
        for address in request.named.iter().copied().chain(closure.addresses().rev()) {
            let Some(entity) = catalog.entity(address) else { continue };
            entity.table().into_iter().for_each(|table| self.add(table.id, Mode::AccessExclusive));
            match entity {
                Entity::Table(table) => {
                    for parent in table.family.parents.iter().filter_map(|id| catalog.by_id(*id)) {
                        self.add(parent.id, Mode::AccessExclusive);
                        self.defaults(parent);
                    }
                }
                // Foreign keys name the columns of their parent by position.
                Entity::Column(table, _) => self.children(table),
                Entity::Constraint(table, name) => {
                    let keys = table.foreign_keys.iter().filter(|key| key.name == name);
                    keys.for_each(|key| self.whole(key.parent, Mode::AccessExclusive));
                }
                Entity::Object(object) if matches!(object.kind, ObjectKind::Trigger | ObjectKind::Rule) => {
                    object.rule_of.into_iter().for_each(|table| self.whole(table, Mode::ShareRowExclusive));
                }
                _ => {}
            }
        }
    }

    fn children(&mut self, table: &TableDescriptor) {
        table.family.referrers.iter().for_each(|child| self.add(*child, Mode::AccessExclusive));
    }

    fn truncate(&mut self, name: &ObjectName, cascade: bool) {
        let mut reached: Vec<&Table> = self.named(name, Mode::AccessExclusive).into_iter().collect();
        for member in reached.first().map_or_else(Vec::new, |table| self.catalog.descendants(table.id)) {
            self.add(member.id, Mode::AccessExclusive);
        }
        let mut at = 0;
        while let Some(table) = reached.get(at).copied().filter(|_| cascade) {
            at += 1;
            for child in table.family.referrers.iter().filter_map(|id| self.catalog.by_id(*id)) {
                if !reached.iter().any(|known| known.id == child.id) {
                    reached.push(child);
                    self.add(child.id, Mode::AccessExclusive);
                }
            }
        }
    }

    fn alter(&mut self, alter: &AlterTable) {
        let Some(table) = self.table(&alter.name) else { return };
        self.catalog.descendants(table.id).iter().skip(1).for_each(|heir| self.add(heir.id, Mode::AccessExclusive));
        for operation in &alter.operations {
            match operation {
                AlterTableOperation::AddConstraint { constraint: TableConstraint::ForeignKey(key), .. } => {
                    self.add(table.id, Mode::ShareRowExclusive);
                    self.named(&key.foreign_table, Mode::ShareRowExclusive);
                }
                AlterTableOperation::ValidateConstraint { name } => {
                    self.add(table.id, Mode::ShareUpdateExclusive);
                    let name = folded(name);
                    let key = table.foreign_keys.iter().find(|key| key.name == name);
                    key.into_iter().for_each(|key| self.whole(key.parent, Mode::RowShare));
                }
                AlterTableOperation::DropConstraint { .. } | AlterTableOperation::DropColumn { .. } => {
                    self.add(table.id, Mode::AccessExclusive);
                    alter::dropped_by(table, operation).iter().flatten().for_each(|request| self.dropped(request));
                }
                AlterTableOperation::AddColumn { column_def, .. } => {
                    self.add(table.id, Mode::AccessExclusive);
                    for option in &column_def.options {
                        if let ColumnOption::ForeignKey(key) = &option.option {
                            self.named(&key.foreign_table, Mode::ShareRowExclusive);
                        }
                    }
                }
                // Constraints on both sides may go, and name columns by their places.
                AlterTableOperation::AddConstraint {
                    constraint: TableConstraint::PrimaryKey(_) | TableConstraint::PrimaryKeyUsingIndex(_),
                    ..
                } => {
                    self.add(table.id, Mode::AccessExclusive);
                    self.children(table);
                }
                _ => self.add(table.id, Mode::AccessExclusive),
            }
        }
    }
}
