//! What event triggers learn about a DDL command that has run: the rows of `pg_event_trigger_ddl_commands()` and of
//! `pg_event_trigger_dropped_objects()`. They are derived from the catalogs before and after it. Pure logic, without
//! I/O.

use std::sync::Arc;

use analyzer::ddl::{CommandSubject, DdlCommand, ObjectReference};
use catalog::{
    Address, CatalogSnapshot, Table,
    dependency::{DropClosure, index_tree, partition_members},
    descriptor::TEMPORARY,
    error::SqlResult,
    oids,
};
use pg::{
    ObjectKind, Rows, Value,
    catalog::{PG_ATTRDEF, PG_OPFAMILY, PG_POLICY, PG_TRIGGER},
    maintenance::ReindexScope,
};
use system::{
    access::privileges,
    object_address::{ObjectIdentity, address_values, identify, resolve},
};

/// A DDL command that has run.
pub struct ExecutedCommand {
    /// The command's tag and names.
    pub command: DdlCommand,
    /// True for CREATE OR REPLACE.
    pub replaces: bool,
    /// The catalog before the command.
    pub before: Arc<CatalogSnapshot>,
    /// The catalog after the command.
    pub after: Arc<CatalogSnapshot>,
    /// The ids of the tables, sequences and objects that the transaction has created or changed so far, ascending.
    pub written: Vec<u32>,
}

/// The objects that a DDL command has dropped.
pub struct DroppedObjects {
    /// The catalog before the command.
    catalog: Arc<CatalogSnapshot>,
    /// Each object, with whether the command names it, and whether it has a normal dependency on a dropped object.
    objects: Vec<(Address, bool, bool)>,
}

