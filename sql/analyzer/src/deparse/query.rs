//! SELECT, VALUES, set operations and WITH.

use pg::{
    Result, Value,
    tree::{Cte, Expr, GroupingSet, Query, SetOp, SetTree},
};

use super::{
    namespace::Namespace,
    printer::{Casts, Output, Printer, QueryState, STEP, malformed},
};

/// The name of an output column that has none of its own.
const UNNAMED: &str = "?column?";

impl<'t> Printer<'t> {
    /// Writes any statement, as a level of its own.
    pub(super) fn query(&mut self, query: &'t Query, output: Output<'t>) -> Result<()> {
        let is_alone = matches!(&self.levels[..], [root] if root.relations.is_empty()) && self.names.function.is_none();
        let qualifies = !is_alone || query.relations.len() != 1 || self.names.is_stored();
        let state = QueryState { indent: self.state.indent, output, qualifies, is_in_group_by: false };
        let outer = std::mem::replace(&mut self.state, state);
        self.levels.push(Namespace::new(self.names, query, &self.levels)?);

        self.with_clause(query)?;
        match (&query.modify, &query.set_op) {
            (Some(modify), _) => self.write(query, modify)?,
            (None, Some(operation)) => self.set_operation(query, operation)?,
            (None, None) => self.select(query)?,
        }
        self.result_clauses(query)?;

        self.levels.pop();
        self.state = outer;
        Ok(())
    }

    fn with_clause(&mut self, query: &'t Query) -> Result<()> {
        if !query.ctes.is_empty() {
            self.begin_statement();
            self.push(if query.recursive { "WITH RECURSIVE " } else { "WITH " });
            self.separated(&query.ctes, ", ", Self::with_query)?;
            self.line(-STEP, if self.names.is_indented { "" } else { " " });
        }
        Ok(())
    }

    fn with_query(&mut self, cte: &'t Cte) -> Result<()> {
        self.name("", &cte.name);
        if !cte.aliases.is_empty() {
            self.name_list("(", &cte.aliases);
            self.push(")");
        }

        self.push(match cte.materialized {
            None => " AS (",
            Some(true) => " AS MATERIALIZED (",
            Some(false) => " AS NOT MATERIALIZED (",
        });
        self.line(0, "");
        self.query(&cte.query, Output { names: &[], is_named: true })?;
        self.line(0, ")");

        if let Some(search) = &cte.search {
            self.name_list(
                if search.breadth { " SEARCH BREADTH FIRST BY " } else { " SEARCH DEPTH FIRST BY " },
                &search.columns,
            );
            self.name(" SET ", &search.seq);
        }
        if let Some(cycle) = &cte.cycle {
            self.name_list(" CYCLE ", &cycle.columns);
            self.name(" SET ", &cycle.mark);
            if (cycle.value.as_const(), cycle.default.as_const())
                != (Some(&Value::Bool(true)), Some(&Value::Bool(false)))
            {
                self.cycle_mark(" TO ", &cycle.value)?;
                self.cycle_mark(" DEFAULT ", &cycle.default)?;
            }
            self.name(" USING ", &cycle.path);
        }
        Ok(())
    }

    /// Writes a value of a CYCLE clause. The grammar takes only literals there, so a stored text has no `::`.
    fn cycle_mark(&mut self, before: &str, mark: &'t Expr) -> Result<()> {
        let inner = mark.strip_implicit();
        match inner.as_cast().map_or(inner, |(operand, _)| operand).as_const().filter(|_| self.names.is_stored()) {
            Some(Value::Null) => self.out.extend([before, "NULL"]),
            Some(value) => {
                self.type_name(before, inner.ty, -1)?;
                self.out.extend([" ", &super::literal(&self.names.value_text(inner.ty, value)?)]);
            }
            None => self.between(before, "", |printer| printer.expr(mark, Casts::Hidden))?,
        }
        Ok(())
    }

