//! What a consumer is sent of one table: under which name, which operations, columns and rows (PostgreSQL manual, 31.1
//! to 31.4). Pure logic, without I/O.

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Object, Table, TableDescriptor,
    error::{SqlError, SqlResult, SqlState, sql_error},
    name::PG_CATALOG,
    object::properties::{Publication, PublishedTable},
    oids,
    publication::PublicationMembership,
    types::{ColumnType, Datum, PgType},
};
use pg::Operation;
use pg_walstream::{ColumnData, ColumnInfo, LogicalReplicationMessage as Message, TupleData};
use table::{
    codec::{Pointers, TableCodec, row::StoredValue, toast::MAX_INLINE_FIELD_BYTES},
    expression::{DEFAULT_SETTINGS, Expression},
    read::long_values::column_flags,
    toast::has_pointers,
};

use crate::{
    changes::RowChange,
    values::{OutputSettings, ValueWriter, is_identical},
};

/// The lowest oid of a type that is announced by a Type message. Those below are the same in every PostgreSQL server.
const FIRST_ANNOUNCED_TYPE: u32 = 10_000;
/// The `attstorage` of a column whose values PostgreSQL does not compress.
const EXTERNAL_STORAGE: char = 'e';
const OPERATIONS: [Operation; 4] = [Operation::Insert, Operation::Update, Operation::Delete, Operation::Truncate];

/// Looks up publications by name. Fails with 42704 if one does not exist.
pub(crate) fn publications_named<'a>(
    catalog: &'a CatalogSnapshot,
    names: &[String],
) -> SqlResult<Vec<(&'a Object, &'a Publication)>> {
    let find = |name: &String| {
        let missing = || sql_error!(UNDEFINED_OBJECT, "publication \"{name}\" does not exist");
        catalog.publications().find(|(object, _)| object.name == *name).ok_or_else(missing)
    };
    names.iter().map(find).collect()
}

fn publishes(publication: &Publication, operation: Operation) -> bool {
    match operation {
        Operation::Insert => publication.insert,
        Operation::Update => publication.update,
        Operation::Delete => publication.delete,
        Operation::Truncate => publication.truncate,
    }
}

/// The Type and Relation messages that announce one version of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SchemaMessages {
    /// The table's id.
    pub table: u32,
    version: u64,
    pub messages: Vec<Bytes>,
}

struct SentColumn {
    /// The column's position in the table that stores the rows.
    position: usize,
    column_type: ColumnType,
    is_identity: bool,
}

/// The columns by which a consumer finds the row that has changed.
struct ReplicaIdentity {
    /// Whether they are all columns. Every UPDATE then has an old row.
    is_full: bool,
    /// Their positions in the table that stores the rows; empty if the table has no replica identity.
    columns: Vec<usize>,
}

impl ReplicaIdentity {
    /// Returns the identity of `owner`, which is `table` or a partitioned ancestor of it.
    fn for_table(owner: &TableDescriptor, table: &TableDescriptor) -> Self {
        let is_full = owner.has_full_replica_identity();
        let columns = if is_full {
            owner.visible().map(|(at, _)| at).collect()
        } else {
            owner.replica_identity_index().map(|(_, columns)| columns).unwrap_or_default()
        };
        let columns = columns.into_iter().filter_map(|at| table.position(&owner.columns[at].name)).collect();
        ReplicaIdentity { is_full, columns }
    }

    /// Returns the letter that precedes an old row.
    fn old_tuple_tag(&self) -> char {
        if self.is_full { 'O' } else { 'K' }
    }
}

/// The long values that the message for a change needs.
pub(crate) struct WantedValues {
    /// The table that stores the rows.
    pub table: Table,
    /// For each of its columns, whether the old row's value is needed.
    pub old_columns: Vec<bool>,
    /// The same for the new row.
    pub new_columns: Vec<bool>,
}

/// A table as the consumer's publications present it.
pub(crate) struct PublishedRelation {
    /// The oid under which changes are sent: the table's own, or that of a partitioned ancestor.
    pub oid: u32,
    /// What must precede the table's first change: the announcement of that ancestor, if any, and its own.
    pub announcements: Vec<SchemaMessages>,
    /// Each operation that is sent, with its row filters. A row must pass one of them, if there are any.
    operations: Vec<(Operation, Vec<Expression>)>,
    table: Table,
    codec: TableCodec,
    columns: Vec<SentColumn>,
    identity: ReplicaIdentity,
    /// For each column of the table, whether the identity or a row filter needs it of an old row.
    old_columns: Vec<bool>,
}

