//! SELECT and VALUES. The clauses are analysed in PostgreSQL's order, which decides the error of a statement that has
//! several.

use pg::{
    Error, Result, SqlState,
    ast::{LimitOption, List, Node, SelectStmt, SetOperation},
    oid, pg_bail,
    tree::{Column, Expr, FromItem, Query, Relation, Target},
};

use super::{locking::first_strength, name::output_name, sort::Matching};
use crate::{
    Analyzer, Place,
    resolve::common_typmod,
    syntax::{error_at, nodes, position, required},
};

/// The most columns that a query's result can have.
const MAX_TARGETS: usize = 1664;

/// What the context of a SELECT asks of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// A query on its own, or a subquery.
    Plain,
    /// A query whose literals get their types from where its result goes.
    Untyped,
    /// The body of a WITH query that reads itself.
    Recursive,
}

/// Fails with 42601 if a SELECT has an INTO clause.
pub(super) fn refuse_into(select: &SelectStmt, message: &str) -> Result<()> {
    let Some(into) = &select.intoClause else { return Ok(()) };
    Err(error_at(SqlState::SYNTAX_ERROR, message, into.rel.as_ref().and_then(|table| position(table.location))))
}

impl Analyzer<'_> {
    /// Analyses a query in a level of its own. Output columns of unknown type become `text`.
    pub(crate) fn select(&mut self, select: &SelectStmt) -> Result<Query> {
        self.select_as(select, Role::Plain)
    }

    /// Like [`Self::select`], but output columns of unknown type stay so.
    pub(crate) fn select_untyped(&mut self, select: &SelectStmt) -> Result<Query> {
        self.select_as(select, Role::Untyped)
    }

    /// Analyses a node that the grammar makes for a query in parentheses.
    pub(super) fn select_node(&mut self, node: Option<&Node>) -> Result<Query> {
        match node {
            Some(Node::SelectStmt(select)) => self.select(select),
            _ => Err(Error::internal("a subquery that is no SELECT")),
        }
    }

    pub(super) fn select_as(&mut self, select: &SelectStmt, role: Role) -> Result<Query> {
        let ((), mut query) = self.with_level(|this| {
            if select.op != SetOperation::SETOP_NONE {
                this.set_operation(select, role)
            } else if select.valuesLists.is_empty() {
                this.select_clauses(select, role)
            } else {
                this.values(select)
            }
        })?;

        if query.targets.len() > MAX_TARGETS {
            pg_bail!(TOO_MANY_COLUMNS, "target lists can have at most {MAX_TARGETS} entries");
        }

        self.assign_query_collations(&mut query)?;
        if query.grouping.is_grouped {
            self.check_grouping(&mut query)?;
        }
        Ok(query)
    }

    fn select_clauses(&mut self, select: &SelectStmt, role: Role) -> Result<()> {
        self.with_clause(select.withClause.as_deref())?;
        refuse_into(select, "SELECT ... INTO is not allowed here")?;
        self.declare_windows(&select.windowClause);
        self.analyze_from(&select.fromClause)?;

        let mut targets = self.target_list(&select.targetList, Place::SelectTarget)?;
        self.level_mut().query.filter = self.where_clause(select.whereClause.as_ref(), Place::Where, "WHERE")?;
        self.level_mut().query.grouping.having =
            self.where_clause(select.havingClause.as_ref(), Place::Having, "HAVING")?;

        let sort = self.sort_clause(&select.sortClause, &mut targets, Matching::Outputs(Place::OrderBy))?;
        let (group, grouping_sets) = self.group_clause(&select.groupClause, &mut targets, &sort)?;
        let distinct_on = matches!(select.distinctClause.first(), Some(Some(_)));
        let distinct = match select.distinctClause.first() {
            None => Vec::new(),
            Some(None) => self.distinct_keys(&mut targets, &sort, false)?,
            Some(Some(_)) => self.distinct_on_keys(&select.distinctClause, &mut targets, &sort)?,
        };

        self.limit_clauses(select)?;
        let windows = self.window_clauses(&mut targets)?;
        if role != Role::Untyped {
            self.resolve_unknown_targets(&mut targets)?;
        }

        let has_aggregates = self.level().has_aggregates;
        let query = &mut self.level_mut().query;
        query.grouping.is_grouped = has_aggregates || query.grouping.having.is_some() || !select.groupClause.is_empty();
        query.targets = targets;
        query.sort = sort;
        query.windows = windows;
        query.grouping.keys = group;
        query.grouping.sets = grouping_sets;
        query.grouping.is_distinct = select.groupDistinct;
        query.distinct_clause.keys = distinct;
        query.distinct_clause.is_on = distinct_on;
        self.locking_clauses(&select.lockingClause)
    }

    /// Analyses a select list or RETURNING. Items of unknown type stay so.
    pub(crate) fn target_list(&mut self, list: &List, place: Place) -> Result<Vec<Target>> {
        let mut targets = Vec::with_capacity(list.len());
        for node in nodes(list) {
            let Node::ResTarget(item) = node else { continue };
            let value = required(item.val.as_ref())?;
            if let Some(columns) = self.expand_star(value, place)? {
                targets.extend(columns.into_iter().map(|(name, expr)| self.output_column(name, expr)));
                continue;
            }

            let expr = self.expr(value, place)?;
            let name = item.name.as_deref().map_or_else(|| output_name(value, Some(&expr)), str::to_owned);
            targets.push(self.output_column(name, expr));
        }
        Ok(targets)
    }

    fn output_column(&self, name: String, expr: Expr) -> Target {
        Target { name, origin: self.origin(&expr), expr, junk: false }
    }

    /// If an expression is a column of a table, perhaps through subqueries, returns the table and the column.
    fn origin(&self, expr: &Expr) -> Option<(u32, i16)> {
        let var = expr.as_var()?;
        let relation = self.relation_of(var)?;
        let source = match &relation.cte {
            _ if relation.oid != 0 => return Some((relation.oid, var.attnum)),
            Some(reference) if reference.transition => return None,
            Some(reference) => {
                let items = &self.outer_level(var.levels_up + reference.levels_up).query.ctes;
                &items.iter().find(|item| item.name == reference.name)?.query
            }
            None => relation.subquery.as_ref()?,
        };
        source.outputs().nth(usize::try_from(var.attnum - 1).ok()?)?.origin
    }

    /// Gives the type `text` to the targets of unknown type.
    pub(crate) fn resolve_unknown_targets(&mut self, targets: &mut [Target]) -> Result<()> {
        for target in targets.iter_mut().filter(|target| target.expr.ty == oid::UNKNOWN) {
            target.expr = self.resolve_unknown(target.expr.take())?;
        }
        Ok(())
    }

    /// Analyses an optional condition.
    pub(crate) fn where_clause(&mut self, node: Option<&Node>, place: Place, construct: &str) -> Result<Option<Expr>> {
        node.map(|node| self.condition(node, place, construct)).transpose()
    }

    /// Analyses OFFSET and LIMIT into the current query.
    pub(super) fn limit_clauses(&mut self, select: &SelectStmt) -> Result<()> {
        let mut analyze = |node: &Option<Node>, place: Place| {
            let value = node.as_ref().map(|node| self.expr(node, place)).transpose()?;
            value.map(|value| self.constant_argument(value, oid::INT8, place.name())).transpose()
        };
        let offset = analyze(&select.limitOffset, Place::Offset)?;
        let limit = analyze(&select.limitCount, Place::Limit)?;

        let with_ties = select.limitOption == LimitOption::LIMIT_OPTION_WITH_TIES;
        if with_ties && matches!(&select.limitCount, Some(Node::A_Const(count)) if count.isnull) {
            pg_bail!(INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, "row count cannot be null in FETCH FIRST ... WITH TIES clause");
        }

        let query = &mut self.level_mut().query;
        query.limit_clause.offset = offset;
        query.limit_clause.count = limit;
        query.limit_clause.with_ties = with_ties;
        Ok(())
    }

    /// Casts the argument of a `construct` that is computed once for all rows. Fails with 42P10 if it reads one.
    pub(super) fn constant_argument(&mut self, value: Expr, ty: u32, construct: &str) -> Result<Expr> {
        let value = self.to_type(value, ty, -1, construct)?;
        let Some(column) = value.first_var() else { return Ok(value) };
        let message = format!("argument of {construct} must not contain variables");
        Err(error_at(SqlState::INVALID_COLUMN_REFERENCE, message, column.location))
    }

    fn values(&mut self, select: &SelectStmt) -> Result<()> {
        self.with_clause(select.withClause.as_deref())?;
        let mut rows: Vec<Vec<Expr>> = Vec::with_capacity(select.valuesLists.len());
        for node in nodes(&select.valuesLists) {
            let Node::List(row) = node else { continue };
            let row = self.expression_list(row, Place::Values)?;
            if rows.first().is_some_and(|first| first.len() != row.len()) {
                let message = "VALUES lists must all be the same length";
                return Err(error_at(SqlState::SYNTAX_ERROR, message, row.iter().find_map(Expr::place)));
            }
            rows.push(row);
        }

        let width = rows.first().map_or(0, Vec::len);
        let columns = (0..width).map(|at| self.values_column(&mut rows, at)).collect::<Result<_>>()?;
        let relation = Relation { columns, values: Some(rows), name: "*VALUES*".to_owned(), ..Relation::default() };
        let item = self.add_relation(relation);

        let columns = self.item_columns(&item, 0, None).into_iter();
        let mut targets = Vec::from_iter(columns.map(|(name, expr)| Target { name, expr, origin: None, junk: false }));
        self.level_mut().query.from.extend(item.relation.map(FromItem::Relation));
        self.expose(item);

        let sort = self.sort_clause(&select.sortClause, &mut targets, Matching::Outputs(Place::OrderBy))?;
        self.limit_clauses(select)?;
        if let Some(strength) = first_strength(&select.lockingClause) {
            pg_bail!(FEATURE_NOT_SUPPORTED, "{} cannot be applied to VALUES", strength.name());
        }

        let query = &mut self.level_mut().query;
        query.targets = targets;
        query.sort = sort;
        Ok(())
    }

    /// Casts one column of VALUES to its common type, and describes it.
    fn values_column(&mut self, rows: &mut [Vec<Expr>], at: usize) -> Result<Column> {
        let ty = self.common_type(&Vec::from_iter(rows.iter().map(|row| &row[at])), "VALUES")?;
        for row in rows.iter_mut() {
            row[at] = self.coerce_to_common_type(row[at].take(), ty, "VALUES")?;
        }
        let typmod = common_typmod(&Vec::from_iter(rows.iter().map(|row| &row[at])), ty);
        let collation = self.common_collation(rows.iter_mut().map(|row| &mut row[at]), true)?;
        Ok(Column { name: format!("column{}", at + 1), ty, typmod, collation, not_null: false })
    }
}
