//! Statements about many rows: the same plans over columns, by the binder ([`crate::query::binder`]).
//!
//! ```text
//!   INSERT … SELECT, UPDATE, DELETE      streamed: any number of rows
//!   with RETURNING, ON CONFLICT, keys    the rows that are written are held, a million of them
//!   that others refer to
//!   … WHERE id = (SELECT … FOR UPDATE)   the locking query runs first; its rows stand in its place
//! ```

use std::sync::{Arc, atomic::AtomicBool};

use arrow::{array::ArrayRef, record_batch::RecordBatch};
use catalog::{
    Table,
    error::{SqlError, SqlResult, SqlState},
    types::{ColumnType, FormatSettings},
};
use futures::StreamExt;
use pg::{Value, WriteKind, tree};

use super::{
    Budget, MAX_BYTES,
    host::Caller,
    plan::{RowChange, RowPlan},
    run::{self, Call, Run},
};
use crate::{
    dml::{Loads, Target, select_for, streamed::Streamed},
    memory,
    query::{
        self,
        binder::{self, New, Surroundings, rows_of},
        explain::explain_columns,
    },
    reader::Reader,
    session::{Backend, Field},
    statistics::Statistics,
    work::Work,
};

/// What a statement gives.
pub enum Given {
    /// Rows while they come, and the forms of their columns.
    Stream(query::Rows, Vec<ColumnType>),
    /// Those that were locked.
    Batches(Vec<RecordBatch>, Vec<ColumnType>),
    /// How many rows were read or written, and the rows of the result.
    Rows(usize, pg::Rows),
}

impl Given {
    /// All rows, for a function. 54000 beyond [`MAX_BYTES`].
    pub async fn all(self) -> SqlResult<(usize, pg::Rows)> {
        let (mut batches, forms) = match self {
            Given::Rows(count, rows) => return Ok((count, rows)),
            Given::Stream(rows, forms) => (rows.boxed(), forms),
            Given::Batches(batches, forms) => (futures::stream::iter(batches).map(Ok).boxed(), forms),
        };
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while let Some(batch) = batches.next().await.transpose()? {
            let used = |column: &ArrayRef| column.to_data().get_slice_memory_size().unwrap_or_default();
            bytes += batch.columns().iter().map(used).sum::<usize>();
            if bytes > MAX_BYTES {
                let message = format!("a query of a function gives {} MiB of rows at most", MAX_BYTES >> 20);
                return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
            }
            rows.extend(rows_of(batch.columns(), &forms, batch.num_rows())?);
        }
        Ok((rows.len(), rows))
    }
}

/// What a plan over columns needs of the gateway.
pub struct Around<'a> {
    /// What runs wait by.
    pub clock: &'a Arc<dyn kv::Clock>,
    /// For the planner.
    pub statistics: &'a Statistics,
    /// Another session of the gateway has just begun a statement.
    pub has_company: bool,
}

fn refused() -> SqlError {
    SqlError::unsupported("such a statement over columns")
}

/// Runs a statement. `None` for one that cannot run over columns; nothing is written then.
pub async fn by_columns(
    plan: &Arc<RowPlan>,
    work: &mut Work<'_>,
    around: (&Call<'_>, Around<'_>),
    caller: &mut dyn Caller,
) -> SqlResult<Option<Given>> {
    let has_written = AtomicBool::new(false);
    match attempt(plan, work, around, (caller, &has_written)).await {
        Err(error) if error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED && !has_written.into_inner() => Ok(None),
        given => given.map(Some),
    }
}