    fn set_operation(&mut self, query: &'t Query, operation: &'t SetOp) -> Result<()> {
        match &operation.left {
            SetTree::Op(left) if (left.kind, left.all) != (operation.kind, operation.all) => {
                self.push("(");
                self.line(STEP, "");
                self.set_operation(query, left)?;
                self.line(-STEP, ") ");
            }
            left => {
                self.set_operand(query, left)?;
                self.line(0, if self.names.is_indented { "" } else { " " });
            }
        }

        self.push(["UNION ", "INTERSECT ", "EXCEPT "][operation.kind as usize]);
        self.push_if(operation.all, "ALL ");

        let is_nested = matches!(operation.right, SetTree::Op(_));
        self.push_if(is_nested, "(");
        self.line(if is_nested { STEP } else { 0 }, "");
        let is_named = std::mem::replace(&mut self.state.output.is_named, false);
        self.set_operand(query, &operation.right)?;
        self.state.output.is_named = is_named;
        if is_nested {
            self.line(-STEP, ")");
        }
        Ok(())
    }

    fn set_operand(&mut self, query: &'t Query, operand: &'t SetTree) -> Result<()> {
        let at = match operand {
            SetTree::Op(operation) => return self.set_operation(query, operation),
            SetTree::Leaf(at) => *at,
        };
        let leaf = query.relations.get(at).and_then(|relation| relation.subquery.as_deref());
        let leaf = leaf.ok_or_else(|| malformed("an operand of a set operation"))?;
        let is_bare =
            leaf.ctes.is_empty() && leaf.sort.is_empty() && leaf.row_marks.is_empty() && leaf.set_op.is_none();
        let has_limit = leaf.limit_clause.offset.is_some() || leaf.limit_clause.count.is_some();
        self.parenthesized_if(!is_bare || has_limit, |printer| printer.query(leaf, printer.state.output))
    }