impl PublishedRelation {
    /// Returns `None` if none of the publications called `names` includes the table. Fails with 42704 if one of them
    /// does not exist, and with 0A000 if they have different column lists for the table.
    pub fn new(
        catalog: &CatalogSnapshot,
        table: &Table,
        names: &[String],
        settings: &OutputSettings,
    ) -> SqlResult<Option<Self>> {
        let inclusions = including_publications(catalog, table, names)?;
        let is_target =
            |ancestor: &&Table| inclusions.iter().any(|(_, inclusion)| inclusion.published_as.id == ancestor.id);
        let Some(target) = catalog.upwards(table.id).filter(is_target).last() else { return Ok(None) };

        // Only the publications that name the topmost table contribute column lists and row filters.
        let deciding = inclusions.iter().filter(|(_, inclusion)| inclusion.published_as.id == target.id);
        let deciding = Vec::from_iter(deciding.map(|(publication, inclusion)| (*publication, inclusion.listed)));

        let mut operations = Vec::new();
        for operation in OPERATIONS {
            if inclusions.iter().any(|(publication, _)| publishes(publication, operation)) {
                operations.push((operation, row_filters(catalog, table, &deciding, operation)?));
            }
        }

        // A consumer knows the identity of the table that the messages name, so a partition's own comes second.
        let mut identity = ReplicaIdentity::for_table(target, table);
        if identity.columns.is_empty() {
            identity = ReplicaIdentity::for_table(table, table);
        }
        let mut old_columns = vec![false; table.columns.len()];
        let filtered = operations.iter().flat_map(|(_, filters)| filters).flat_map(Expression::columns);
        for at in filtered.chain(identity.columns.iter().copied()) {
            old_columns[at] = true;
        }

        let has_rows = operations.iter().any(|(operation, _)| *operation != Operation::Truncate);
        let listed = column_list(target, if has_rows { &deciding[..] } else { &[] })?;
        let sent = |name: &&str| {
            let at = table.place_of(name)?;
            Ok(SentColumn {
                position: at,
                column_type: table.columns[at].column_type,
                is_identity: identity.columns.contains(&at),
            })
        };
        let columns = listed.iter().map(sent).collect::<SqlResult<_>>()?;

        let announced = [target].into_iter().chain(Some(table).filter(|table| table.id != target.id));
        let announcements =
            announced.map(|announced_table| build_schema_messages(catalog, announced_table, &listed, settings));
        let announcements = announcements.collect::<SqlResult<_>>()?;

        let oid = target.id;
        let codec = TableCodec::new(table);
        let table = table.clone();
        Ok(Some(PublishedRelation { table, oid, announcements, operations, codec, columns, identity, old_columns }))
    }

    /// Returns true if a TRUNCATE of the table is sent. That of a partition which is published as its ancestor is not.
    pub fn sends_truncate(&self) -> bool {
        self.announcements.len() == 1 && self.filters(Operation::Truncate).is_some()
    }

    fn filters(&self, operation: Operation) -> Option<&[Expression]> {
        self.operations.iter().find(|(candidate, _)| *candidate == operation).map(|(_, filters)| &filters[..])
    }

    /// Returns the long values that [`Self::message`] needs inline in the rows of `change`; `None` if nothing is sent.
    pub fn wanted_values(&self, change: &RowChange) -> SqlResult<Option<WantedValues>> {
        let Some(filters) = self.filters(change.operation()) else { return Ok(None) };
        let mut new_columns = column_flags(&self.table, filters.iter().flat_map(Expression::columns));
        if !self.identity.is_full {
            for at in &self.identity.columns {
                new_columns[*at] = true;
            }
        }

        // A row filter may turn an UPDATE into an INSERT, which has all values.
        let unchanged_columns = if filters.is_empty() { self.unchanged_columns(change)? } else { Vec::new() };
        for column in &self.columns {
            new_columns[column.position] |= !unchanged_columns.contains(&column.position);
        }
        Ok(Some(WantedValues { table: self.table.clone(), old_columns: self.old_columns.clone(), new_columns }))
    }