/// The command tag and the object of a row of `pg_event_trigger_ddl_commands()`.
pub type CommandRow = (&'static str, Address);

/// Returns an object's schema, with `pg_temp` for a temporary one.
fn schema_value(schema: Option<&String>) -> Value {
    schema.map_or(Value::Null, |name| Value::text(if name.starts_with(TEMPORARY) { "pg_temp" } else { name.as_str() }))
}

impl ExecutedCommand {
    /// Returns the rows of `pg_event_trigger_ddl_commands()`, with the names that the objects have in `now`. The column
    /// `command` is NULL, as only C code could read it.
    pub fn rows(&self, now: &Arc<CatalogSnapshot>) -> SqlResult<Rows> {
        let in_extension = self.before.running_extension().is_some();
        let row = |address: [Value; 3], tag: &str, kind: String, [schema, identity]: [Value; 2]| -> Vec<Value> {
            let fields =
                [Value::text(tag), Value::Text(kind), schema, identity, Value::Bool(in_extension), Value::Null];
            address.into_iter().chain(fields).collect()
        };

        if let CommandSubject::Privileges(kind) = self.command.subject {
            let nowhere = [Value::Null, Value::Null, Value::Null];
            return Ok(vec![row(nowhere, self.command.tag, kind.to_owned(), [Value::Null, Value::Null])]);
        }

        let mut rows = Rows::new();
        for (tag, address) in self.command_rows() {
            if let (kind, Some(identity)) = identify(now, address)? {
                let names = [schema_value(identity.schema.as_ref()), Value::Text(identity.text)];
                rows.push(row(address_values(address), tag, kind, names));
            }
        }
        Ok(rows)
    }

    fn created_ids(&self) -> impl Iterator<Item = u32> {
        self.written.iter().copied().filter(|id| !self.before.has(*id))
    }

    /// Returns the steps in which PostgreSQL runs the command. For example, CREATE TABLE creates the sequences of its
    /// serial columns first, and its indexes afterwards.
    pub fn command_rows(&self) -> Vec<CommandRow> {
        let tag = self.command.tag;
        let addresses = match &self.command.subject {
            CommandSubject::Dropped | CommandSubject::Privileges(_) => Vec::new(),
            CommandSubject::Indexes(scope) => self.reindex_rows(scope),
            CommandSubject::Altered(name) => Vec::from_iter(resolve(&self.before, name).ok().map(|table| (tag, table))),
            CommandSubject::Created(Some(table)) if tag == "CREATE INDEX" => Vec::from_iter(self.new_index_row(table)),
            CommandSubject::Created(name) => self.create_rows(name.as_ref()),
        };

        if !matches!(tag, "CREATE TABLE" | "ALTER TABLE") {
            return addresses;
        }

        let sequences = Vec::from_iter(self.written.iter().filter_map(|id| self.after.sequence(*id)));
        let step = |tag: &'static str, id: u32| (tag, Address::relation(id));
        let new = || sequences.iter().filter(|sequence| !self.before.has(sequence.id));
        let altered =
            sequences.iter().filter(|now| self.before.sequence(now.id).is_some_and(|old| old.options != now.options));
        (new().map(|sequence| step("CREATE SEQUENCE", sequence.id)))
            .chain(altered.map(|sequence| step("ALTER SEQUENCE", sequence.id)))
            .chain(addresses)
            .chain(new().map(|sequence| step("ALTER SEQUENCE", sequence.id)))
            .collect()
    }

    /// Returns a step for each index that REINDEX has rebuilt. Those of partitioned tables have no entries.
    fn reindex_rows(&self, scope: &ReindexScope) -> Vec<CommandRow> {
        let catalog = &*self.after;
        // For REINDEX INDEX: the id of each table with that of its index.
        let mut chosen = Vec::new();
        let tables: Vec<&Table> = match scope {
            ReindexScope::Index((schema, name)) => {
                let Some(table) = catalog.table_of_index(schema.as_deref(), name) else { return Vec::new() };
                chosen.extend(table.index_id(name).into_iter().flat_map(|index| index_tree(catalog, table, index)));
                catalog.with_partitions(table.id)
            }
            ReindexScope::Table((schema, name)) => {
                catalog.resolve(schema.as_deref(), name).map_or(Vec::new(), |table| catalog.with_partitions(table.id))
            }
            ReindexScope::Schema(name) => catalog.members_of(name).iter().filter_map(|id| catalog.by_id(*id)).collect(),
            ReindexScope::Database(_) => catalog.tables().filter(|table| !catalog.is_other_temporary(table)).collect(),
            ReindexScope::System(_) => Vec::new(),
        };

        let mut rows = Vec::new();
        for table in tables.into_iter().filter(|table| table.family.partitioned_by.is_none()) {
            for (oid, name) in oids::indexes(table) {
                if chosen.is_empty() || table.index_id(name).is_some_and(|index| chosen.contains(&(table.id, index))) {
                    rows.push((self.command.tag, Address::relation(oid)));
                }
            }
        }
        rows
    }

    fn new_index_row(&self, table: &ObjectReference) -> Option<CommandRow> {
        let id = resolve(&self.after, table).ok()?.oid;
        let (old, now) = self.before.by_id(id).zip(self.after.by_id(id))?;
        let new = oids::indexes(now)
            .map(|(oid, _)| oid)
            .filter(|oid| oids::indexes(old).all(|(candidate, _)| candidate != *oid));
        new.max_by_key(|oid| pg::oids::drawn_after(id, *oid)).map(|oid| (self.command.tag, Address::relation(oid)))
    }

    /// Returns the steps of a CREATE. `name` is the object that it may have replaced instead.
    fn create_rows(&self, name: Option<&ObjectReference>) -> Vec<CommandRow> {
        let tag = self.command.tag;
        let after = &self.after;
        let is_reported = |kind: ObjectKind| match tag {
            "CREATE SCHEMA" => kind == ObjectKind::Schema,
            "CREATE EXTENSION" => kind == ObjectKind::Extension,
            _ => !matches!(kind, ObjectKind::Query | ObjectKind::Condition | ObjectKind::Note),
        };

        if !matches!(tag, "CREATE SCHEMA" | "CREATE EXTENSION")
            && let Some(table) = self.created_ids().find_map(|id| after.by_id(id))
        {
            return self.create_table_rows(table);
        }

        let is_own = |id: &u32| after.object(*id).map_or(tag == "CREATE SEQUENCE", |object| is_reported(object.kind));
        let mut ids = Vec::from_iter(self.created_ids().filter(is_own));
        ids.sort_by_key(|id| after.object(*id).is_some_and(|object| object.kind == ObjectKind::Publication));

        let mut steps = Vec::new();
        for addresses in ids.into_iter().filter_map(|id| after.addresses(id).ok()) {
            // An operator class may bring its own family.
            let step = |address: &Address| {
                let tag = if address.class == PG_OPFAMILY { "CREATE OPERATOR FAMILY" } else { tag };
                (tag, *address)
            };
            steps.extend(addresses.first().map(step));
        }

        let name = name.filter(|name| steps.is_empty() && (self.replaces || resolve(&self.before, name).is_err()));
        if let Some(resolved) = name.and_then(|name| resolve(after, name).ok()) {
            // PostgreSQL replaces a view in two steps: first its columns and options, then its query.
            steps.extend(std::iter::repeat_n((tag, resolved), if tag == "CREATE VIEW" { 2 } else { 1 }));
        }
        steps
    }

    /// Returns the steps of CREATE TABLE: the table, then the indexes and foreign keys that it has not inherited.
    fn create_table_rows(&self, table: &Table) -> Vec<CommandRow> {
        let members = partition_members(&self.after, table);
        let is_own = |oid: &u32| members.iter().all(|member| member.own.oid != *oid);
        let indexes = oids::indexes(table).map(|(oid, _)| oid).filter(is_own);
        let has_keys = table.foreign_keys.iter().any(|key| is_own(&key.id));
        std::iter::once((self.command.tag, table.address()))
            .chain(indexes.map(|oid| ("CREATE INDEX", Address::relation(oid))))
            .chain(has_keys.then(|| ("ALTER TABLE", table.address())))
            .collect()
    }

    /// Returns everything that the command has dropped. `targets` are the objects of DROP or DROP OWNED.
    pub fn dropped(&self, mut targets: Vec<Address>) -> DroppedObjects {
        let before = &self.before;
        let after = &self.after;

        // A dropped column stays in `pg_attribute` under another name.
        let identity = |catalog, address: &Address| identify(catalog, *address).ok()?.1.map(|object| object.text);
        let is_gone = |address: &Address| identity(after, address) != identity(before, address);
        let parts = self.command.dropped_parts.iter().flat_map(|part| self.names_with_descendants(part));
        targets.extend(parts.filter_map(|part| resolve(before, &part).ok()).filter(is_gone));
        if self.command.tag == "ALTER PUBLICATION" {
            let members = before.of_kind(ObjectKind::PublishedTable).chain(before.of_kind(ObjectKind::PublishedSchema));
            targets.extend(members.filter(|member| !after.has(member.id)).filter_map(|member| member.own_address()));
        }

        let objects = match DropClosure::of(before, &targets) {
            Ok(closure) => {
                let addresses = closure
                    .addresses()
                    .rev()
                    .filter(|candidate| candidate.column == 0 || !closure.has(candidate.whole()));
                addresses
                    .map(|address| (address, targets.contains(&address), closure.is_normal_dependent(address)))
                    .collect()
            }
            Err(_) => targets.iter().map(|address| (*address, true, false)).collect(),
        };
        DroppedObjects { catalog: Arc::clone(before), objects }
    }

    /// Returns the name of a part of a table, and the names of the same part in the table's descendants.
    fn names_with_descendants(&self, part: &ObjectReference) -> Vec<ObjectReference> {
        let table = match &part.names[..] {
            [table, _] => self.before.resolve(None, table).ok(),
            [schema, table, _] => self.before.resolve(Some(schema.as_str()), table).ok(),
            _ => None,
        };
        let below = table.into_iter().flat_map(|table| self.before.descendants(table.id)).skip(1);
        let names = below
            .filter_map(|member| Some(vec![member.schema.clone(), member.name.clone(), part.names.last()?.clone()]));
        std::iter::once(part.clone()).chain(names.map(|names| ObjectReference::new(&part.kind, names))).collect()
    }
}

impl DroppedObjects {
    /// Returns true if the command has dropped nothing.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// Returns the objects in the order of [`Self::rows`].
    pub fn addresses(&self) -> impl Iterator<Item = Address> {
        self.objects.iter().map(|(address, ..)| *address)
    }

    /// Returns the rows of `pg_event_trigger_dropped_objects()`.
    pub fn rows(&self) -> SqlResult<Rows> {
        let mut rows = Rows::new();
        for (address, is_original, is_normal) in self.objects.iter().copied() {
            let (kind, Some(ObjectIdentity { schema, name, text, names, arguments })) =
                identify(&self.catalog, address)?
            else {
                continue;
            };

            let is_of_table = matches!(address.class, PG_ATTRDEF | PG_POLICY | PG_TRIGGER);
            let schema = schema_value(if is_of_table { names.first() } else { schema.as_ref() });
            let flags = [is_original, is_normal, schema.as_str() == Some("pg_temp")].map(Value::Bool);
            let name = name.filter(|_| address.column == 0).map_or(Value::Null, Value::Text);
            let lists = [names, arguments].map(|list| privileges::array(list.into_iter()));
            let fields = [Value::Text(kind), schema, name, Value::Text(text)];
            rows.push(address_values(address).into_iter().chain(flags).chain(fields).chain(lists).collect());
        }
        Ok(rows)
    }
}
