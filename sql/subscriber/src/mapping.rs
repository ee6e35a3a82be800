//! How the columns and rows of a remote table correspond to those of the local table with its name. Pure logic, without
//! I/O.

use std::{collections::BTreeMap, sync::Arc};

use bytes::{BufMut, Bytes, BytesMut};
use catalog::{
    CatalogSnapshot, Sequence, Table, TableDescriptor,
    access::{Securable, denied},
    error::{SqlError, SqlResult, SqlState},
    oids,
    role::acl,
    types::{Datum, FormatSettings, binary},
};
use copy_format::NameParser;
use parking_lot::Mutex;
use pg::{Catalog, PartitionRouter};
use planner::triggers::{Event, Operation, Timing, Trigger, triggers};
use replication::subscription::stream::RemoteRelation;
use table::{
    expression::{Check, Expression},
    write::Target,
};

/// A remote table's local counterpart, as of one version of the catalog.
pub(crate) struct RelationMapping {
    pub table: Table,
    /// For each remote column, its position in `table`.
    pub positions: Vec<usize>,
    /// The defaults of the columns that the remote table lacks, with their positions.
    pub defaults: Vec<(usize, ColumnDefault)>,
    /// The tables that store the rows, by oid: `table` itself, or its partitions.
    pub destinations: BTreeMap<u32, Arc<Destination>>,
    /// Finds the partition of a row, if `table` is partitioned.
    pub router: Option<(Arc<dyn Catalog>, Mutex<PartitionRouter>)>,
    /// Parses the values that name objects, if `table` has such columns.
    pub name_parser: Option<NameParser>,
    /// Whether a trigger or a function can see each write, so that the writes cannot be batched.
    pub is_observed: bool,
}

/// Where the value of a column comes from if the remote table lacks it.
pub(crate) enum ColumnDefault {
    Sequence(Sequence),
    Expression(Box<Expression>),
}

impl ColumnDefault {
    /// Returns whether the default calls a volatile function of a user, which must see the earlier writes.
    fn sees_writes(&self) -> bool {
        matches!(self, ColumnDefault::Expression(expression) if expression.calls_users() && expression.is_volatile())
    }
}

/// A local table that stores the rows of a remote one.
pub(crate) struct Destination {
    pub target: Arc<Target>,
    /// For each column of the mapping's table, its position in this one; `None` for the hidden row id.
    pub layout: Vec<Option<usize>>,
    /// For each remote column, its position in this table.
    pub positions: Vec<usize>,
    /// The generated columns, with their positions.
    pub generated: Vec<(usize, Expression)>,
    /// How to find the row of an update or a delete, or why that is not possible.
    pub locator: SqlResult<RowLookup>,
    /// The row triggers that fire on a replica, if there are any.
    pub triggers: Option<RowTriggers>,
}

/// The row triggers of a table, each with its operation.
pub(crate) struct RowTriggers {
    pub catalog: Arc<dyn Catalog>,
    by_operation: Vec<(Operation, Trigger)>,
}

/// How the local row of a remote row is found.
pub(crate) struct RowLookup {
    pub access: LookupMethod,
    /// The positions of the local columns that identify the row.
    pub columns: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LookupMethod {
    PrimaryKey,
    /// By the unique index at this position of [`Target::indexes`].
    Index(usize),
    /// By a scan for a row with identical values. Equal ones are not enough: 1.0 is not 1.00, and `json` has no `=`.
    Scan,
}

fn prerequisite_error(message: String) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// Returns the positions of the columns with these names. Fails with 55000 if one is missing or generated.
pub(crate) fn positions<'a>(table: &TableDescriptor, names: impl Iterator<Item = &'a str>) -> SqlResult<Vec<usize>> {
    let mut positions = Vec::new();
    let mut missing = Vec::new();
    for name in names {
        match table.place_of(name).ok().filter(|at| table.columns[*at].generated.is_none()) {
            Some(at) => positions.push(at),
            None => missing.push(format!("\"{name}\"")),
        }
    }
    if missing.is_empty() {
        return Ok(positions);
    }

    let schema = &table.schema;
    let name = &table.name;
    let plural = if missing.len() == 1 { "" } else { "s" };
    Err(prerequisite_error(format!(
        "logical replication target relation \"{schema}.{name}\" is missing replicated column{plural}: {}",
        missing.join(", ")
    )))
}