async fn attempt(
    plan: &Arc<RowPlan>,
    work: &mut Work<'_>,
    (call, Around { clock, statistics, has_company }): (&Call<'_>, Around<'_>),
    (caller, has_written): (&mut dyn Caller, &AtomicBool),
) -> SqlResult<Given> {
    let (&Call { parameters, backend, .. }, Some(part)) = (call, plan.main().filter(|_| plan.may_use_columns())) else {
        return Err(refused());
    };
    // The names of objects are known to the row engine alone.
    let is_shown = |field: &Field| field.column_type.pg_type.is_shown();
    let checks_domains = call.within.depth == 0 && plan.has_domain_parameters();
    if checks_domains || plan.told.tag.is_some() || plan.fields.iter().flatten().any(is_shown) {
        return Err(refused());
    }
    let facts = Arc::new(run::facts(plan, work.settings, work.now_us, backend));
    let mut tree = memory::bounded(None, || part.statement.settled(parameters, &facts))?;
    let (statement, tables, catalog) = (&part.statement, &plan.tables, &plan.catalog);
    let statistics = &statistics.of(tables).await?;
    let context = Surroundings {
        statement,
        statistics,
        facts: &facts,
        tables,
        member: None,
        catalog,
        read_ts: work.reader.main().read_ts_taken(),
        clock,
        backend,
    };
    if plan.locks {
        lock_inner(&mut tree, &context, work).await?;
    }
    let Some(change) = &part.change else {
        let bound = binder::query(&context, &tree)?;
        if bound.locks.is_some() {
            return Ok(Given::Batches(select_for::run(&bound, work).await?.0, bound.forms));
        }
        // A transaction that holds rows keeps its priority: others may wait for it.
        let rows = match has_company && work.reader.main().write_count() == 0 {
            true => bound.start_in_company(work.reader.clone()).await?,
            false => bound.start(work.reader.clone()).await?,
        };
        let may_run_again = bound.has_aggregate_or_window() && !plan.volatile && !plan.calls;
        return Ok(Given::Stream(if may_run_again { rows.primed().await? } else { rows }, bound.forms));
    };
    // Later statements of a function, and checks of constraints, read at a snapshot that is older than a load.
    let session = (call.within.depth == 0 && work.links.is_none()).then_some(&mut *caller as &mut dyn Loads);
    if let Some(count) = stream(&context, &tree, change, (work, has_written), session).await? {
        return Ok(Given::Rows(count, Vec::new()));
    }
    if !part.statement.settles_alone() {
        return Err(refused());
    }
    let source = binder::write(&context, &tree, &change.table, New::All)?;
    let mut run = Run::new(plan, work, (call, Budget::Full), caller)?;
    run.columns = Some(source);
    run.parts(work).await.map(|(count, rows)| Given::Rows(count, rows))
}

/// What EXPLAIN shows: the plan over columns, as it is for many rows. 0A000 for a statement that has none.
pub async fn explained(
    plan: &RowPlan,
    (parameters, settings, now_us): (&[Value], &FormatSettings, i64),
    (backend, clock, client): (&Arc<Backend>, &Arc<dyn kv::Clock>, &kv::Client),
    statistics: &Statistics,
) -> SqlResult<Vec<query::profile::Line>> {
    let part = plan.main().filter(|_| plan.may_use_columns()).ok_or_else(refused)?;
    let facts = Arc::new(run::facts(plan, settings, now_us, backend));
    let tree = memory::bounded(None, || part.statement.settled(parameters, &facts))?;
    let (statement, tables, catalog) = (&part.statement, &plan.tables, &plan.catalog);
    let statistics = &statistics.of(tables).await?;
    let context = Surroundings {
        statement,
        statistics,
        facts: &facts,
        tables,
        member: None,
        catalog,
        read_ts: None,
        clock,
        backend,
    };
    let Some(change) = &part.change else {
        return explain_columns(&binder::query(&context, &tree)?, client, None).await;
    };
    let verb = match change.kind {
        WriteKind::Insert => "Insert",
        WriteKind::Update => "Update",
        WriteKind::Delete => "Delete",
        WriteKind::Merge => return Err(refused()),
    };
    let write = Some(format!("{verb} on {}", change.table.shown_name()));
    explain_columns(&binder::write(&context, &tree, &change.table, New::All)?, client, write).await
}