    /// Returns the positions of the long values that an UPDATE has kept. The new row marks them as unchanged, unless
    /// the consumer needs them to find the row, or PostgreSQL might keep them compressed within it and so send them.
    fn unchanged_columns(&self, change: &RowChange) -> SqlResult<Vec<usize>> {
        let (Some((_, old)), Some((_, new))) = (&change.old, &change.new) else { return Ok(Vec::new()) };
        let old_pointers = Pointers::of_row(old)?;
        if old_pointers.is_empty() {
            return Ok(Vec::new());
        }

        let new_pointers = Pointers::of_row(new)?;
        let is_unchanged = |column: &&SentColumn| {
            let descriptor = &self.table.columns[column.position];
            let kept =
                old_pointers.get(descriptor.id).filter(|pointer| new_pointers.get(descriptor.id) == Some(*pointer));
            let Some(pointer) = kept else { return false };

            let may_be_inline = pointer.stored_size as usize <= MAX_INLINE_FIELD_BYTES
                && catalog::toast::storage(&self.table, descriptor) != EXTERNAL_STORAGE;
            !may_be_inline && (self.identity.is_full || !column.is_identity)
        };
        Ok(self.columns.iter().filter(is_unchanged).map(|column| column.position).collect())
    }

    /// Returns the message for a change of one of the table's rows; `None` if nothing is sent. An UPDATE becomes an
    /// INSERT or a DELETE if only one of its rows passes the row filters.
    pub fn message(&self, change: &RowChange, values: &mut ValueWriter) -> SqlResult<Option<Message>> {
        let Some(filters) = self.filters(change.operation()) else { return Ok(None) };
        let old = self.decode_and_filter_row(change.old.as_ref(), Some(&self.old_columns), filters)?;
        let new = self.decode_and_filter_row(change.new.as_ref(), None, filters)?;

        let relation_id = self.oid;
        let identity = &self.identity;
        Ok(Some(match (old, new) {
            (None, Some(new)) => Message::Insert { relation_id, tuple: self.new_tuple(&new, &[], values)? },
            (Some(old), Some(new)) => {
                let has_old = identity.is_full || identity.columns.iter().any(|at| !is_identical(&old[*at], &new[*at]));
                Message::Update {
                    relation_id,
                    old_tuple: if has_old { Some(self.old_tuple(&old, values)?) } else { None },
                    new_tuple: self.new_tuple(&new, &self.unchanged_columns(change)?, values)?,
                    key_type: Some(identity.old_tuple_tag()),
                }
            }
            (Some(old), None) if identity.is_full || !identity.columns.is_empty() => Message::Delete {
                relation_id,
                old_tuple: self.old_tuple(&old, values)?,
                key_type: identity.old_tuple_tag(),
            },
            _ => return Ok(None),
        }))
    }

    /// Decodes the `wanted_columns` columns of a row. Returns `None` if there is no row, or it passes none of the
    /// filters.
    fn decode_and_filter_row(
        &self,
        stored: Option<&(Bytes, Bytes)>,
        wanted_columns: Option<&[bool]>,
        filters: &[Expression],
    ) -> SqlResult<Option<Vec<Datum>>> {
        let Some((key, value)) = stored else { return Ok(None) };
        let row = if has_pointers(value) {
            self.codec.decode_keeping_pointers(key, value)?
        } else {
            let mut row = vec![Datum::Null; self.old_columns.len()];
            self.codec.decode_into(key, StoredValue::Shared(value), wanted_columns, &mut row)?;
            row
        };

        for filter in filters {
            if matches!(filter.eval(&row, &*DEFAULT_SETTINGS)?, Datum::Bool(true)) {
                return Ok(Some(row));
            }
        }
        Ok(filters.is_empty().then_some(row))
    }

    /// Returns the sent columns of an old row. Those outside the identity are NULL.
    fn old_tuple(&self, row: &[Datum], values: &mut ValueWriter) -> SqlResult<TupleData> {
        let mut tuple = TupleData { columns: Default::default() };
        for column in &self.columns {
            tuple.columns.push(if column.is_identity {
                values.column(&row[column.position], column.column_type)?
            } else {
                ColumnData::null()
            });
        }
        Ok(tuple)
    }

    /// Returns the sent columns of a new row, with a mark in place of those at the positions `unchanged_columns`.
    fn new_tuple(&self, row: &[Datum], unchanged_columns: &[usize], values: &mut ValueWriter) -> SqlResult<TupleData> {
        let mut tuple = TupleData { columns: Default::default() };
        for column in &self.columns {
            tuple.columns.push(if unchanged_columns.contains(&column.position) {
                ColumnData::unchanged()
            } else {
                values.column(&row[column.position], column.column_type)?
            });
        }
        Ok(tuple)
    }
}