/// Fails unless the subscription's owner may apply `operation` to a table: with 42501 without the privilege, and with
/// 0A000 if row security applies to the owner.
pub(crate) fn check_privileges(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    operation: Operation,
) -> SqlResult<()> {
    if catalog.is_superuser() {
        return Ok(());
    }

    let privileges: &[acl::Privileges] = match operation {
        Operation::Insert => &[acl::INSERT],
        Operation::Update => &[acl::SELECT, acl::UPDATE],
        Operation::Delete => &[acl::SELECT, acl::DELETE],
        Operation::Truncate => &[acl::TRUNCATE],
    };
    if privileges.iter().any(|privilege| catalog.check(&Securable::table(table), *privilege).is_err()) {
        return Err(denied(format!("permission denied for table {}", table.name)));
    }

    if catalog.has_row_security(table, catalog.user()) {
        let user = catalog.roles().name_of(catalog.user());
        let name = &table.name;
        let message =
            format!("user \"{user}\" cannot replicate into relation with row-level security enabled: \"{name}\"");
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(())
}

impl RelationMapping {
    /// Maps a remote table to the local `table`. Fails with 55000 if that lacks a column.
    pub fn new(catalog: &CatalogSnapshot, remote: &RemoteRelation, table: &Table) -> SqlResult<Self> {
        let positions = positions(table, remote.columns.iter().map(|column| &*column.name))?;

        let mut members = catalog.with_partitions(table.id);
        members.retain(|member| member.family.partitioned_by.is_none());
        let is_partitioned = table.family.partitioned_by.is_some();
        let shared = catalog.shared();
        let mut destinations = BTreeMap::new();
        for member in members {
            let triggers = catalog.has_triggers(member.id).then_some(&shared);
            let destination = Destination::new(member, remote, table, &positions, triggers)?;
            destinations.insert(member.id, Arc::new(destination));
        }

        let defaults = defaults(catalog, table, &positions)?;
        let is_observed = defaults.iter().any(|(_, default)| default.sees_writes())
            || destinations.values().any(|candidate| {
                candidate.triggers.is_some() || candidate.target.checks.iter().any(Check::sees_writes)
            });
        Ok(RelationMapping {
            defaults,
            table: Arc::clone(table),
            positions,
            destinations,
            router: is_partitioned.then(|| (shared, Mutex::default())),
            name_parser: NameParser::new(table, catalog),
            is_observed,
        })
    }
}

/// Compiles the defaults of the columns of `table` that are not at one of `positions`.
fn defaults(catalog: &CatalogSnapshot, table: &Table, positions: &[usize]) -> SqlResult<Vec<(usize, ColumnDefault)>> {
    let mut defaults = Vec::new();
    for (at, column) in table.visible().filter(|(at, column)| !positions.contains(at) && column.generated.is_none()) {
        let of_domain = pg::types::is_domain(column.column_type.pg_type.oid()).then_some("DEFAULT");
        if let Some(sequence) = column.sequence.and_then(|id| catalog.sequence(id)) {
            defaults.push((at, ColumnDefault::Sequence(Arc::clone(sequence))));
        } else if let Some(text) = column.default.as_deref().or(of_domain) {
            let expression = Expression::default(text, column, &table.family.callable)?;
            defaults.push((at, ColumnDefault::Expression(Box::new(expression))));
        }
    }
    Ok(defaults)
}

impl Destination {
    /// Prepares `table`, which is `named_table` or one of its partitions. `named_positions` are the positions of the
    /// remote columns in `named_table`. The table's triggers, if it has any, are in `catalog`.
    fn new(
        table: &Table,
        remote: &RemoteRelation,
        named_table: &TableDescriptor,
        named_positions: &[usize],
        catalog: Option<&Arc<dyn Catalog>>,
    ) -> SqlResult<Self> {
        table.check_collator_versions()?;
        let positions = named_positions.iter().map(|at| table.place_of(&named_table.columns[*at].name));
        let positions = positions.collect::<SqlResult<Vec<_>>>()?;

        let mut generated = Vec::new();
        for (at, column) in table.visible() {
            if let Some(text) = &column.generated {
                generated.push((at, Expression::assigned(text, table, column)?));
            }
        }

        let target = Target::of(table);
        Ok(Destination {
            layout: named_table.columns.iter().map(|column| table.place_of(&column.name).ok()).collect(),
            locator: RowLookup::new(&target, remote, &positions),
            triggers: catalog.map(|catalog| RowTriggers::new(catalog, table, &positions)).transpose()?.flatten(),
            target,
            positions,
            generated,
        })
    }

    pub fn table(&self) -> &Table {
        &self.target.table
    }

    /// Converts a row of the mapping's table to a row of this one.
    pub fn convert(&self, named_row: Vec<Datum>) -> Vec<Datum> {
        let mut row = vec![Datum::Null; self.table().columns.len()];
        for (at, datum) in self.layout.iter().zip(named_row) {
            if let Some(at) = at {
                row[*at] = datum;
            }
        }
        row
    }

    /// Returns the bytes by which the table's [`RowLookup`] finds a row: a key, or the values in binary form. `None` if
    /// the row has a NULL in that key.
    pub fn identity(&self, row: &[Datum], settings: &FormatSettings) -> SqlResult<Option<Bytes>> {
        let RowLookup { access, columns } = self.locator.as_ref().map_err(Clone::clone)?;
        match *access {
            LookupMethod::PrimaryKey | LookupMethod::Index(_) if columns.iter().any(|at| row[*at].is_null()) => {
                Ok(None)
            }
            LookupMethod::PrimaryKey => self.target.codec.key(row).map(Some),
            LookupMethod::Index(index) => {
                let values = Vec::from_iter(columns.iter().map(|at| row[*at].clone()));
                self.target.indexes[index].form().key_of(&values).map(Some)
            }
            LookupMethod::Scan => {
                let mut image = BytesMut::new();
                for at in columns {
                    let start = image.len();
                    if !row[*at].is_null() {
                        binary::send(&row[*at], self.table().columns[*at].column_type, settings, &mut image)?;
                    }
                    image.put_i32(if row[*at].is_null() { -1 } else { (image.len() - start) as i32 });
                }
                Ok(Some(image.freeze()))
            }
        }
    }
}

impl RowLookup {
    /// Chooses how to find rows. The table's replica identity comes first, then its primary key, if the publisher
    /// sends their old values. `positions` has the position of each remote column.
    fn new(target: &Target, remote: &RemoteRelation, positions: &[usize]) -> SqlResult<Self> {
        let table = &target.table;
        let RemoteRelation { schema, name, .. } = remote;

        let sent = remote.columns.iter().zip(positions).filter(|(column, _)| column.is_key()).map(|(_, at)| *at);
        let sent = Vec::from_iter(sent);
        let primary = table.primary_key.as_ref().map(|_| (oids::primary_index(table), table.key.clone()));
        let keys = Vec::from_iter(table.replica_identity_index().into_iter().chain(primary));
        if let Some((oid, columns)) = keys.iter().find(|(_, columns)| columns.iter().all(|at| sent.contains(at))) {
            let index = table.indexes.iter().position(|index| index.id == *oid && index.public);
            let access = match index {
                Some(index) => LookupMethod::Index(index),
                None if table.primary_key.is_some() && *columns == table.key => LookupMethod::PrimaryKey,
                None => LookupMethod::Scan,
            };
            return Ok(RowLookup { access, columns: columns.clone() });
        }

        match (remote.has_full_identity, keys.is_empty()) {
            (true, _) => Ok(RowLookup { access: LookupMethod::Scan, columns: sent }),
            (false, true) => Err(prerequisite_error(format!(
                "logical replication target relation \"{schema}.{name}\" has neither REPLICA IDENTITY index nor PRIMARY \
                 KEY and published relation does not have REPLICA IDENTITY FULL"
            ))),
            (false, false) => Err(prerequisite_error(format!(
                "publisher did not send replica identity column expected by the logical replication target relation \
                 \"{schema}.{name}\""
            ))),
        }
    }
}

impl RowTriggers {
    /// Returns the triggers of `table` that fire on a replica, for changes of the columns at `positions`.
    fn new(catalog: &Arc<dyn Catalog>, table: &Table, positions: &[usize]) -> SqlResult<Option<Self>> {
        let updated = table.visible().enumerate().filter(|(_, (at, _))| positions.contains(at));
        let updated = Vec::from_iter(updated.map(|(visible, _)| visible));

        let mut all = Vec::new();
        for operation in [Operation::Insert, Operation::Update, Operation::Delete] {
            let event = Event { relation: table.id, operation, updated: updated.clone() };
            for timing in [Timing::BeforeRow, Timing::AfterRow] {
                let enabled = triggers(catalog, &event, timing)?.into_iter().filter(|trigger| trigger.is_enabled(true));
                all.extend(enabled.map(|trigger| (operation, trigger)));
            }
        }

        if all.is_empty() {
            return Ok(None);
        }
        Ok(Some(RowTriggers { catalog: Arc::clone(catalog), by_operation: all }))
    }

    /// Returns the triggers of an operation in the order in which they fire.
    pub fn of(&self, operation: Operation, timing: Timing) -> Vec<Trigger> {
        let matching = self
            .by_operation
            .iter()
            .filter(|(candidate, trigger)| *candidate == operation && trigger.timing() == timing);
        matching.map(|(_, trigger)| trigger.clone()).collect()
    }
}
