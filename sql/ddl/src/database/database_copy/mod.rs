//! Copies a database into a new one: for CREATE DATABASE … TEMPLATE (PostgreSQL manual, 23.3), for a branch, and for the
//! restore of one database from a backup.
//!
//! ```text
//!   the original's descriptors ──► new storage ids, roles by name (`roles`) ──► the pending schema change
//!   its records (`records`) ─┬► rows and index entries ──► bulk loads (`loader`), deleted unless the change commits
//!                            └► sequence values, statistics, large objects ──► the change's own transaction
//! ```
//!
//! So the new database appears in one commit, and a failure leaves nothing behind.
//!
//! The copy has the oids of its original, so no definition is analysed and no row is decoded: keys only get another
//! prefix. The exception is a backup's table whose values mean something else in this cluster (`foreign_values`). A
//! branch leaves the keys of its large tables for later (`origins`), and gets its template's `properties`.

mod constraints;
mod foreign_values;
mod loader;
mod origins;
mod pause;
mod properties;
mod records;
mod roles;

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Database, Object, RelationId, Sequence, SequenceDescriptor, Table, TableDescriptor,
    access::Securable,
    annotation::{AnnotationKind, WHOLE},
    descriptor::{TEMPORARY, record},
    error::{SqlError, SqlResult},
    large_object::{self, Metadata},
    role::protection::{Protection, ProtectionChange},
    store::{self, COLUMN_STATISTICS, OBJECT_STATISTICS, PARTITIONED_ROWS, SAMPLES, SUMMARIES, statistics_key},
};
use gateway::{Gateway, backend::Backend, placement::OnMisplaced};
use kv::{SortedRun, SortedRunBuilder, Txn};
use pg::ObjectKind;
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, TABLE_PREFIX_LEN, TOAST_INDEX, split_prefix, table_prefix},
};

use self::loader::RawLoader;
use crate::{PendingDdl, table::placement::has_shared_rows};

pub use self::{
    properties::TemplateProperties,
    records::{RecordCursor, RecordSource, Records},
};
pub(crate) use self::{properties::copy_settings, roles::RoleMapping};

/// Where the original of a copy is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceKind {
    /// It is a database of this cluster, which no session may be using.
    Template,
    /// It is a database of this cluster at a past timestamp.
    Branch(Timestamp),
    /// It is in a backup, possibly of another cluster.
    Backup,
}

/// The database to copy.
#[derive(Clone, Copy)]
pub struct SourceDatabase<'a> {
    /// Its catalog, with the roles of its cluster.
    pub catalog: &'a CatalogSnapshot,
    /// The database, as that catalog has it.
    pub database: &'a Database,
    /// Where it is.
    pub kind: SourceKind,
}

/// A table of the original and its copy.
struct TableCopy {
    old: Table,
    new: Table,
    /// The storage id under which the original's keys are loaded. It is that of `new`, unless the rows are converted.
    loaded_storage_id: u64,
    /// Whether the keys are left to the fills of a branch.
    has_origin: bool,
}

