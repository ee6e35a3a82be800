//! Compiles simple statements to key plans: direct key accesses that bypass the planner. Pure logic, without I/O.

use catalog::{
    CatalogSnapshot, Identity, Sequence, Table,
    descriptor::IndexColumn,
    types::{Datum, PgType},
};
use scalar::{CompileError, Compiler, Scalar, StatementInputs, assignment};
use sqlparser::ast::{
    AssignmentTarget, Delete, Expr, FromTable, GroupByExpr, Insert, LimitClause, ObjectName, OrderByKind,
    OrderByOptions, OrderBySort, Query, Select, SelectItem, SetExpr, Statement, TableFactor, TableObject,
    TableWithJoins, Update,
};
use syntax::{
    candidate::{FUNCTIONS, OPERATORS},
    identifier::{folded, relation_name},
    row_lock::{self, RowLockClause},
};
use table::write::Target;

use super::{
    Access, InsertPlan, KeyPlan, ModifyPlan, ReadPlan, Selection,
    access::{self, decline_if},
    returning::Projection,
};
use crate::keyplan::{
    canonical::{self, is_default},
    index_only,
    returning::mark,
};

/// A plan and its parameters' types.
pub struct CompiledPlan {
    pub plan: KeyPlan,
    /// The types of all parameters, up to the highest one that the statement uses.
    pub params: Vec<PgType>,
}

type Result<T> = std::result::Result<T, CompileError>;

/// Compiles a simple statement to direct key accesses. Fails with `CompileError::Unknown` if the statement needs the
/// planner and the executor, or if PostgreSQL's grammar, whose tree is `parsed`, does not read it as `statement`.
///
/// It may fail in that way for a wrong statement too, because the analyser reports every error.
///
/// Only statements that [`syntax::candidate`] accepts get here.
pub fn compile(
    parsed: &pg::ParsedStatement,
    statement: &Statement,
    catalog: &CatalogSnapshot,
    params: StatementInputs,
) -> Result<CompiledPlan> {
    let compiled = match statement {
        Statement::Query(query) => compile_select(query, catalog, params),
        Statement::Insert(insert) => compile_insert(insert, catalog, params),
        Statement::Update(update) => compile_update(update, catalog, params),
        Statement::Delete(delete) => compile_delete(delete, catalog, params),
        _ => Err(CompileError::Unknown),
    }?;

    // Key plans convert between strings and other types without a look at the user's casts.
    let is_declined = catalog.hides_builtins(FUNCTIONS, OPERATORS)
        || catalog
            .of_kind(pg::ObjectKind::Cast)
            .any(|cast| cast.others == [analyzer::ddl::object::REPLACES_CONVERSION])
        || !canonical::has_same_tree_in_grammar(parsed, statement);
    if is_declined { Err(CompileError::Unknown) } else { Ok(compiled) }
}

/// Resolves a FROM item that is a plain user table, and returns it with its alias.
fn resolve_plain_table(from: &TableWithJoins, catalog: &CatalogSnapshot) -> Result<(Table, Option<String>)> {
    decline_if(!from.joins.is_empty())?;
    let TableFactor::Table { name, alias, args: None, with_hints, version: None, partitions, sample: None, .. } =
        &from.relation
    else {
        return Err(CompileError::Unknown);
    };
    let renames_columns = alias.as_ref().is_some_and(|alias| !alias.columns.is_empty());
    decline_if(!with_hints.is_empty() || !partitions.is_empty() || renames_columns)?;

    let table = resolve_table(name, catalog)?;
    // A table with partitions or children needs the executor.
    decline_if(table.family.has_others_rows())?;
    Ok((table, alias.as_ref().map(|alias| folded(&alias.name))))
}

fn resolve_table(name: &ObjectName, catalog: &CatalogSnapshot) -> Result<Table> {
    let name = relation_name(name)?;
    // An unknown name may be a view or a system table, so leave it, and any error, to the analyser.
    let table = catalog.resolve(name.schema.as_deref(), &name.name).map_err(|_| CompileError::Unknown)?;
    catalog.check_not_other_temporary(table, "access")?;
    table.check_collator_versions()?;
    Ok(Table::clone(table))
}