    /// Returns the rows of a query that is a bare VALUES list whose columns have their own names.
    fn bare_values(&self, query: &'t Query) -> Option<&'t [Vec<Expr>]> {
        let [relation] = &query.relations[..] else { return None };
        let names = query
            .targets
            .iter()
            .enumerate()
            .map(|(at, target)| self.state.output.names.get(at).unwrap_or(&target.name));
        relation.values.as_deref().filter(|_| names.eq(relation.columns.iter().map(|column| &column.name)))
    }

    pub(super) fn values(&mut self, rows: &'t [Vec<Expr>]) -> Result<()> {
        self.push("VALUES ");
        self.separated(rows, ", ", |printer, row| {
            printer.between("(", ")", |printer| {
                printer.separated(row, ",", |printer, item| printer.row_item(item, Casts::Hidden))
            })
        })
    }

    fn select(&mut self, query: &'t Query) -> Result<()> {
        self.begin_statement();
        if let Some(rows) = self.bare_values(query) {
            return self.values(rows);
        }

        self.push(if query.distinct_clause.keys.is_empty() { "SELECT" } else { "SELECT DISTINCT" });
        if query.distinct_clause.is_on {
            self.between(" ON (", ")", |printer| {
                printer.keys(query.distinct_clause.keys.iter().map(|key| key.target))
            })?;
        }
        self.select_list(query)?;

        self.sources(" FROM ", query, &query.from)?;
        self.condition(" WHERE ", 1, query.filter.as_ref())?;

        if !query.grouping.keys.is_empty() || !query.grouping.sets.is_empty() {
            self.clause(if query.grouping.is_distinct { " GROUP BY DISTINCT " } else { " GROUP BY " }, 1);
            self.state.is_in_group_by = true;
            match &query.grouping.sets[..] {
                [] => self.keys(query.grouping.keys.iter().map(|key| key.target))?,
                sets => self.separated(sets, ", ", |printer, set| printer.grouping_set(set, false))?,
            }
            self.state.is_in_group_by = false;
        }
        self.condition(" HAVING ", 0, query.grouping.having.as_ref())?;

        let named = Vec::from_iter(query.windows.iter().filter_map(|window| Some((window.name.as_ref()?, window))));
        if !named.is_empty() {
            self.clause(" WINDOW ", 1);
        }
        self.separated(named, ", ", |printer, (name, window)| {
            printer.name("", name);
            printer.between(" AS ", "", |printer| printer.window(window))
        })
    }

    /// Writes a clause that consists of keywords and an expression, if there is one.
    pub(super) fn condition(&mut self, words: &str, margin: isize, expr: Option<&'t Expr>) -> Result<()> {
        expr.into_iter().try_for_each(|expr| {
            self.clause(words, margin);
            self.expr(expr, Casts::Hidden)
        })
    }

    /// Writes a select list or the list of RETURNING.
    pub(super) fn select_list(&mut self, query: &'t Query) -> Result<()> {
        let Output { names, is_named } = self.state.output;
        let mut follows_lines = false;
        let casts = if self.names.is_stored() { Casts::Hidden } else { Casts::Shown };
        for (at, target) in query.outputs().enumerate() {
            let own_name = match self.column_name(&target.expr)? {
                Some(column) => column.name,
                None => (!is_named && !self.names.is_stored()).then(|| UNNAMED.to_owned()),
            };
            let mut item = self.text(|printer| printer.row_item(&target.expr, casts))?;
            let name = names.get(at).unwrap_or(&target.name);
            if own_name.as_ref() != Some(name) {
                item.extend([" AS ", &super::identifier(name)]);
            }

            self.push(if at == 0 { " " } else { ", " });
            self.list_item(&item, at > 0, follows_lines);
            follows_lines = item.strip_prefix('\n').unwrap_or(&item).contains('\n');
        }
        Ok(())
    }

    /// Writes keys of the innermost query, given as positions of targets. An output column is written as its number
    /// after a set operation, and in a stored text.
    fn keys(&mut self, targets: impl IntoIterator<Item = usize>) -> Result<()> {
        let query = self.level(0)?.query;
        self.separated(targets, ", ", |printer, at| {
            let is_output = query.targets.get(at).is_some_and(|target| !target.junk);
            if is_output && (query.set_op.is_some() || printer.names.is_stored()) {
                printer.push(&(at + 1).to_string());
                return Ok(());
            }
            printer.sort_expression(printer.target(at)?)
        })
    }

    fn grouping_set(&mut self, set: &GroupingSet, is_in_sets: bool) -> Result<()> {
        let (open, items) = match set {
            GroupingSet::Empty => return self.between("(", ")", |_| Ok(())),
            GroupingSet::Simple(keys) => {
                return self
                    .parenthesized_if(is_in_sets || keys.len() != 1, |printer| printer.keys(keys.iter().copied()));
            }
            GroupingSet::Rollup(items) => ("ROLLUP(", items),
            GroupingSet::Cube(items) => ("CUBE(", items),
            GroupingSet::Sets(items) => ("GROUPING SETS (", items),
        };
        self.between(open, ")", |printer| {
            printer
                .separated(items, ", ", |printer, item| printer.grouping_set(item, matches!(set, GroupingSet::Sets(_))))
        })
    }

    /// Writes ORDER BY, OFFSET, LIMIT and the locking clauses.
    fn result_clauses(&mut self, query: &'t Query) -> Result<()> {
        if !query.sort.is_empty() {
            self.clause(" ORDER BY ", 1);
        }
        self.separated(&query.sort, ", ", |printer, key| {
            printer.keys([key.target])?;
            printer.sort_order(key, printer.target(key.target)?.ty)
        })?;

        self.condition(" OFFSET ", 0, query.limit_clause.offset.as_ref())?;
        match &query.limit_clause.count {
            Some(count) if query.limit_clause.with_ties => {
                self.clause(" FETCH FIRST ", 0);
                self.between("(", ") ROWS WITH TIES", |printer| printer.expr(count, Casts::Hidden))?;
            }
            Some(count) if count.as_const() == Some(&Value::Null) => self.clause(" LIMIT ALL", 0),
            count => self.condition(" LIMIT ", 0, count.as_ref())?,
        }

        for mark in query.row_marks.iter().filter(|mark| !mark.is_inherited) {
            let relation =
                self.level(0)?.relations.get(mark.relation).ok_or_else(|| malformed("a locking clause"))?.name.clone();
            self.clause(&format!(" {}", mark.strength.name()), 0);
            self.name(" OF ", &relation);
            self.push(["", " SKIP LOCKED", " NOWAIT"][mark.wait as usize]);
        }
        Ok(())
    }
}
