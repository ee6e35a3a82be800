//! How the columns and rows of a remote table correspond to those of the local table with its name, and as whom they are
//! written. Pure logic, without I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use analyzer::Analyzer;
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    access::{Securable, denied},
    error::{SqlError, SqlResult, SqlState},
    role::acl,
};
use parking_lot::Mutex;
use pg::{Catalog, PartitionRouter, SessionSnapshot};
use planner::triggers::{Event, Operation, Timing, triggers};
use replication::subscription::stream::RemoteRelation;
use session::{ApplyRole, RemoteRowsStatement};
use table::{
    expression::{Check, Expression},
    write::Target,
};

use super::statements::Purpose;

/// A remote table's local counterpart, as of one version of the catalog.
pub(crate) struct RelationMapping {
    pub table: Table,
    /// The ids of `table` and its partitions.
    pub members: Vec<u32>,
    /// The role as which the rows are written.
    pub role: u32,
    /// The role that needs the privileges on `table`. It differs from `role` as [`CatalogSnapshot::code_owner`] says.
    pub privileged_role: u32,
    /// For each remote column, the local one.
    pub columns: Vec<LocalColumn>,
    /// How to find the row of an update or a delete, or why that is not possible.
    lookup: SqlResult<RowLookup>,
    /// If some partition is written as another role, each row is routed first, and written to its partition by name.
    pub partitions: Option<Partitions>,
    /// Whether a trigger or a function can see each write, so that the writes cannot be batched.
    pub is_observed: bool,
    /// Whether a local publication passes the changes on.
    pub is_published: bool,
    /// The statements that have been needed so far.
    pub statements: Mutex<BTreeMap<Purpose, RemoteRowsStatement>>,
}

pub(crate) struct LocalColumn {
    /// The column's position in the local table.
    pub position: usize,
    /// The oid and the modifier of the type below all domains.
    pub base_type: u32,
    pub type_mod: i32,
    pub collation: u32,
}

/// How the local row of a remote row is found.
pub(crate) struct RowLookup {
    /// The indexes of the remote columns that identify the row.
    pub columns: Vec<usize>,
    /// Whether they are a key. If not, the table is scanned for one of the rows with these values.
    pub is_unique: bool,
}

pub(crate) struct Partitions {
    pub router: Mutex<PartitionRouter>,
    /// The partitions that store rows, by oid.
    pub leaves: BTreeMap<u32, Arc<RelationMapping>>,
}

fn prerequisite_error(message: String) -> SqlError {
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// Returns the local columns with the names of the remote ones. Fails with 55000 if one is missing or generated.
fn local_columns(catalog: &Arc<dyn Catalog>, remote: &RemoteRelation, table: &Table) -> SqlResult<Vec<LocalColumn>> {
    let relation = catalog.relation(table.id).ok_or_else(|| SqlError::undefined_table(&table.name))?;
    let session = SessionSnapshot::without_path();
    let analyzer = Analyzer::new(catalog, &session);

    let mut columns = Vec::new();
    let mut missing = Vec::new();
    for name in remote.columns.iter().map(|column| &*column.name) {
        let position = table.place_of(name).ok().filter(|at| table.columns[*at].generated.is_none());
        let Some((position, attribute)) = position.zip(relation.columns.iter().find(|column| column.name == name))
        else {
            missing.push(format!("\"{name}\""));
            continue;
        };
        let (base_type, type_mod) = analyzer.base_type_and_typmod(attribute.ty, attribute.typmod);
        columns.push(LocalColumn { position, base_type, type_mod, collation: attribute.collation });
    }
    if missing.is_empty() {
        return Ok(columns);
    }

    let schema = &table.schema;
    let name = &table.name;
    let plural = if missing.len() == 1 { "" } else { "s" };
    Err(prerequisite_error(format!(
        "logical replication target relation \"{schema}.{name}\" is missing replicated column{plural}: {}",
        missing.join(", ")
    )))
}

/// Fails unless `role` may apply `operation` to a table: with 42501 without the privilege, and with 0A000 if row
/// security applies to the role.
pub(crate) fn check_privileges(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    operation: Operation,
    role: u32,
) -> SqlResult<()> {
    let needed = match operation {
        Operation::Insert => acl::INSERT,
        Operation::Update => acl::SELECT | acl::UPDATE,
        Operation::Delete => acl::SELECT | acl::DELETE,
        Operation::Truncate => acl::TRUNCATE,
    };
    if catalog.held(role, &Securable::table(table)).privileges & needed != needed {
        return Err(denied(format!("permission denied for table {}", table.name)));
    }
    check_no_row_security(catalog, table, role)
}

fn check_no_row_security(catalog: &CatalogSnapshot, table: &TableDescriptor, role: u32) -> SqlResult<()> {
    if !catalog.has_row_security(table, role) {
        return Ok(());
    }

    let user = catalog.roles().name_of(role);
    let name = &table.name;
    let message = format!("user \"{user}\" cannot replicate into relation with row-level security enabled: \"{name}\"");
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        .with_hint("Give that role BYPASSRLS, or do not force row security on the table."))
}