/// For a query on one plain table without grouping, returns its SELECT, the table and the table's alias.
pub(super) fn as_single_table_select<'q>(
    query: &'q Query,
    catalog: &CatalogSnapshot,
) -> Result<(&'q Select, Table, Option<String>)> {
    let SetExpr::Select(select) = &*query.body else { return Err(CompileError::Unknown) };
    let has_no_extra_clauses =
        query.with.is_none() && query.fetch.is_none() && query.for_clause.is_none() && query.pipe_operators.is_empty();
    decline_if(!has_no_extra_clauses || !has_only_basic_clauses(select))?;

    let [from] = select.from.as_slice() else { return Err(CompileError::Unknown) };
    let (table, alias) = resolve_plain_table(from, catalog)?;
    Ok((&**select, table, alias))
}

/// Compiles a SELECT of few rows of one table. Fails with `CompileError::Unknown` if the executor must run it.
fn compile_select(query: &Query, catalog: &CatalogSnapshot, params: StatementInputs) -> Result<CompiledPlan> {
    let (select, table, alias) = as_single_table_select(query, catalog)?;
    decline_if(select.distinct.is_some())?;
    let lock = compile_locking_clause(query, alias.as_deref().unwrap_or(&table.name))?;

    let mut compiler = Compiler::over(&table, alias, params);
    let projection = Projection::compile(&mut compiler, &table, &select.projection)?;
    let mut selection = access::select(&mut compiler, &table, select.selection.as_ref())?;
    let limit = compile_limit(&mut compiler, query)?;
    let order = scan_order(&mut compiler, query, select, &table, &selection)?;

    // A read is narrow if its keys or its LIMIT bound it. Several point lookups come in no order, so they can serve
    // neither ORDER BY nor LIMIT.
    let is_narrow = match &selection.access {
        Access::Points(points) if lock.is_some() => {
            key_plan_can_lock_rows(&selection) && limit.is_none() && (points.len() == 1 || order == ScanOrder::Any)
        }
        Access::Range { .. } if lock.is_some() => false,
        Access::Points(points) => points.len() == 1 || (order == ScanOrder::Any && limit.is_none()),
        Access::Range { prefix, low, high } => {
            limit.is_some() || !prefix.is_empty() || (low.is_some() && high.is_some())
        }
    };
    // Leave wide range scans to the executor, which scans in parallel and pushes filters down to the stores.
    let filters_until_limit = limit.is_some() && selection.filter.is_some() && selection.index.is_none();
    decline_if(!is_narrow || filters_until_limit)?;

    decline_if(filters_on_another_index(&table, &selection))?;

    // Find the columns that the query reads. If an index has them all, the table's rows need not be fetched.
    let mut needed_columns = vec![false; table.columns.len()];
    projection.mark_columns(&mut needed_columns);
    if let Some(filter) = &selection.filter {
        mark(filter, &mut needed_columns);
    }

    let target = Target::new(table.clone());
    let is_range = matches!(selection.access, Access::Range { .. });
    let mut is_index_only =
        is_range && selection.index.is_some_and(|at| target.indexes[at].covers(&table, &needed_columns));
    if !is_index_only
        && lock.is_none()
        && let Some(at) = index_only::find_covering_index(&target, &selection, &needed_columns, order != ScanOrder::Any)
    {
        selection.index = Some(at);
        is_index_only = true;
    }

    // Only statistics can tell whether fetching all these rows by key is faster than scanning the primary key's range.
    decline_if(selection.replaces_key_range && is_range && !is_index_only && limit.is_none())?;

    let params = compiler.params.finish()?;
    let reverse = order == ScanOrder::Descending;
    let plan = ReadPlan { target, selection, projection, needed_columns, is_index_only, reverse, limit, lock };
    Ok(CompiledPlan { plan: KeyPlan::Read(plan), params })
}

/// Returns whether a range scan also filters on a column that has another index. The cost-based planner must then
/// choose between the indexes.
fn filters_on_another_index(table: &Table, selection: &Selection) -> bool {
    let (Access::Range { prefix, low, high }, Some(filter)) = (&selection.access, &selection.filter) else {
        return false;
    };

    let mut is_tested = vec![false; table.columns.len()];
    mark(filter, &mut is_tested);

    // The columns that bound this scan are no reason to choose another index.
    let bounded = prefix.len() + usize::from(low.is_some() || high.is_some());
    for column in key_order_columns(table, selection).iter().take(bounded) {
        is_tested[column.at] = false;
    }

    let mut indexed = table.public_indexes().flat_map(|index| index.positions()).chain(table.key.iter().copied());
    indexed.any(|at| is_tested[at]) || (!table.expression_indexes.is_empty() && is_tested.contains(&true))
}

