//! Copies a database into a new one: for CREATE DATABASE … TEMPLATE (PostgreSQL manual, 23.3), and for the restore of
//! one database from a backup.
//!
//! ```text
//!   the original's catalog ──► new ids (`renumbering`), roles by name (`roles`) ──► the pending schema change
//!   its records (`records`) ─┬► rows ──► bulk loads under the new storage ids, deleted unless the change commits
//!                            └► sequence values, statistics, large objects ──► the change's own transaction
//! ```
//!
//! So the new database appears in one commit, and a failure leaves nothing behind.
//!
//! The original's user-defined types are never loaded, because the ids in a backup may mean other objects in this
//! cluster. Its rows are decoded with the copy's types, which have the same binary formats.

mod hash_partitions;
mod records;
mod renumbering;
mod roles;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Database, ObjectDescriptor, Roles, SequenceDescriptor, Table, TableDescriptor,
    access::Securable,
    database,
    descriptor::{TEMPORARY, record},
    error::{SqlError, SqlResult},
    large_object::{self, Metadata},
    role::{
        SettingDefault,
        protection::{Protection, ProtectionChange},
    },
    store::{self, COLUMN_STATISTICS, OBJECT_STATISTICS, PARTITIONED_ROWS, SAMPLES, SUMMARIES, statistics_key},
    types::FormatSettings,
    user_types,
};
use gateway::{Gateway, backend::Backend};
use kv::Txn;
use pg::ObjectKind;
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, table_prefix},
};
use table::{
    codec::Xmin,
    statistics::{Summary, column, object::Definition},
};

use self::{renumbering::ObjectIdMap, roles::RoleMapping};
use crate::{
    PendingDdl,
    table::rewrite::{Rewrite, RowCopier, Source, convert_missing_value},
};

pub use self::records::{RecordCursor, RecordSource, Records};

/// Where the original of a copy is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceKind {
    /// It is a database of this cluster, which no session may be using.
    Template,
    /// It is in a backup, possibly of another cluster.
    Backup,
}

/// The database to copy.
#[derive(Clone, Copy)]
pub struct SourceDatabase<'a> {
    /// The catalog of all databases of its cluster.
    pub all: &'a CatalogSnapshot,
    /// The database, as that catalog has it.
    pub database: &'a Database,
    /// Whether it is a template or in a backup.
    pub kind: SourceKind,
}

/// A record of the system tables that belongs to the database. Each variant names the owner of the record's copy.
#[derive(Clone, Copy)]
enum SystemRecord {
    /// The state of the sequence with this id.
    SequenceValue(u32),
    /// The summary statistics of the table with this id.
    Summary(u32),
    /// The column statistics of the table with this id.
    Columns(u32),
    /// The data of the statistics object with this id.
    Object(u32),
    /// The row count of the partitioned table with this id.
    RowCount(u32),
}

/// The state of a running copy.
struct DatabaseCopy<'a> {
    gateway: &'a Gateway,
    backend: &'a Backend,
    /// The transaction that commits the new database.
    txn: &'a Txn,
    pending: &'a mut PendingDdl,
    source: SourceDatabase<'a>,
    new_database: &'a Database,
    /// The original's catalog.
    source_catalog: CatalogSnapshot,
    /// The catalog of the new database.
    new_catalog: CatalogSnapshot,
    ids: Arc<ObjectIdMap>,
    roles: RoleMapping<'a>,
}

