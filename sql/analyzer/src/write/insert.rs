//! INSERT: its column list, and its three sources, which are one row, several rows of VALUES, or a query.

use pg::{
    Error, Result, SqlState,
    ast::{self, List, Node, OverridingKind},
    catalog::Relation as Table,
    oid,
    tree::{Assignment, Column, Expr, ExprKind, FromItem, Modify, Overriding, Relation, Var, WriteKind},
};

use super::{ColumnTarget, res_targets};
use crate::{
    Analyzer, Place,
    scope::subquery_relation,
    syntax::{error_at, nodes},
};

/// The columns that an INSERT fills.
pub(super) struct ColumnList<'n> {
    parts: Vec<ColumnTarget<'n>>,
    /// False if the statement has no list, so that it may give fewer values than the table has columns.
    is_explicit: bool,
}

pub(super) fn overriding(kind: OverridingKind) -> Overriding {
    match kind {
        OverridingKind::OVERRIDING_SYSTEM_VALUE => Overriding::SystemValue,
        OverridingKind::OVERRIDING_USER_VALUE => Overriding::UserValue,
        _ => Overriding::Nothing,
    }
}

impl<'n> ColumnList<'n> {
    pub(super) fn new(table: &'n Table, list: &'n List) -> Result<Self> {
        if list.is_empty() {
            let whole = |(number, column)| ColumnTarget { number, column, indirection: &[], at: None };
            return Ok(ColumnList { parts: (1..).zip(&table.columns).map(whole).collect(), is_explicit: false });
        }

        let mut parts: Vec<ColumnTarget<'n>> = Vec::new();
        for item in res_targets(list) {
            let part = ColumnTarget::find(table, item)?;
            let mut earlier = parts.iter().filter(|other| other.number == part.number);
            if earlier.any(|other| other.indirection.is_empty() || part.indirection.is_empty()) {
                let message = format!("column \"{}\" specified more than once", part.column.name);
                return Err(error_at(SqlState::DUPLICATE_COLUMN, message, part.at));
            }
            parts.push(part);
        }
        Ok(ColumnList { parts, is_explicit: true })
    }

    fn check_length(&self, values: &[Expr]) -> Result<()> {
        if let Some(extra) = values.get(self.parts.len()) {
            let message = "INSERT has more expressions than target columns";
            return Err(error_at(SqlState::SYNTAX_ERROR, message, extra.place()));
        }
        let Some(unfilled) = self.parts.get(values.len()).filter(|_| self.is_explicit) else { return Ok(()) };
        Err(error_at(SqlState::SYNTAX_ERROR, "INSERT has more target columns than expressions", unfilled.at))
    }
}

/// Returns the value that an assignment to a part of a column stores there.
fn assigned_part(mut value: Expr) -> Expr {
    let inner = match &mut value.kind {
        ExprKind::Subscript(part) => part.assign.take(),
        ExprKind::FieldStore(store) => store.fields.pop().map(|(_, field)| field),
        ExprKind::CoerceToDomain(operand, _) | ExprKind::Relabel(operand, _) if is_partial(operand) => {
            Some(operand.take())
        }
        _ => None,
    };
    inner.map_or(value, assigned_part)
}

fn is_partial(value: &Expr) -> bool {
    match &value.kind {
        ExprKind::Subscript(part) => part.assign.is_some(),
        ExprKind::CoerceToDomain(operand, _) | ExprKind::Relabel(operand, _) => is_partial(operand),
        kind => matches!(kind, ExprKind::FieldStore(_)),
    }
}

fn source_var(attnum: i16, column: &Column) -> Expr {
    column.reference(Var { relation: 1, attnum, levels_up: 0 })
}

