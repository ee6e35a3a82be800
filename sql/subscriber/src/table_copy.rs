//! The first copy of a subscription's tables.
//!
//! Each table is read in the snapshot of a temporary slot, and loaded by COPY FROM. Its rows commit together with that
//! slot's LSN, and the stream's changes from before it are left out. The stream waits during the copies, so it cannot
//! pass that LSN, and no table needs a stream of its own to catch up.
//!
//! COPY runs as the table's owner. Where that role cannot name the table, a partition runs as another role, or a domain
//! needs a session for its check, the rows are applied like the stream's inserts instead.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, sql_bail},
    role::acl,
    subscription::origin_name,
};
use copy_format::{CopyStatement, options::Layout};
use gateway::thread;
use pg::{ObjectKind, Operation};
use pg_walstream::{ColumnData, ColumnInfo};
use replication::{
    Lsn,
    subscription::{
        publisher::{Publisher, identifier, list},
        state::{self, TablePhase, TableState},
        stream::{Change, RemoteRelation, RemoteTransaction, RowChange},
    },
};
use session::Step;

use super::{
    LABEL,
    apply::Applier,
    mapping::RelationMapping,
    worker::{Worker, WorkerError, apply_role, interruptible, is_transient},
};

/// The first copy of one table, whose rows the publisher has begun to send.
struct RunningCopy<'a> {
    publisher: &'a mut Publisher,
    slot: String,
    remote: Arc<RemoteRelation>,
    /// The COPY FROM that would take the rows.
    sql: String,
    /// The state that commits together with the rows.
    final_state: TableState,
}

/// Returns the role that can load all rows of a table by one COPY, if there is one.
fn copying_role(catalog: &CatalogSnapshot, mapping: &RelationMapping) -> SqlResult<Option<u32>> {
    let schema = catalog.securable_schema(&mapping.table.schema)?;
    let can_name_table = catalog.held(mapping.role, &schema).privileges & acl::USAGE != 0;
    let has_one_role = mapping.partitions.is_none() && mapping.role == mapping.privileged_role;
    let mut types = mapping.table.columns.iter().map(|column| column.column_type.pg_type.oid());
    let needs_session = types.any(|oid| calls_function(catalog, oid));
    Ok((can_name_table && has_one_role && !needs_session).then_some(mapping.role))
}

/// Returns whether a domain within the type with this oid calls a user's function. COPY parses values without a session.
fn calls_function(catalog: &CatalogSnapshot, type_oid: u32) -> bool {
    let parts = catalog.parts_of_type(type_oid).into_iter().filter_map(|id| catalog.object(id));
    let mut needed = parts.filter(|_| catalog.has_domain(type_oid)).flat_map(|part| &part.objects);
    needed.any(|id| catalog.object(*id).is_some_and(|object| object.kind == ObjectKind::Function))
}

/// Turns a line of COPY's output into the insert of its row.
fn insert_of(line: &Bytes, layout: &Layout, relation: &Arc<RemoteRelation>) -> SqlResult<Change> {
    let line = line.slice_ref(line.strip_suffix(b"\n").unwrap_or(line));
    let mut fields = Vec::new();
    copy_format::split_fields(&line, layout, relation.columns.len(), &mut fields)?;
    if fields.len() != relation.columns.len() {
        sql_bail!(PROTOCOL_VIOLATION, "a row of the publisher lacks a column");
    }

    let new = fields.into_iter().map(|field| field.map_or_else(ColumnData::null, ColumnData::text_bytes)).collect();
    Ok(Change::Row(RowChange {
        operation: Operation::Insert,
        relation: Arc::clone(relation),
        old: None,
        new: Some(new),
    }))
}

impl Worker {
    /// Copies the tables that have no copy yet. An error in one table's data is reported, and the others are copied all
    /// the same. Returns whether there was none.
    pub(crate) async fn copy_tables(&mut self, publisher: &mut Publisher) -> SqlResult<bool> {
        let mut has_all = true;
        for id in Vec::from_iter(self.tables.values().filter(|state| state.awaits_copy()).map(|state| state.table)) {
            let Some(table) = self.session.snapshot().by_id(id).cloned() else { continue };
            self.activity.copied_table = id;
            let copied = self.copy_table(publisher, &table).await;
            self.activity.copied_table = 0;

            match copied {
                Ok(()) => {}
                Err(error) if is_transient(&error) => return Err(error),
                Err(error) => {
                    self.session.abort();
                    let context = format!("the first copy of table \"{}.{}\"", table.schema, table.name);
                    self.fail(WorkerError { context, ..error.into() }, true).await?;
                    // The old connection may be in the middle of its COPY.
                    *publisher = self.connect().await?;
                    has_all = false;
                }
            }
        }
        Ok(has_all)
    }