/// Copies `original`, whose keys and values `records` has, into the database `new`. `pending` has created that
/// database, and `txn` will commit it. Returns the names of the roles that the copy needs and that it had to create.
///
/// Temporary objects are left out. So are subscriptions, whose copies would compete for the publisher's slot.
pub async fn copy(
    (gateway, backend, txn): (&Gateway, &Backend, &Txn),
    pending: &mut PendingDdl,
    (original, records): (SourceDatabase<'_>, &mut dyn RecordSource),
    new: &Database,
) -> SqlResult<Vec<String>> {
    let mut old = original.all.of_database(original.database.id);
    let mut copy = pending.catalog.of_database(new.id);
    for id in Vec::from_iter(old.of_kind(ObjectKind::Subscription).map(|subscription| subscription.id)) {
        old.remove_object(id);
    }
    copy.private = true;
    for table in old.tables() {
        table.check_collator_versions()?;
    }

    let ids = Arc::new(ObjectIdMap::new(gateway, &old).await?);
    let roles = RoleMapping::new(original.all.roles(), pending.catalog.roles());
    let mut job = DatabaseCopy {
        gateway,
        backend,
        txn,
        pending,
        source: original,
        new_database: new,
        source_catalog: old,
        new_catalog: copy,
        ids,
        roles,
    };

    job.copy_protections().await?;
    if original.kind == SourceKind::Backup {
        job.copy_properties();
    }
    job.copy_definitions();
    job.copy_records(records).await?;
    Ok(job.roles.created)
}

fn is_permanent(schema: &str) -> bool {
    !schema.starts_with(TEMPORARY)
}

fn single_key_range(key: &Bytes) -> KeyRange {
    KeyRange::new(key.clone(), [&key[..], &[0]].concat())
}

impl DatabaseCopy<'_> {
    /// Returns the original's permanent tables, in the order of their keys.
    fn tables(&self) -> Vec<Table> {
        let mut tables =
            Vec::from_iter(self.source_catalog.tables().filter(|table| is_permanent(&table.schema)).cloned());
        tables.sort_by_key(|table| table.storage_id);
        tables
    }

    /// Copies owners, privileges and policies.
    async fn copy_protections(&mut self) -> SqlResult<()> {
        let SourceDatabase { all, database, kind } = self.source;
        let securable = Securable::database(self.new_database);
        let of_database = all.protection(&Securable::database(database));
        // A template passes on only its default privileges, which are stored with the database's own ACL.
        let of_database = match kind {
            SourceKind::Backup => Protection::clone(&of_database),
            SourceKind::Template => Protection {
                defaults: of_database.defaults.clone(),
                ..Protection::clone(&self.pending.catalog.protection(&securable))
            },
        };

        let mut of_objects = Vec::from_iter(all.protections().iter().filter(|((scope, _), _)| *scope == database.id));
        of_objects.retain(|((_, oid), _)| pg::oids::object_of(*oid).is_none_or(|id| self.source_catalog.has(id)));

        let missing = self.roles.missing(|role| {
            of_database.mentions(role) || of_objects.iter().any(|(_, protection)| protection.mentions(role))
        });
        self.roles.create(self.gateway.client(), self.pending, missing).await?;

        for ((_, oid), protection) in of_objects {
            let after = Some(Arc::new(self.roles.protection(self.ids.protection(Protection::clone(protection)))));
            let change = ProtectionChange { before: None, after };
            self.pending.changes.protections.insert((self.new_database.id, self.ids.oid(*oid)), change);
        }
        self.pending.protect(&securable, self.roles.protection(of_database));
        Ok(())
    }

    /// Copies the database's locale, comment, connection limit and settings.
    fn copy_properties(&mut self) {
        let SourceDatabase { all, database, .. } = self.source;
        let new = self.new_database.id;
        if let (Some(old), Some(created)) = (all.object(database.id), self.pending.catalog.object(new).cloned()) {
            let statements = old.statements.clone();
            self.pending.put_object(Arc::new(ObjectDescriptor { statements, ..ObjectDescriptor::clone(&created) }));
        }

        let old = all.roles();
        let mut roles = Roles::clone(self.pending.catalog.roles());
        roles.database_limits.extend(old.database_limits.get(&database.id).map(|limit| (new, *limit)));
        roles.database_comments.extend(old.database_comments.get(&database.id).map(|text| (new, text.clone())));
        for setting in old.defaults.iter().filter(|setting| setting.database == Some(database.id)) {
            let role = setting.role.and_then(|role| self.roles.existing(role));
            if role.is_some() == setting.role.is_some() {
                roles.defaults.push(SettingDefault { role, database: Some(new), ..setting.clone() });
            }
        }

        if roles != **self.pending.catalog.roles() {
            self.pending.put_roles(roles);
        }
    }

    /// Copies the objects and sequences, and adds the tables to `new_catalog`.
    fn copy_definitions(&mut self) {
        let new = self.new_database.id;
        if let Some(database) = self.pending.catalog.object(new) {
            self.new_catalog.put_object(Arc::clone(database));
        }

        let changes = &mut self.pending.changes;
        for object in self
            .source_catalog
            .objects()
            .filter(|candidate| candidate.kind != ObjectKind::Database && is_permanent(&candidate.schema))
        {
            let object = self.ids.object(ObjectDescriptor::clone(object));
            let schema = database::stored(new, &object.schema);
            changes.namesakes.insert(object.id);
            changes.put_objects.push(Arc::new(ObjectDescriptor { schema, ..object.clone() }));
            self.new_catalog.put_object(Arc::new(object));
        }

        for sequence in self.source_catalog.sequences().filter(|sequence| is_permanent(&sequence.schema)) {
            let sequence = self.ids.sequence(SequenceDescriptor::clone(sequence));
            let schema = database::stored(new, &sequence.schema);
            changes.put_sequences.push(Arc::new(SequenceDescriptor { schema, ..sequence.clone() }));
            self.new_catalog.put_sequence(Arc::new(sequence));
        }

        // Adding a table to a catalog resolves the functions that its expressions call.
        for table in self.tables() {
            let table = self.ids.table(&table);
            let paused_table = table.with_ttl_paused().filter(|_| self.source.kind == SourceKind::Backup);
            self.new_catalog.put(Arc::new(paused_table.unwrap_or(table)));
        }
        user_types::learn(&self.new_catalog);
    }

    /// Returns the keys of the system tables under which the original may have records.
    fn system_records(&self) -> BTreeMap<Bytes, SystemRecord> {
        let mut all = BTreeMap::new();
        for sequence in self.source_catalog.sequences().filter(|sequence| is_permanent(&sequence.schema)) {
            all.insert(store::sequence::value_key(sequence), SystemRecord::SequenceValue(self.ids.id(sequence.id)));
        }
        for table in self.tables() {
            let id = self.ids.id(table.id);
            all.insert(statistics_key(SUMMARIES, table.storage_id), SystemRecord::Summary(id));
            all.insert(statistics_key(COLUMN_STATISTICS, table.storage_id), SystemRecord::Columns(id));
            if table.family.partitioned_by.is_some() {
                all.insert(statistics_key(PARTITIONED_ROWS, table.id), SystemRecord::RowCount(id));
            }
        }
        for object in self.source_catalog.of_kind(ObjectKind::Statistics) {
            all.insert(statistics_key(OBJECT_STATISTICS, object.id), SystemRecord::Object(self.ids.id(object.id)));
        }
        all
    }

    /// Copies all keys and values of the database, in one pass over `source` unless rows change their partition.
    async fn copy_records(&mut self, source: &mut dyn RecordSource) -> SqlResult<()> {
        let system = self.system_records();
        let mut tables = self.tables();
        let rehashed = self.rehashed_partitions()?;
        tables.retain(|table| rehashed.iter().flatten().all(|partition| partition.id != table.id));

        let large_objects = store::rows_of(large_object::storage_id(self.source.database.id));
        let mut ranges = Vec::from_iter(system.keys().map(single_key_range));
        ranges.extend(tables.iter().map(|table| table.rows()));
        ranges.push(large_objects.clone());
        let mut cursor = RecordCursor::new(source.read(ranges));

        let mut analysed_tables = Vec::new();
        for (key, record) in system {
            for (_, stored) in cursor.next_in(&single_key_range(&key)).await?.unwrap_or_default() {
                if let SystemRecord::Summary(id) = record {
                    analysed_tables.push(id);
                }
                if let Some((key, value)) = self.convert_system_record(record, stored)? {
                    self.txn.put(key, value)?;
                    self.txn.make_room().await?;
                }
            }
        }

        let mut copies = Vec::new();
        for table in tables {
            copies.push(self.copy_table(&table, &mut cursor).await?);
        }

        while let Some(page) = cursor.next_in(&large_objects).await? {
            for (key, value) in page {
                self.copy_large_object_record(&key, value).await?;
            }
        }
        drop(cursor);

        for partitions in rehashed {
            copies.extend(self.redistribute(&partitions, source).await?);
        }

        // A sample consists of stored rows, so it is drawn again from the copy's.
        copies.retain(|new| analysed_tables.contains(&new.id));
        for new in copies {
            let sample = self.gateway.statistics().draw_sample(&new).await?;
            self.txn.put(statistics_key(SAMPLES, new.storage_id), sample.bytes().clone())?;
            self.txn.make_room().await?;
        }
        Ok(())
    }

    /// Returns the key and the value of a system record's copy; `None` for statistics that are void. A copied table's
    /// storage id is its id.
    fn convert_system_record(&self, kind: SystemRecord, stored: Bytes) -> SqlResult<Option<(Bytes, Bytes)>> {
        let new_oid = |oid| self.ids.oid(oid);
        Ok(match kind {
            SystemRecord::SequenceValue(id) => {
                self.new_catalog.sequence(id).map(|sequence| (store::sequence::value_key(sequence), stored))
            }
            SystemRecord::RowCount(id) => Some((statistics_key(PARTITIONED_ROWS, id), stored)),
            SystemRecord::Columns(id) => {
                Some((statistics_key(COLUMN_STATISTICS, id), column::renumbered(&stored, &new_oid)?))
            }
            SystemRecord::Summary(id) => {
                let mut summary: Summary = record::record_of(&stored)?;
                summary.objects.retain(|object| self.source_catalog.object(*object).is_some());
                for object in &mut summary.objects {
                    *object = self.ids.id(*object);
                }
                Some((statistics_key(SUMMARIES, id), record::versioned(&summary)))
            }
            SystemRecord::Object(id) => {
                let Some(object) = self.new_catalog.object(id) else { return Ok(None) };
                let Some(table) = object.tables.iter().find_map(|id| self.new_catalog.by_id(*id)) else {
                    return Ok(None);
                };
                let Ok(definition) = Definition::compile(object, table, &self.new_catalog) else { return Ok(None) };
                let data = definition.renumbered(record::record_of(&stored)?, &new_oid);
                data.map(|data| (statistics_key(OBJECT_STATISTICS, id), record::versioned(&data)))
            }
        })
    }

    /// Returns the descriptor that decodes the rows of `old`. It has the copy's types, but still the original's values
    /// for columns that were added later.
    fn decoding_descriptor(&self, old: &TableDescriptor) -> SqlResult<Table> {
        self.new_catalog
            .by_id(self.ids.id(old.id))
            .cloned()
            .ok_or_else(|| SqlError::internal("a copied table is missing"))
    }

    /// Adds the copy of the table `old` to the schema change. Returns its descriptor, and how to convert the rows.
    fn add_table(&mut self, old: &TableDescriptor) -> SqlResult<Rewrite> {
        let stored = self.decoding_descriptor(old)?;
        let mut new = TableDescriptor::clone(&stored);
        let mut sources = Vec::new();
        for (at, column) in stored.columns.iter().enumerate() {
            let source = self.ids.source(at, old.columns[at].column_type, column.column_type, &self.roles);
            new.columns[at].missing = convert_missing_value(column, column, &source)?;
            sources.push(source);
        }

        match (self.source.kind, old.row_id()) {
            (SourceKind::Template, _) => _ = self.pending.changes.expected.insert(old.id, old.version),
            // This cluster may yet hand out the hidden row ids that another cluster has used.
            (SourceKind::Backup, Some(at)) => sources[at] = Source::RowId,
            (SourceKind::Backup, None) => {}
        }

        let schema = database::stored(self.new_database.id, &new.schema);
        self.pending.unpublished.push(new.storage_id);
        self.pending.changes.put.push(Arc::new(TableDescriptor { schema, ..new.clone() }));
        Ok(Rewrite { new, sources, checks: Vec::new() })
    }

    /// Returns the settings with which the functions of the table `old` run: as its owner, like in REINDEX.
    fn owner_settings(&self, old: &TableDescriptor) -> FormatSettings {
        let owner = self.source.all.roles().name_of(self.source_catalog.protection(&Securable::table(old)).owner);
        let user = pg::User { current: owner.into(), session: self.backend.user.as_str().into(), ..Default::default() };
        FormatSettings { user, ..FormatSettings::default() }
    }

    /// Adds the copy of the table `old` to the schema change, and loads its rows. Returns the copy's descriptor.
    async fn copy_table(&mut self, old: &TableDescriptor, cursor: &mut RecordCursor<'_>) -> SqlResult<Table> {
        let stored = self.decoding_descriptor(old)?;
        let rewrite = self.add_table(old)?;
        let new = rewrite.new.clone();

        let settings = self.owner_settings(old);
        let mut copier = RowCopier::new(self.gateway, self.backend, &stored, rewrite, settings.clone(), &settings);
        let mut writer = copier.writer(Xmin::FROZEN);
        while let Some(rows) = cursor.next_in(&old.rows()).await? {
            copier.copy_rows(&mut writer, &rows).await?;
        }
        writer.finish().await?;
        Ok(Arc::new(new))
    }

    /// Copies the metadata, a page or the comment of a large object.
    async fn copy_large_object_record(&mut self, key: &[u8], mut value: Bytes) -> SqlResult<()> {
        if large_object::is_metadata_key(key) {
            let mut metadata: Metadata = record::record_of(&value)?;
            let missing = self.roles.missing(|role| metadata.mentions(role));
            self.roles.create(self.gateway.client(), self.pending, missing).await?;
            metadata.owner = self.roles.oid(metadata.owner);
            if let Some(acl) = &mut metadata.acl {
                self.roles.map_acl(acl);
            }
            value = record::versioned(&metadata);
        }

        let prefix = table_prefix(SQL_KEYSPACE, large_object::storage_id(self.new_database.id));
        self.txn.put([&prefix[..], key.get(prefix.len()..).unwrap_or_default()].concat(), value)?;
        Ok(self.txn.make_room().await?)
    }
}