impl Analyzer<'_> {
    pub(super) fn insert(&mut self, statement: &ast::InsertStmt) -> Result<Modify> {
        self.with_clause(statement.withClause.as_deref())?;
        let target = self.write_target(statement.relation.as_deref())?;
        let columns = ColumnList::new(&target.table, &statement.cols)?;

        let mut modify = Modify { overriding: overriding(statement.r#override), ..Modify::new(WriteKind::Insert) };
        if let Some(Node::SelectStmt(source)) = &statement.selectStmt {
            let has_clauses = !source.sortClause.is_empty()
                || source.limitOffset.is_some()
                || source.limitCount.is_some()
                || !source.lockingClause.is_empty()
                || source.withClause.is_some()
                || self.source.insert_query.is_some();
            modify.assignments = match &source.valuesLists[..] {
                rows if rows.is_empty() || has_clauses => self.insert_query(source, &columns)?,
                [Some(Node::List(row))] => self.insert_row(row, &columns)?,
                _ => self.insert_rows(&source.valuesLists, &columns)?,
            };
        }

        // In the action of a rule, the remaining clauses do not see the rule's OLD and NEW.
        let outer = std::mem::take(&mut self.scopes.levels[0].names);
        self.expose(target.item.clone());
        let conflict = statement.onConflictClause.as_deref();
        modify.on_conflict = conflict.map(|clause| self.on_conflict(clause, &target)).transpose()?;
        self.returning(statement.returningClause.as_deref(), &target, &mut modify)?;
        self.scopes.levels[0].names = outer;
        Ok(modify)
    }

    /// Analyses the only row of VALUES.
    pub(super) fn insert_row(&mut self, row: &List, columns: &ColumnList<'_>) -> Result<Vec<Assignment>> {
        let values = self.values_or_defaults(row, Place::SingleValues)?;
        let row_width = match &values[..] {
            [Expr { kind: ExprKind::Row(fields, _), .. }] => Some(fields.len()),
            _ => None,
        };
        columns.check_length(&values).map_err(|error| with_parentheses_hint(error, row_width, columns))?;
        self.assign_row(values, columns)
    }

    fn assign_row(&mut self, values: Vec<Expr>, columns: &ColumnList<'_>) -> Result<Vec<Assignment>> {
        columns.check_length(&values)?;
        let assign = |(value, part): (Expr, &ColumnTarget<'_>)| {
            Ok(Assignment { column: part.number, value: self.assign_column(value, part, None)? })
        };
        values.into_iter().zip(&columns.parts).map(assign).collect()
    }

    /// Analyses several rows of VALUES. Each value is cast to the type of its column, not to a type common to the rows.
    fn insert_rows(&mut self, lists: &List, columns: &ColumnList<'_>) -> Result<Vec<Assignment>> {
        let mut rows: Vec<Vec<Expr>> = Vec::with_capacity(lists.len());
        for list in nodes(lists) {
            let Node::List(list) = list else { return Err(Error::internal("a row of VALUES is not a list")) };
            let values = self.values_or_defaults(list, Place::Values)?;
            if rows.first().is_some_and(|first| first.len() != values.len()) {
                let at = values.iter().find_map(Expr::place);
                return Err(error_at(SqlState::SYNTAX_ERROR, "VALUES lists must all be the same length", at));
            }
            rows.push(self.assign_row(values, columns)?.into_iter().map(|item| assigned_part(item.value)).collect());
        }

        let describe = |(at, value): (usize, &Expr)| Column {
            typmod: if rows.iter().all(|row| row[at].typmod == value.typmod) { value.typmod } else { -1 },
            collation: self.type_collation(value.ty),
            ..Column::of(&format!("column{}", at + 1), value)
        };
        let described = Vec::from_iter(rows.iter().take(1).flatten().enumerate().map(describe));
        let values = (1..).zip(&described).map(|(attnum, column)| source_var(attnum, column)).collect();

        let name = "*VALUES*".to_owned();
        self.add_source(Relation { name, columns: described, values: Some(rows), ..Relation::default() });
        self.assign_row(values, columns)
    }

    /// Analyses a query as the source. Its literals and parameters without a type get that of their column.
    fn insert_query(&mut self, source: &ast::SelectStmt, columns: &ColumnList<'_>) -> Result<Vec<Assignment>> {
        let mut query = self.source.insert_query.take().map_or_else(|| self.select_untyped(source), Ok)?;
        let value = |(attnum, output): (i16, &pg::tree::Target)| match output.expr.kind {
            ExprKind::Const(_) | ExprKind::Param(_) if output.expr.ty == oid::UNKNOWN => output.expr.clone(),
            _ => source_var(attnum, &Column::of(&output.name, &output.expr)).at(output.expr.place()),
        };
        let values = Vec::from_iter((1..).zip(query.outputs()).map(value));
        if let Err(error) = columns.check_length(&values) {
            let width = match (&values[..], query.targets.first().map(|target| &target.expr.kind)) {
                ([_], Some(ExprKind::Row(fields, _))) => Some(fields.len()),
                _ => None,
            };
            return Err(with_parentheses_hint(error, width, columns));
        }

        let assignments = self.with_present_casts(|analyzer| analyzer.assign_row(values, columns))?;
        for output in query.targets.iter_mut().filter(|output| output.expr.ty == oid::UNKNOWN) {
            if let ExprKind::Param(number) = output.expr.kind {
                output.expr.ty = self.parameters.types.get(number - 1).copied().unwrap_or(oid::UNKNOWN);
            }
        }
        self.add_source(subquery_relation("*SELECT*", query));
        Ok(assignments)
    }

    fn add_source(&mut self, source: Relation) {
        self.add_relation(source);
        self.level_mut().query.from.push(FromItem::Relation(1));
    }
}

/// Adds a hint if the only value is a row with one field for each column.
fn with_parentheses_hint(error: Error, row_width: Option<usize>, columns: &ColumnList<'_>) -> Error {
    if row_width != Some(columns.parts.len()) {
        return error;
    }
    error.with_hint(
        "The insertion source is a row expression containing the same number of columns expected by the INSERT. Did \
         you accidentally use extra parentheses?",
    )
}