    async fn copy_table(&mut self, publisher: &mut Publisher, table: &Table) -> SqlResult<()> {
        self.set_states(&[TableState::new(table.id, TablePhase::Copying, 0)]).await?;
        self.report(|_| {}).await?;

        // The time makes the name differ from that of a slot whose lost connection the publisher has not noticed yet.
        let slot = format!("{}_sync_{}", origin_name(self.object.id), self.session.gateway().now_us());
        let begun = publisher.begin_copy(&slot, &table.schema, &table.name, &self.parameters.publications);
        let copy = interruptible(&self.cancel, begun).await?;

        let remote = Arc::new(RemoteRelation {
            id: table.id,
            schema: table.schema.clone(),
            name: table.name.clone(),
            has_full_identity: false,
            columns: copy.columns.iter().map(|name| ColumnInfo::new(0, name.clone(), 0, -1)).collect(),
        });
        let columns =
            if copy.columns.is_empty() { String::new() } else { format!("({})", list(&copy.columns, identifier)) };
        let sql = format!("COPY {}.{} {columns} FROM STDIN", identifier(&table.schema), identifier(&table.name));
        let final_state = TableState::new(table.id, TablePhase::Copied, copy.lsn.0);
        let mut copy = RunningCopy { publisher, slot, remote, sql, final_state };

        let catalog = self.session.snapshot();
        let mapping = RelationMapping::new(&catalog, &copy.remote, table, apply_role(&self.parameters))?;
        mapping.check_permitted(&catalog, Operation::Insert)?;
        if let Some(role) = copying_role(&catalog, &mapping)? {
            let scope = self.session.enter_apply_scope(role)?;
            let loaded = self.load_rows(&mut copy, role).await;
            self.session.leave_owner_scope(scope);
            loaded?;
        } else {
            self.insert_rows(&mut copy).await?;
        }
        self.session.take_notices();

        self.tables.insert(table.id, final_state);
        tracing::info!(subscription = self.object.name, table = table.name, "the first copy of a table is complete");
        Ok(())
    }

    /// Runs COPY FROM in a session that acts as `role`, and commits.
    async fn load_rows(&mut self, copy: &mut RunningCopy<'_>, role: u32) -> SqlResult<()> {
        self.session.simple(&copy.sql).await?;
        if !matches!(self.session.next().await?, Some(Step::CopyIn(_))) {
            return Err(SqlError::internal("COPY FROM has not begun"));
        }

        // Only now is the table locked. Its name may have passed to another table, or the table to another owner.
        let catalog = self.session.snapshot();
        let table = replication::subscription::local_table(&catalog, &copy.remote.schema, &copy.remote.name)?;
        let mapping = RelationMapping::new(&catalog, &copy.remote, table, apply_role(&self.parameters))?;
        if table.id != copy.final_state.table || copying_role(&catalog, &mapping)? != Some(role) {
            return Err(SqlError::serialization("A table was changed while its first copy waited for it."));
        }

        while let Some(rows) = interruptible(&self.cancel, copy.publisher.connection.receive()).await? {
            // Only the first row can be long, so it is not copied. The others are joined, which saves calls.
            let Some((first_row, later_rows)) = rows.split_first() else { continue };
            self.session.copy_data(first_row.clone()).await?;
            self.session.copy_data(later_rows.concat().into()).await?;
        }

        self.end_copy(copy).await?;
        self.session.copy_done().await?;
        while self.session.next().await?.is_some() {}
        Ok(())
    }

    /// Applies the rows as inserts of one transaction, and commits.
    async fn insert_rows(&mut self, copy: &mut RunningCopy<'_>) -> SqlResult<()> {
        let parsed = pg::parse(&copy.sql)?.pop().ok_or_else(|| SqlError::internal("a statement is empty"))?;
        let layout = CopyStatement::of(&parsed)?.layout;
        let start_lsns = [(copy.final_state.table, Lsn::default())].into();
        let mut applier = Applier::new(start_lsns, apply_role(&self.parameters));

        self.session.begin_statement(LABEL)?;
        self.session.transaction().begin_block()?;
        while let Some(lines) = interruptible(&self.cancel, copy.publisher.connection.receive()).await? {
            let changes = lines.iter().map(|line| insert_of(line, &layout, &copy.remote)).collect::<SqlResult<_>>()?;
            let commit_lsn = Lsn::default();
            let part =
                RemoteTransaction { xid: 0, commit_lsn, commit_us: 0, changes, is_continued: true, end_lsn: None };
            thread::enter().await?;
            applier.apply(&mut self.session, &[part]).map_err(|failed| failed.error)?;
        }

        self.end_copy(copy).await?;
        self.commit(Lsn::default()).await
    }

    /// Ends the publisher's part, and writes the table's state in the open transaction, so that it commits with the rows.
    async fn end_copy(&mut self, copy: &mut RunningCopy<'_>) -> SqlResult<()> {
        interruptible(&self.cancel, copy.publisher.end_copy(&copy.slot)).await?;
        self.check_current()?;
        state::update_tables(&self.session.transaction().txn().await?, self.object.id, &[copy.final_state]).await
    }
}