impl RelationMapping {
    /// Maps a remote table to the local `table`, in the catalog as the subscription's owner sees it. Fails with 55000 if
    /// the table lacks a column.
    pub fn new(
        catalog: &CatalogSnapshot,
        remote: &RemoteRelation,
        table: &Table,
        apply_role: ApplyRole,
    ) -> SqlResult<Self> {
        let shared = catalog.shared();
        let columns = local_columns(&shared, remote, table)?;
        let members = catalog.with_partitions(table.id);
        let leaves = Vec::from_iter(members.iter().copied().filter(|member| member.family.partitioned_by.is_none()));

        let (role, privileged_role) = match apply_role {
            ApplyRole::TableOwner => (catalog.code_owner(table), catalog.protection(&Securable::table(table)).owner),
            ApplyRole::SubscriptionOwner => (catalog.user(), catalog.user()),
        };
        let has_other_role =
            |member: &&Table| apply_role == ApplyRole::TableOwner && catalog.code_owner(member) != role;
        let others = Vec::from_iter(members.iter().copied().filter(has_other_role));
        let partitions =
            if others.is_empty() { None } else { Some(Partitions::new(catalog, remote, &others, &leaves)?) };

        let mut is_observed = has_observing_default(table, &columns)?;
        for leaf in &leaves {
            is_observed |= Target::of(leaf).checks.iter().any(Check::sees_writes)
                || (catalog.has_triggers(leaf.id) && has_replica_triggers(&shared, leaf)?);
        }

        Ok(RelationMapping {
            table: Arc::clone(table),
            members: members.iter().map(|member| member.id).collect(),
            role,
            privileged_role,
            columns,
            lookup: RowLookup::new(remote, table, &members),
            partitions,
            is_observed,
            is_published: leaves.iter().any(|leaf| catalog.publishes(leaf.id)),
            statements: Mutex::default(),
        })
    }

    /// Fails with 55000 if the publisher sends nothing by which the table's rows can be found.
    pub fn lookup(&self) -> SqlResult<&RowLookup> {
        self.lookup.as_ref().map_err(Clone::clone)
    }

    /// Fails as [`check_privileges`] does.
    pub fn check_permitted(&self, catalog: &CatalogSnapshot, operation: Operation) -> SqlResult<()> {
        check_privileges(catalog, &self.table, operation, self.privileged_role)?;
        check_no_row_security(catalog, &self.table, self.role)
    }
}

impl Partitions {
    /// Maps each of `leaves`. `others` are the partitions of any level that run as another role than the named table.
    fn new(
        catalog: &CatalogSnapshot,
        remote: &RemoteRelation,
        others: &[&Table],
        leaves: &[&Table],
    ) -> SqlResult<Self> {
        // Rows are routed as the named table's role, which must not evaluate what another owner has written.
        for partition in others {
            let key = catalog.partition_key(partition)?;
            if key.is_some_and(|key| key.parts.iter().any(|part| part.column() == 0)) {
                let feature = format!("routing a subscription's rows by an expression of \"{}\"", partition.name);
                return Err(SqlError::unsupported(feature).with_hint("Give that partition the owner of its parent."));
            }
        }

        let mut mappings = BTreeMap::new();
        for leaf in leaves {
            mappings.insert(leaf.id, Arc::new(RelationMapping::new(catalog, remote, leaf, ApplyRole::TableOwner)?));
        }
        Ok(Partitions { router: Mutex::default(), leaves: mappings })
    }
}