/// Changes rows while more are read; `None` where all must be there before one is written, or afterwards.
async fn stream(
    context: &Surroundings<'_>,
    tree: &tree::Query,
    change: &RowChange,
    (work, has_written): (&Work<'_>, &AtomicBool),
    session: Option<&mut dyn Loads>,
) -> SqlResult<Option<usize>> {
    let inserts = change.kind == WriteKind::Insert;
    if change.kind == WriteKind::Merge {
        return Err(refused());
    }
    if change.returns
        || context.statement.checks_rows()
        || change.conflict.is_some()
        || (!inserts && work.links.is_some())
    {
        return Ok(None);
    }
    // A subquery must not see the partitions that are done.
    let reader = &work.reader.as_statement();
    match (&change.members[..], inserts) {
        ([(oid, _)], _) if *oid == change.oid => {
            stream_one(context, tree, change, (work, reader, has_written), session).await.map(Some)
        }
        // Each new row has a partition of its own.
        (_, true) => Ok(None),
        (members, false) => {
            let generates = |(_, member): &(u32, Table)| member.columns.iter().any(|column| column.generated.is_some());
            if tree.relations.len() > 1 || members.iter().any(generates) || change.moves_rows() {
                return Err(refused());
            }
            let kept = context.statement.members(tree, 0)?;
            let mut count = 0;
            for (oid, member) in members.iter().filter(|(oid, _)| kept.contains(oid)) {
                let context = Surroundings { member: Some(member), ..*context };
                count +=
                    stream_one(&context, tree, &change.of_member(*oid)?, (work, reader, has_written), None).await?;
            }
            Ok(Some(count))
        }
    }
}

/// The same for the rows of one table.
async fn stream_one(
    context: &Surroundings<'_>,
    tree: &tree::Query,
    change: &RowChange,
    (work, reader, has_written): (&Work<'_>, &Reader, &AtomicBool),
    session: Option<&mut dyn Loads>,
) -> SqlResult<usize> {
    let table = &change.table;
    let named = context.tables.iter().find(|(oid, _)| tree.relations.first().is_some_and(|named| named.oid == *oid));
    let named = named.filter(|_| context.member.is_some()).map_or(table, |(_, named)| named);
    // Generated columns depend on the other columns.
    let assigns_all = change.kind != WriteKind::Delete && table.columns.iter().any(|column| column.generated.is_some());
    // The new values come in the column order of the named table, which need not be that of a member.
    let columns = named.visible().filter_map(|(_, column)| table.position(&column.name));
    let assigned = Vec::from_iter(columns.filter(|at| assigns_all || change.assigned.contains(at)));
    let new = if change.kind == WriteKind::Insert { New::All } else { New::Assigned(&assigned) };
    let plan = binder::write(context, tree, named, new)?;
    let target = Target::new(Arc::clone(table)).in_session(work.settings);
    if work.links.is_some() {
        work.reader.txn(table.storage_id).guard_spills();
    }
    tracing::trace!(write_path = "column stream");
    let streamed = Streamed { plan: &plan, work, reader, target: &target, has_written };
    match change.kind {
        WriteKind::Insert => streamed.insert(session).await,
        WriteKind::Delete => streamed.modify(None).await,
        _ => streamed.modify(Some(&assigned)).await,
    }
}

/// Runs the locking queries inside of a statement and puts their rows in their place. The statement reads what they have seen, or what is
/// newer. 0A000 for one that reads columns of the query around it.
async fn lock_inner(tree: &mut tree::Query, context: &Surroundings<'_>, work: &mut Work<'_>) -> SqlResult<()> {
    let mut inner = Vec::new();
    tree::each_locking(tree, &mut |query| inner.push(query.clone()));
    let mut all = Vec::with_capacity(inner.len());
    for query in inner {
        if tree::reads_outer(&query) {
            return Err(refused());
        }
        let bound = binder::query(context, &query)?;
        let (batches, reader) = select_for::run(&bound, work).await?;
        work.reader = reader;
        let mut rows: Vec<Vec<Value>> = Vec::new();
        for batch in batches {
            rows.extend(rows_of(batch.columns(), &bound.forms, batch.num_rows())?);
        }
        all.push(rows);
    }
    let mut all = all.into_iter();
    tree::each_locking(tree, &mut |query| *query = tree::of_rows(all.next().unwrap_or_default(), query));
    Ok(())
}