/// Returns those of the publications called `names` that include the table, and how they do.
fn including_publications<'a>(
    catalog: &'a CatalogSnapshot,
    table: &Table,
    names: &[String],
) -> SqlResult<Vec<(&'a Publication, PublicationMembership<'a>)>> {
    let mut inclusions = Vec::new();
    for (object, publication) in publications_named(catalog, names)? {
        let Some(mut membership) = catalog.inclusion(object, table.id) else { continue };
        if catalog.lists_schema(object.id, &membership.published_as.schema) {
            membership.listed = None;
        }
        if publication.via_root || table.family.partitioned_by.is_none() {
            inclusions.push((publication, membership));
        }
    }
    Ok(inclusions)
}

/// Compiles the row filters of an operation. There are none if some publication sends all rows.
fn row_filters(
    catalog: &CatalogSnapshot,
    table: &Table,
    publications: &[(&Publication, Option<&PublishedTable>)],
    operation: Operation,
) -> SqlResult<Vec<Expression>> {
    let publishing = publications
        .iter()
        .filter(|(publication, _)| operation != Operation::Truncate && publishes(publication, operation));
    let texts: Option<Vec<&str>> = publishing.map(|(_, listed)| (*listed)?.filter.as_deref()).collect();
    texts.into_iter().flatten().map(|text| Expression::check(text, &catalog.saying(table, text))).collect()
}

/// Returns the names of the columns that are sent.
fn column_list<'a>(
    table: &'a Table,
    publications: &[(&Publication, Option<&PublishedTable>)],
) -> SqlResult<Vec<&'a str>> {
    let names = |(publication, listed): &(&Publication, Option<&PublishedTable>)| {
        let columns = table.visible().filter(|(_, column)| publication.sends(column, *listed));
        Vec::from_iter(columns.map(|(_, column)| column.name.as_str()))
    };
    let first = publications.first().map(names).unwrap_or_default();
    if publications.iter().any(|other| names(other) != first) {
        let name = format!("{}.{}", table.schema, table.name);
        let message = format!("cannot use different column lists for table \"{name}\" in different publications");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(first)
}

/// Returns the announcement of a table with the columns called `listed`.
fn build_schema_messages(
    catalog: &CatalogSnapshot,
    table: &Table,
    listed: &[&str],
    settings: &OutputSettings,
) -> SqlResult<SchemaMessages> {
    let identity = ReplicaIdentity::for_table(table, table);
    let mut messages = Vec::new();
    let mut columns = Vec::new();
    for (at, column) in table.visible().filter(|(_, column)| listed.contains(&column.name.as_str())) {
        let pg_type = column.column_type.pg_type;
        let flags = u8::from(identity.columns.contains(&at));
        if pg_type.oid() >= FIRST_ANNOUNCED_TYPE {
            messages.push(type_message(catalog, pg_type, settings)?);
        }
        let name = settings.check_name_encoding(&column.name)?.to_owned();
        columns.push(ColumnInfo::new(flags, name, pg_type.oid(), column.column_type.type_mod));
    }

    messages.push(Message::Relation {
        relation_id: table.id,
        namespace: settings.check_name_encoding(&table.schema)?.into(),
        relation_name: settings.check_name_encoding(&table.name)?.into(),
        replica_identity: table.replica_identity_letter().as_bytes()[0],
        columns,
    });

    let messages = messages.iter().map(|message| pg_walstream::encode_message_to_bytes(message, 1).freeze()).collect();
    Ok(SchemaMessages { table: table.id, version: table.version, messages })
}

/// Returns the Type message of a column's type. For a domain it has the name of the base type.
fn type_message(catalog: &CatalogSnapshot, pg_type: PgType, settings: &OutputSettings) -> SqlResult<Message> {
    let (base, _) = pg::types::below_domains(pg_type.oid(), -1);
    let row =
        pg::catalog::type_of(base).ok_or_else(|| SqlError::internal(format!("type {base} is not in the catalog")))?;
    let schema = match catalog.owner_of(base) {
        Some(id) => catalog.object(id).map(|object| &*object.schema).or_else(|| Some(&*catalog.by_id(id)?.schema)),
        None => oids::namespace_name(row.namespace),
    };

    let namespace =
        settings.check_name_encoding(schema.filter(|name| *name != PG_CATALOG).unwrap_or_default())?.to_owned();
    Ok(Message::Type {
        type_id: pg_type.oid(),
        namespace,
        type_name: settings.check_name_encoding(&row.name)?.to_owned(),
    })
}