/// Returns the query's locking clause, which must apply to its only table `name`.
fn compile_locking_clause(query: &Query, name: &str) -> Result<Option<RowLockClause>> {
    let clause = match query.locks.as_slice() {
        [] => return Ok(None),
        [clause] => clause,
        _ => return Err(CompileError::Unknown),
    };

    let clause = row_lock::decoded(clause).ok_or(CompileError::Unknown)?;
    if clause.of.iter().all(|of| folded(of) == name) { Ok(Some(clause)) } else { Err(CompileError::Unknown) }
}

/// Returns whether a SELECT has no grouping, no windows and no clause of another SQL dialect.
fn has_only_basic_clauses(select: &Select) -> bool {
    let has_no_groups = matches!(
    &select.group_by,
    GroupByExpr::Expressions(groups, modifiers) if groups.is_empty() && modifiers.is_empty()
    );
    has_no_groups
        && select.top.is_none()
        && select.into.is_none()
        && select.lateral_views.is_empty()
        && select.prewhere.is_none()
        && select.having.is_none()
        && select.qualify.is_none()
        && select.named_window.is_empty()
        && select.cluster_by.is_empty()
        && select.distribute_by.is_empty()
        && select.sort_by.is_empty()
        && select.connect_by.is_empty()
        && select.exclude.is_none()
        && !select.projection.is_empty()
}