/// Where the records of one key range of the original go.
enum Destination {
    /// The range is one record of a system table, whose copy has this key.
    Record(Bytes),
    /// The range is the sample of the table with this position in [`DatabaseCopy::tables`].
    Sample(usize),
    /// The range has the rows, long values and index entries of the table with this position.
    Table(usize),
    LargeObjects,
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
    /// The ids of what is copied; `None` for the whole database.
    selection: Option<&'a BTreeSet<u32>>,
    roles: RoleMapping<'a>,
    objects: Vec<Object>,
    /// Each sequence of the original, and its copy.
    sequences: Vec<(Sequence, Sequence)>,
    tables: Vec<TableCopy>,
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
    on_misplaced: OnMisplaced,
) -> SqlResult<Vec<String>> {
    let mut job = DatabaseCopy::begin((gateway, backend, txn), pending, original, new, None).await?;
    job.copy_descriptors().await?;
    job.copy_protections().await?;
    match original.kind {
        SourceKind::Template => {}
        SourceKind::Branch(ts) => {
            job.take_last_constraints().await?;
            job.choose_origins(ts).await?;
        }
        SourceKind::Backup => {
            job.copy_properties();
            job.set_foreign_values_aside().await?;
        }
    }

    job.place_tables(job.constraints_of_copies(), on_misplaced).await?;
    job.copy_records(records).await?;
    match original.kind {
        SourceKind::Template => job.check_rows_kept().await?,
        SourceKind::Branch(ts) => job.store_origins(ts).await?,
        SourceKind::Backup => job.convert_foreign_values().await?,
    }

    job.pause_jobs().await?;

    let changes = job.pending.changes.other_databases.entry(new.id).or_default();
    changes.put_objects = job.objects;
    changes.put_sequences = job.sequences.into_iter().map(|(_, sequence)| sequence).collect();
    changes.put = job.tables.into_iter().map(|table| table.new).collect();
    Ok(job.roles.created)
}