/// Returns whether a column that the publisher does not send has a default that calls a volatile function of a user,
/// which must see the earlier writes.
fn has_observing_default(table: &Table, sent: &[LocalColumn]) -> SqlResult<bool> {
    for (at, column) in table.visible().filter(|(_, column)| column.generated.is_none() && column.sequence.is_none()) {
        let of_domain = pg::types::is_domain(column.column_type.pg_type.oid()).then_some("DEFAULT");
        if let Some(text) = column.default.as_deref().or(of_domain)
            && !sent.iter().any(|sent| sent.position == at)
        {
            let default = Expression::default(text, column, &table.family.callable)?;
            if default.calls_users() && default.is_volatile() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns whether a row trigger of `table` is enabled for replicas.
fn has_replica_triggers(catalog: &Arc<dyn Catalog>, table: &Table) -> SqlResult<bool> {
    for operation in [Operation::Insert, Operation::Update, Operation::Delete] {
        let event = Event { relation: table.id, operation, updated: (0..table.columns.len()).collect() };
        for timing in [Timing::BeforeRow, Timing::AfterRow] {
            if triggers(catalog, &event, timing)?.iter().any(|trigger| trigger.is_enabled(true)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the keys by which a subscriber may find the rows of `table`: its replica identity, then its primary key.
fn keys(table: &Table) -> impl Iterator<Item = Vec<usize>> {
    let primary = table.primary_key.as_ref().map(|_| table.key.clone());
    table.replica_identity_index().map(|(_, columns)| columns).into_iter().chain(primary)
}

/// Returns the first of the [`keys`] whose old values the publisher sends, as indexes of remote columns.
fn sent_key(remote: &RemoteRelation, table: &Table) -> Option<Vec<usize>> {
    let index_of = |at: &usize| {
        remote.columns.iter().position(|column| column.is_key() && *column.name == *table.columns[*at].name)
    };
    keys(table).find_map(|key| key.iter().map(index_of).collect())
}

/// Returns the columns that identify a row of a partitioned table without a key, if each partition has a sent one.
fn key_of_partitions(remote: &RemoteRelation, members: &[&Table], sent: &[usize]) -> Option<Vec<usize>> {
    let mut columns = BTreeSet::new();
    for leaf in members.iter().filter(|member| member.family.partitioned_by.is_none()) {
        columns.extend(sent_key(remote, leaf)?);
    }
    if !remote.has_full_identity {
        return Some(sent.to_vec()).filter(|sent| !sent.is_empty());
    }

    // Rows of two partitions may have the same key, unless it also decides the partition.
    let is_in_key = |name: &String| columns.iter().any(|index| *remote.columns[*index].name == **name);
    let is_unique = members.iter().all(|member| member.partition_columns().iter().all(is_in_key));
    is_unique.then(|| Vec::from_iter(columns.iter().copied()))
}

impl RowLookup {
    /// Chooses how to find the rows of `table`, whose `members` are itself and its partitions.
    fn new(remote: &RemoteRelation, table: &Table, members: &[&Table]) -> SqlResult<Self> {
        let sent = Vec::from_iter((0..remote.columns.len()).filter(|index| remote.columns[*index].is_key()));
        if let Some(columns) = sent_key(remote, table).or_else(|| key_of_partitions(remote, members, &sent)) {
            return Ok(RowLookup { columns, is_unique: true });
        }
        if remote.has_full_identity {
            return Ok(RowLookup { columns: sent, is_unique: false });
        }

        let RemoteRelation { schema, name, .. } = remote;
        if keys(table).next().is_none() {
            return Err(prerequisite_error(format!(
                "logical replication target relation \"{schema}.{name}\" has neither REPLICA IDENTITY index nor PRIMARY \
                 KEY and published relation does not have REPLICA IDENTITY FULL"
            )));
        }
        Err(prerequisite_error(format!(
            "publisher did not send replica identity column expected by the logical replication target relation \
             \"{schema}.{name}\""
        )))
    }
}