/// Compiles the LIMIT, if any. Fails with `CompileError::Unknown` for an OFFSET, or a limit that depends on a row.
fn compile_limit(compiler: &mut Compiler<'_>, query: &Query) -> Result<Option<Scalar>> {
    let Some(clause) = &query.limit_clause else { return Ok(None) };
    let LimitClause::LimitOffset { limit: Some(limit), offset: None, limit_by } = clause else {
        return Err(CompileError::Unknown);
    };
    decline_if(!limit_by.is_empty())?;

    let scalar = compiler.assigned(limit, PgType::Int8.plain(), "limit").map_err(|_| CompileError::Unknown)?;
    if scalar.is_constant() { Ok(Some(scalar)) } else { Err(CompileError::Unknown) }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ScanOrder {
    Any,
    Ascending,
    Descending,
}

/// Returns the scan direction that satisfies ORDER BY. Fails with `CompileError::Unknown` if the rows would need a
/// sort.
fn scan_order(
    compiler: &mut Compiler<'_>,
    query: &Query,
    select: &Select,
    table: &Table,
    selection: &Selection,
) -> Result<ScanOrder> {
    let Some(order_by) = &query.order_by else { return Ok(ScanOrder::Any) };
    let OrderByKind::Expressions(expressions) = &order_by.kind else { return Err(CompileError::Unknown) };
    decline_if(order_by.interpolate.is_some())?;

    // Count the leading key columns that equalities fix. The scan is ordered by the remaining ones.
    let key = key_order_columns(table, selection);
    let prefix_len = match &selection.access {
        Access::Points(points) if points.len() == 1 => key.len(),
        Access::Points(_) => return Err(CompileError::Unknown),
        Access::Range { prefix, .. } => prefix.len(),
    };

    let mut rest = key[prefix_len..].iter();
    let mut order = ScanOrder::Any;
    for expression in expressions {
        let column = order_by_column_position(compiler, select, &expression.expr)?;
        decline_if(expression.with_fill.is_some())?;

        // A column that an equality fixes has the same value in all rows, so it does not affect their order.
        if key[..prefix_len].iter().any(|fixed_column| fixed_column.at == column) {
            continue;
        }

        // Every other item must be the key's next column, and all must need the same direction.
        let Some(next) = rest.next().filter(|next| next.at == column) else { return Err(CompileError::Unknown) };
        let direction = column_scan_order(&expression.options, next, table).ok_or(CompileError::Unknown)?;
        decline_if(order != ScanOrder::Any && order != direction)?;
        order = direction;
    }
    Ok(order)
}

/// Returns the position of the table column that an ORDER BY item names. Fails with `CompileError::Unknown` for
/// anything else, including an alias from the select list.
pub(super) fn order_by_column_position(compiler: &mut Compiler<'_>, select: &Select, expr: &Expr) -> Result<usize> {
    let is_alias = |name| {
        let defines_alias = |item: &SelectItem| match item {
            SelectItem::ExprWithAlias { alias, .. } => folded(alias) == folded(name),
            _ => false,
        };
        select.projection.iter().any(defines_alias)
    };
    let is_column =
        matches!(expr, Expr::CompoundIdentifier(_)) || matches!(expr, Expr::Identifier(name) if !is_alias(name));
    decline_if(!is_column)?;

    match compiler.expr(expr)?.scalar {
        Scalar::Column(column) => Ok(column),
        _ => Err(CompileError::Unknown),
    }
}

/// Returns the columns by which a selection's keys are ordered.
fn key_order_columns(table: &Table, selection: &Selection) -> Vec<IndexColumn> {
    match selection.index {
        Some(place) => table.indexes[place].columns.clone(),
        None => table.key.iter().map(|at| IndexColumn { at: *at, descending: false, nulls_first: false }).collect(),
    }
}

/// Returns the scan direction that gives a key column the wanted order; `None` if neither does.
fn column_scan_order(requested: &OrderByOptions, column: &IndexColumn, table: &Table) -> Option<ScanOrder> {
    // Types stored in PostgreSQL's binary form are not encoded in sort order, so a key scan cannot satisfy ORDER BY.
    if table.columns[column.at].column_type.is_opaque() {
        return None;
    }

    let descending = match requested.sort {
        None | Some(OrderBySort::Asc) => false,
        Some(OrderBySort::Desc) => true,
        Some(OrderBySort::Using(_)) => return None,
    };
    let nulls_first = requested.nulls_first.unwrap_or(descending);
    let nullable = table.columns[column.at].nullable;

    // A backward scan reverses both the order of the values and the place of the NULLs.
    let fits_forward = descending == column.descending && (!nullable || nulls_first == column.nulls_first);
    let fits_backward = descending != column.descending && (!nullable || nulls_first != column.nulls_first);
    if fits_forward {
        Some(ScanOrder::Ascending)
    } else if fits_backward {
        Some(ScanOrder::Descending)
    } else {
        None
    }
}

/// Returns the position of a column that an INSERT lists or an UPDATE assigns.
fn target_column(table: &Table, name: &ObjectName) -> Result<usize> {
    let name = relation_name(name)?;
    let at = table.position(&name.name).filter(|at| name.schema.is_none() && !table.columns[*at].hidden);
    at.ok_or(CompileError::Unknown)
}

/// Returns the positions of the columns that an INSERT lists, or of all visible columns if it has no column list.
fn insert_columns(table: &Table, columns: &[ObjectName]) -> Result<Vec<usize>> {
    if columns.is_empty() {
        return Ok(table.visible().map(|(at, _)| at).collect());
    }
    let mut positions = Vec::with_capacity(columns.len());
    for name in columns {
        let at = target_column(table, name)?;
        decline_if(positions.contains(&at))?;
        positions.push(at);
    }
    Ok(positions)
}

/// Compiles a value other than DEFAULT for a column. One that is GENERATED ALWAYS takes no such value.
fn compile_value(compiler: &mut Compiler<'_>, table: &Table, at: usize, expr: &Expr) -> Result<Scalar> {
    let column = &table.columns[at];
    decline_if(column.identity == Some(Identity::Always))?;
    compiler.assigned(expr, column.column_type, &column.name)
}

/// Returns a column's compiled DEFAULT, or NULL if it has none. Fails if the default comes from a sequence.
fn default_scalar(table: &Table, at: usize) -> Result<Scalar> {
    match (scalar::default::of(table, at)?, &table.columns[at].default) {
        (None, Some(_)) => Err(CompileError::Unknown),
        (scalar, _) => Ok(scalar.unwrap_or(Scalar::Literal(Datum::Null))),
    }
}

/// Compiles INSERT … VALUES. Fails with `CompileError::Unknown` if the executor must run it, as for ON CONFLICT.
fn compile_insert(insert: &Insert, catalog: &CatalogSnapshot, params: StatementInputs) -> Result<CompiledPlan> {
    decline_if(insert.on.is_some())?;
    let TableObject::TableName(name) = &insert.table else { return Err(CompileError::Unknown) };
    let table = resolve_table(name, catalog)?;
    decline_if(table.family.partitioned_by.is_some() || table.has_opaque_unique_keys())?;

    let columns = insert_columns(&table, &insert.columns)?;
    // This compiler records the `nextval` calls ("draws"), so that their values can be fetched before the rows are
    // built.
    let mut compiler = Compiler::drawing(catalog, params);
    let rows = match &insert.source {
        // DEFAULT VALUES inserts one row without any listed column.
        None => {
            let is_only_row = true;
            vec![compile_values_row(&mut compiler, &table, &[], &[], is_only_row)?]
        }
        Some(query) => {
            let SetExpr::Values(values) = &*query.body else { return Err(CompileError::Unknown) };
            decline_if(query.with.is_some() || query.order_by.is_some() || query.limit_clause.is_some())?;
            decline_if(values.rows.windows(2).any(|pair| pair[0].len() != pair[1].len()))?;
            // Only an INSERT without a column list may leave out the last values.
            decline_if(!insert.columns.is_empty() && values.rows.iter().any(|row| row.len() < columns.len()))?;

            let is_only_row = values.rows.len() == 1;
            let rows =
                values.rows.iter().map(|row| compile_values_row(&mut compiler, &table, &columns, row, is_only_row));
            rows.collect::<Result<Vec<_>>>()?
        }
    };

    let (rows, mut draws): (Vec<_>, Vec<_>) = rows.into_iter().unzip();
    if draws.iter().all(Vec::is_empty) {
        draws.clear();
    }

    let alias = insert.table_alias.as_ref().map(|alias| folded(&alias.alias));
    let (returning, params) = returning(&table, alias, insert.returning.as_deref(), compiler.params)?;

    let plan = InsertPlan { target: Target::new(table), rows, draws, returning };
    Ok(CompiledPlan { plan: KeyPlan::Insert(plan), params: params.finish()? })
}

/// Compiles an optional RETURNING list over the table's rows. Also returns the updated parameter types.
fn returning(
    table: &Table,
    alias: Option<String>,
    items: Option<&[SelectItem]>,
    params: StatementInputs,
) -> Result<(Option<Projection>, StatementInputs)> {
    let Some(items) = items else { return Ok((None, params)) };
    let mut compiler = Compiler::over(table, alias, params);
    let projection = Projection::compile(&mut compiler, table, items)?;
    Ok((Some(projection), compiler.params))
}

/// Compiles a row of VALUES. Also returns the sequences of its `nextval` calls, in PostgreSQL's order.
fn compile_values_row(
    compiler: &mut Compiler<'_>,
    table: &Table,
    columns: &[usize],
    row: &[Expr],
    is_only_row: bool,
) -> Result<(Vec<Scalar>, Vec<Sequence>)> {
    decline_if(row.len() > columns.len())?;

    // Columns without a value get their defaults. The caller has already refused a column list longer than the row.
    let mut cells = Vec::from_iter(columns.iter().copied().zip(row.iter().map(Some)));
    cells.extend((0..table.columns.len()).filter(|at| !columns[..row.len()].contains(at)).map(|at| (at, None)));

    // The loop runs a second time only to renumber the `nextval` calls of a row whose cells were out of order.
    let mut values = vec![Scalar::Literal(Datum::Null); cells.len()];
    loop {
        for &(at, expr) in &cells {
            values[at] = match expr.filter(|expr| !is_default(expr)) {
                Some(expr) => compile_value(compiler, table, at, expr)?,
                None => compile_default(compiler, table, at)?,
            };
        }

        let draws = compiler.take_draws();
        if !is_only_row || draws.len() < 2 || cells.is_sorted_by_key(|cell| cell.0) {
            return Ok((values, draws));
        }
        // A single row is analysed in the order of its list, but evaluated in the order of the table's columns.
        cells.sort_by_key(|cell| cell.0);
    }
}

/// Compiles a column's default: the next value of its sequence if it has one, and otherwise its DEFAULT expression.
fn compile_default(compiler: &mut Compiler<'_>, table: &Table, at: usize) -> Result<Scalar> {
    let column = &table.columns[at];
    match column.sequence {
        Some(sequence) => {
            let drawn = compiler.draw(sequence)?;
            assignment(drawn, column.column_type, &column.name)
        }
        None => default_scalar(table, at),
    }
}

/// Compiles an UPDATE by key. Fails with `CompileError::Unknown` if the executor must run it.
fn compile_update(update: &Update, catalog: &CatalogSnapshot, params: StatementInputs) -> Result<CompiledPlan> {
    decline_if(update.from.is_some() || update.or.is_some() || update.limit.is_some() || !update.order_by.is_empty())?;

    let (table, alias) = resolve_plain_table(&update.table, catalog)?;
    let mut compiler = Compiler::over(&table, alias, params);
    let mut assignments: Vec<(usize, Scalar)> = Vec::with_capacity(update.assignments.len());
    for assignment in &update.assignments {
        let AssignmentTarget::ColumnName(name) = &assignment.target else { return Err(CompileError::Unknown) };
        let at = target_column(&table, name)?;
        decline_if(assignments.iter().any(|(other, _)| *other == at))?;

        let column = &table.columns[at];
        let expr = &assignment.value;
        let draws_from_sequence = is_default(expr) && column.sequence.is_some();
        decline_if(draws_from_sequence || (column.collator.is_some() && table.has_opaque_unique_keys()))?;

        let scalar = if is_default(expr) {
            default_scalar(&table, at)?
        } else {
            compile_value(&mut compiler, &table, at, expr)?
        };
        assignments.push((at, scalar));
    }

    compile_update_or_delete(
        compiler,
        &table,
        update.selection.as_ref(),
        Some(assignments),
        update.returning.as_deref(),
    )
}

/// Compiles a DELETE by key. Fails with `CompileError::Unknown` if the executor must run it.
fn compile_delete(delete: &Delete, catalog: &CatalogSnapshot, params: StatementInputs) -> Result<CompiledPlan> {
    let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
    let [from] = from.as_slice() else { return Err(CompileError::Unknown) };
    if delete.using.is_some() || delete.limit.is_some() || !delete.tables.is_empty() || !delete.order_by.is_empty() {
        return Err(CompileError::Unknown);
    }

    let (table, alias) = resolve_plain_table(from, catalog)?;
    let compiler = Compiler::over(&table, alias, params);
    compile_update_or_delete(compiler, &table, delete.selection.as_ref(), None, delete.returning.as_deref())
}

/// Compiles the WHERE clause and the RETURNING `items` of an UPDATE, or of a DELETE if `assignments` is `None`.
fn compile_update_or_delete(
    mut compiler: Compiler<'_>,
    table: &Table,
    selection: Option<&Expr>,
    assignments: Option<Vec<(usize, Scalar)>>,
    items: Option<&[SelectItem]>,
) -> Result<CompiledPlan> {
    let selection = access::select(&mut compiler, table, selection)?;
    decline_if(!key_plan_can_lock_rows(&selection))?;

    let returning = items.map(|items| Projection::compile(&mut compiler, table, items)).transpose()?;
    let params = compiler.params.finish()?;
    let target = Target::new(table.clone());
    let needed_columns = columns_read_by_change(&target, &selection, assignments.as_deref(), returning.as_ref());
    let plan = ModifyPlan { target, selection, assignments, needed_columns, returning };
    Ok(CompiledPlan { plan: KeyPlan::Modify(plan), params })
}

/// Returns for each column whether an UPDATE, or without `assignments` a DELETE, reads its old value.
fn columns_read_by_change(
    target: &Target,
    selection: &Selection,
    assignments: Option<&[(usize, Scalar)]>,
    returning: Option<&Projection>,
) -> Vec<bool> {
    let assigned_columns = assignments.map(|assignments| Vec::from_iter(assignments.iter().map(|(at, _)| *at)));
    let mut needed_columns = target.columns_read_by_write(assigned_columns.as_deref());

    let new_values = assignments.into_iter().flatten().map(|(_, scalar)| scalar);
    for scalar in new_values.chain(&selection.filter) {
        mark(scalar, &mut needed_columns);
    }
    if let Some(returning) = returning {
        returning.mark_columns(&mut needed_columns);
    }
    needed_columns
}

/// Returns whether a key plan can lock or change the selected rows; otherwise the executor must. A lookup of several
/// primary keys is excluded, because during a lock wait a row could move from one listed key to another.
fn key_plan_can_lock_rows(selection: &Selection) -> bool {
    matches!(&selection.access, Access::Points(points) if points.len() == 1 || selection.index.is_some())
}