/// Copies the tables and sequences among `ids` from a backup, for the database whose catalog will be `target`. Returns
/// the descriptors of the copies. `pending` only lists their storage.
pub(crate) async fn copy_relations(
    context: (&Gateway, &Backend, &Txn),
    pending: &mut PendingDdl,
    (original, records): (SourceDatabase<'_>, &mut dyn RecordSource),
    (ids, target): (&BTreeSet<u32>, &CatalogSnapshot),
    on_misplaced: OnMisplaced,
) -> SqlResult<(Vec<Table>, Vec<Sequence>)> {
    let database = target.database_by_id(target.database_id()).ok_or_else(|| store::corrupt("a database's record"))?;
    let mut job = DatabaseCopy::begin(context, pending, original, database, Some(ids)).await?;
    job.copy_descriptors().await?;
    job.set_foreign_values_aside().await?;

    let constraints_of = |copy: &TableCopy| {
        let table = target.by_id(copy.new.id).filter(|table| has_shared_rows(table))?;
        target.declared_constraints(table).map(str::to_owned)
    };
    job.place_tables(job.tables.iter().map(constraints_of).collect(), on_misplaced).await?;
    job.copy_records(records).await?;
    job.convert_foreign_values().await?;

    let sequences = job.sequences.into_iter().map(|(_, sequence)| sequence).collect();
    Ok((job.tables.into_iter().map(|table| table.new).collect(), sequences))
}

/// Returns whether a copy of the database with this `catalog` has the object.
pub(crate) fn is_copied(object: &Object, catalog: &CatalogSnapshot) -> bool {
    // Comments and the conditions of policies are not in the schema of their relation.
    let is_temporary_owner = |id: u32| {
        let schema = catalog.by_id(id).map(|table| &table.schema);
        let schema = schema.or_else(|| catalog.sequence(id).map(|sequence| &sequence.schema));
        object.goes_with(id) && schema.is_some_and(|schema| !is_permanent(schema))
    };

    is_permanent(&object.schema)
        && !matches!(object.kind, ObjectKind::Subscription | ObjectKind::TemporarySchema)
        && !object.referenced_ids().any(is_temporary_owner)
}

fn is_permanent(schema: &str) -> bool {
    !schema.starts_with(TEMPORARY)
}

/// Returns the range from a key that ends in an id up to the key of the next id. The ranges of consecutive ids are
/// adjacent, so that one scan reads them all.
fn record_range(key: Bytes) -> KeyRange {
    let end = table::read::bounds::prefix_end(&key);
    KeyRange::new(key, end)
}

/// Returns a table's or a large object's `key` under another storage id.
fn moved_key(key: &[u8], storage_id: u64) -> Vec<u8> {
    [&table_prefix(SQL_KEYSPACE, storage_id)[..], key.get(TABLE_PREFIX_LEN..).unwrap_or_default()].concat()
}

/// Returns a stored sample of rows with its keys under another storage id.
fn moved_sample(stored: Bytes, storage_id: u64) -> SqlResult<Bytes> {
    let mut sample = SortedRunBuilder::default();
    for (key, value) in SortedRun::parse(stored).map_err(store::corrupt)?.rows() {
        sample.push(&moved_key(key, storage_id), value);
    }
    Ok(sample.sort()?.bytes().clone())
}

/// Returns whether a key of `table` is in use. The entries of a dropped index may still await their deletion.
fn is_live_key(table: &TableDescriptor, key: &[u8]) -> bool {
    split_prefix(key).is_some_and(|(_, _, index, _)| {
        index <= TOAST_INDEX || table.stored_indexes().any(|(stored_index, _)| stored_index == index)
    })
}

impl<'a> DatabaseCopy<'a> {
    /// Fails with 55000 if the source lacks rows.
    async fn begin(
        (gateway, backend, txn): (&'a Gateway, &'a Backend, &'a Txn),
        pending: &'a mut PendingDdl,
        source: SourceDatabase<'a>,
        new_database: &'a Database,
        selection: Option<&'a BTreeSet<u32>>,
    ) -> SqlResult<Self> {
        let lacks_rows = match source.kind {
            SourceKind::Template => source.database.lacks_source(),
            SourceKind::Branch(_) => false,
            SourceKind::Backup => source.database.is_missing_from_backups(),
        };
        if lacks_rows {
            source.database.check_filled("copy")?;
        }
        if source.kind == SourceKind::Backup {
            store::ids::skip_past(gateway.client(), source.catalog).await?;
        }

        Ok(DatabaseCopy {
            gateway,
            backend,
            txn,
            roles: RoleMapping::new(source.catalog.roles(), Arc::clone(pending.catalog.roles()), source.kind),
            pending,
            source,
            new_database,
            selection,
            objects: source.catalog.objects().filter(|object| is_copied(object, source.catalog)).cloned().collect(),
            sequences: Vec::new(),
            tables: Vec::new(),
        })
    }

    fn is_selected(&self, id: u32) -> bool {
        self.selection.is_none_or(|ids| ids.contains(&id))
    }

    /// Copies the descriptors of tables and sequences, and gives them new storage ids.
    async fn copy_descriptors(&mut self) -> SqlResult<()> {
        let catalog = self.source.catalog;
        let mut tables =
            Vec::from_iter(catalog.tables().filter(|table| is_permanent(&table.schema) && self.is_selected(table.id)));
        tables.sort_by_key(|table| table.storage_id);
        let sequences = Vec::from_iter(
            catalog.sequences().filter(|sequence| is_permanent(&sequence.schema) && self.is_selected(sequence.id)),
        );
        if tables.is_empty() && sequences.is_empty() {
            return Ok(());
        }

        let first_table = self.gateway.new_storage_ids((tables.len() + sequences.len()) as u64).await?;
        let first_sequence = first_table + tables.len() as u64;
        for (old, storage_id) in tables.into_iter().zip(first_table..) {
            old.check_collator_versions()?;
            let mut new = TableDescriptor::clone(old);
            new.storage_id = storage_id;
            new.annotate(AnnotationKind::Origin, WHOLE, None);
            new.annotate(AnnotationKind::Truncation, WHOLE, None);
            self.tables.push(TableCopy {
                old: Arc::clone(old),
                new: Arc::new(new),
                loaded_storage_id: storage_id,
                has_origin: false,
            });
        }

        for (old, value_id) in sequences.into_iter().zip(first_sequence..) {
            let new = SequenceDescriptor { value_id, published: false, ..SequenceDescriptor::clone(old) };
            self.sequences.push((Arc::clone(old), Arc::new(new)));
        }
        Ok(())
    }

    /// Copies owners, privileges and policies.
    async fn copy_protections(&mut self) -> SqlResult<()> {
        let SourceDatabase { catalog, database, kind } = self.source;
        let securable = Securable::database(self.new_database);
        let of_database = catalog.protection(&Securable::database(database));
        // A template passes on only its default privileges, which are stored with the database's own ACL. A
        // branch has got its owner and that ACL already.
        let of_database = match kind {
            SourceKind::Backup => Protection::clone(&of_database),
            SourceKind::Template | SourceKind::Branch(_) => Protection {
                defaults: of_database.defaults.clone(),
                ..Protection::clone(&self.pending.catalog.protection(&securable))
            },
        };

        let mut copied_ids = BTreeSet::from_iter(self.objects.iter().map(|object| object.id));
        copied_ids.extend(self.sequences.iter().map(|(sequence, _)| sequence.id));
        copied_ids.extend(self.tables.iter().map(|table| table.old.id));
        // The database's own records come first, so those of all other databases are not visited.
        let mut of_objects = Vec::from_iter(catalog.protections().iter().take_while(|(key, _)| key.0 == database.id));
        of_objects.retain(|(key, _)| catalog.owner_of(key.1).is_none_or(|owner| copied_ids.contains(&owner)));

        let missing = self.roles.missing(|role| {
            of_database.mentions(role) || of_objects.iter().any(|(_, protection)| protection.mentions(role))
        });
        self.roles.create(self.gateway, self.pending, missing).await?;

        let new = self.new_database.id;
        for (key, protection) in of_objects {
            let after = Arc::new(self.roles.protection(Protection::clone(protection)));
            self.pending.changes.base.require_roles(&self.pending.catalog, &after);
            let changes = self.pending.changes.other_databases.entry(new).or_default();
            changes.protections.insert((new, key.1), ProtectionChange { before: None, after: Some(after) });
        }
        self.pending.protect(&securable, self.roles.protection(of_database));
        Ok(())
    }

    /// Copies the database's locale, comment, connection limit and settings.
    fn copy_properties(&mut self) {
        let SourceDatabase { catalog, database, .. } = self.source;
        self.pending.put_database(Database {
            locale: database.locale.clone(),
            comment: database.comment.clone(),
            connection_limit: database.connection_limit,
            ..self.new_database.clone()
        });

        let settings = catalog.roles().defaults_in(database.id);
        properties::copy_settings(self.pending, settings, self.new_database.id, |role| self.roles.existing(role));
    }

    /// Returns the key ranges in which the original may have records, in key order, each with where they go.
    fn destinations(&self) -> Vec<(KeyRange, Destination)> {
        let record = |old, new| (record_range(old), Destination::Record(new));
        let record_of_oid = |index, oid| {
            let key = |database| statistics_key(index, RelationId { database, oid }.into());
            record(key(self.source.database.id), key(self.new_database.id))
        };

        let large_objects = (store::rows_of(self.source.database.large_objects), Destination::LargeObjects);
        let mut all = Vec::from_iter(self.selection.is_none().then_some(large_objects));
        for (old, new) in &self.sequences {
            all.push(record(store::sequence::value_key(old), store::sequence::value_key(new)));
        }
        for object in
            self.objects.iter().filter(|object| object.kind == ObjectKind::Statistics && self.is_selected(object.id))
        {
            all.push(record_of_oid(OBJECT_STATISTICS, object.id));
        }

        for (at, TableCopy { old, new, has_origin, .. }) in self.tables.iter().enumerate() {
            for index in [SUMMARIES, COLUMN_STATISTICS] {
                all.push(record(statistics_key(index, old.storage_id), statistics_key(index, new.storage_id)));
            }
            if old.family.partitioned_by.is_some() {
                all.push(record_of_oid(PARTITIONED_ROWS, old.id));
            }
            all.push((record_range(statistics_key(SAMPLES, old.storage_id)), Destination::Sample(at)));
            if !has_origin {
                all.push((store::rows_of(old.storage_id), Destination::Table(at)));
            }
        }

        all.sort_by(|(a, _), (b, _)| a.start.cmp(&b.start));
        all
    }

    /// Copies all keys and values of the database, in one pass over `source`.
    async fn copy_records(&mut self, source: &mut dyn RecordSource) -> SqlResult<()> {
        let mut loader = RawLoader::new(self.gateway);
        let read = self.read_records(source, &mut loader).await;
        if let Err(error) = read {
            loader.abandon().await;
            return Err(error);
        }

        // A conversion reads committed rows, and so does the flashback that publishes a selection.
        let is_read_back = self.selection.is_some() || self.tables.iter().any(TableCopy::is_converted);
        loader.finish((!is_read_back).then_some(self.txn)).await
    }

    async fn read_records(&mut self, source: &mut dyn RecordSource, loader: &mut RawLoader<'_>) -> SqlResult<()> {
        let destinations = self.destinations();
        let ranges = records::joined(destinations.iter().map(|(range, _)| range.clone()));
        let mut cursor = RecordCursor::new(source.read(ranges));
        let placed_ids = BTreeSet::from_iter(self.pending.unpublished.iter().copied());

        for (range, destination) in destinations {
            let mut is_empty = true;
            while let Some(page) = cursor.next_in(&range).await? {
                // An empty table has nothing that a rollback would have to delete, unless it was placed.
                if let (Destination::Table(at), true) = (&destination, is_empty)
                    && !placed_ids.contains(&self.tables[*at].loaded_storage_id)
                {
                    self.pending.unpublished.push(self.tables[*at].loaded_storage_id);
                }
                is_empty = false;

                for (key, value) in page {
                    self.copy_record(&destination, (&key, value), loader).await?;
                }
            }
        }
        Ok(())
    }

    async fn copy_record(
        &mut self,
        destination: &Destination,
        (key, value): (&[u8], Bytes),
        loader: &mut RawLoader<'_>,
    ) -> SqlResult<()> {
        match destination {
            Destination::Table(at) if is_live_key(&self.tables[*at].old, key) => {
                return loader.push(self.tables[*at].loaded_storage_id, key, &value).await;
            }
            Destination::Table(_) => return Ok(()),
            Destination::Record(new_key) => self.txn.put(new_key.clone(), value)?,
            Destination::Sample(at) => {
                let storage_id = self.tables[*at].new.storage_id;
                self.txn.put(statistics_key(SAMPLES, storage_id), moved_sample(value, storage_id)?)?;
            }
            Destination::LargeObjects => {
                let value =
                    if large_object::is_metadata_key(key) { self.copy_metadata(key, &value).await? } else { value };
                self.txn.put(moved_key(key, self.new_database.large_objects), value)?;
            }
        }
        Ok(self.txn.make_room().await?)
    }

    /// Returns the stored metadata of a large object with the roles of this cluster.
    async fn copy_metadata(&mut self, key: &[u8], stored: &[u8]) -> SqlResult<Bytes> {
        let mut metadata: Metadata = record::record_of(stored)?;
        if let SourceKind::Branch(ts) = self.source.kind {
            let present = (self.txn, self.gateway.client());
            let last_version =
                large_object::last_version_for_branch(present, self.new_database, key, (&metadata, ts)).await?;
            metadata = self.source.catalog.large_object_in_branch(metadata, last_version);
        }

        let missing = self.roles.missing(|role| metadata.mentions(role));
        self.roles.create(self.gateway, self.pending, missing).await?;

        metadata.owner = self.roles.oid(metadata.owner);
        if let Some(acl) = &mut metadata.acl {
            self.roles.map_acl(acl);
        }
        Ok(record::versioned(&metadata))
    }

    /// Fails with 40001 if a table of the template has changed, as only a session that must not be there can do.
    async fn check_rows_kept(&self) -> SqlResult<()> {
        let newest = self.gateway.database_catalog(self.source.database.id).await?;
        let is_kept = |old: &Table| newest.by_id(old.id).is_some_and(|table| table.version == old.version);
        if self.tables.iter().all(|table| is_kept(&table.old)) {
            return Ok(());
        }
        Err(SqlError::serialization("Another session changed the template database while it was copied."))
    }
}
