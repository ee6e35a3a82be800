//! Traversals of expressions and queries.
//!
//! A `depth` counts the levels between a node and the place where the traversal began. So a column with
//! `levels_up == depth` belongs to the query of that place.

use std::{iter::Chain, slice, vec};

use super::{Expr, ExprKind, FromItem, Query, Relation, Target};

/// The operands of an expression. Listing those of the common kinds of expressions allocates nothing.
pub struct Operands<Slice, Item> {
    /// The operands, if they are adjacent in memory.
    adjacent: Slice,
    /// The operands otherwise.
    scattered: Vec<Item>,
}

impl<Slice: IntoIterator<Item = Item>, Item> IntoIterator for Operands<Slice, Item> {
    type Item = Item;
    type IntoIter = Chain<Slice::IntoIter, vec::IntoIter<Item>>;

    #[inline]
    fn into_iter(self) -> Self::IntoIter {
        self.adjacent.into_iter().chain(self.scattered)
    }
}

/// Lists the operands of an [`ExprKind`], borrowed with the given tokens.
macro_rules! operands {
    ($kind:expr, $iter:ident, $deref:ident, $single:path, $($borrow:tt)+) => {{
        use ExprKind::*;
        let mut adjacent: $($borrow)+ [Expr] = $($borrow)+ [];
        let mut all: Vec<$($borrow)+ Expr> = Vec::new();
        match $kind {
            Const(_) | Param(_) | Var(_) | SqlValue(_) | SubColumn(_) => {}
            CaseTest | DomainValue | Default | MergeAction => {}
            Relabel(one, _) | CoerceViaIo(one, _) | CoerceToDomain(one, _) | ConvertRow(one, _) => {
                adjacent = $single($($borrow)+ **one)
            }
            Collate(one, _) | NullTest(one, _) | BooleanTest(one, _) | FieldSelect(one, _) => {
                adjacent = $single($($borrow)+ **one)
            }
            Bool(_, list) | Coalesce(list) | Row(list, _) | Array { elements: list, .. } => adjacent = list,
            MinMax { args, .. } | NullIf { args, .. } | Distinct { args, .. } | ScalarArrayOp { args, .. } => {
                adjacent = args
            }
            Func(call) => adjacent = $($borrow)+ call.args,
            NamedArg(named) => all.push($($borrow)+ named.arg),
            ArrayCoerce { arg, element, .. } => all.extend([$($borrow)+ **arg, $($borrow)+ **element]),
            Subscript(part) => {
                all.extend(part.upper.$iter().flatten().chain(part.lower.$iter().flatten().flatten()));
                all.push($($borrow)+ part.container);
                all.extend(part.assign.$iter());
            }
            Case(case) => {
                all.extend(case.arg.$deref());
                all.extend(case.whens.$iter().flat_map(|(condition, result)| [condition, result]));
                all.push($($borrow)+ case.default);
            }
            JoinRow(row) => all.extend(row.fields.$iter()),
            RowCompare(rows) => all.extend(rows.ops.$iter()),
            FieldStore(store) => {
                all.push($($borrow)+ store.arg);
                all.extend(store.fields.$iter().map(|(_, value)| value));
            }
            Agg(call) => all.extend(call.direct.$iter().chain(call.args.$iter()).chain(call.filter.$deref())),
            Window(call) => all.extend(call.args.$iter().chain(call.filter.$deref())),
            Grouping(call) => all.extend(call.args.$iter()),
            SubLink(link) => all.extend(link.test.$iter()),
            CurrentOf(cursor) => all.extend(cursor.args.$iter()),
            JsonValue(value) => all.push($($borrow)+ value.formatted),
            JsonCtor(call) => all.extend(call.args.$iter().chain(call.func.$iter()).chain(call.coercion.$iter())),
            IsJson(test) => all.push($($borrow)+ test.expr),
            JsonExpr(call) => {
                all.extend([$($borrow)+ call.formatted, $($borrow)+ call.path]);
                all.extend(call.passing.$iter().map(|(_, value)| value));
                all.extend(call.on_empty.$iter().flat_map(|behavior| behavior.expr.$iter()));
                all.extend(call.on_error.expr.$iter());
            }
            JsonTable(table) => {
                all.push($($borrow)+ table.context);
                all.extend(table.passing.$iter().map(|(_, value)| value));
                all.extend(table.columns.$iter().flat_map(|column| column.expr.$iter()));
            }
            Xml(call) => all.extend(call.named.$iter().map(|(_, value)| value).chain(call.args.$iter())),
            XmlTable(table) => {
                all.extend(table.namespaces.$iter().map(|(_, uri)| uri));
                all.extend([$($borrow)+ table.row_path, $($borrow)+ table.document]);
                all.extend(table.columns.$iter().flat_map(|column| column.path.$iter().chain(column.default.$iter())));
            }
        }
        Operands { adjacent, scattered: all }
    }};
}

/// Lists the expressions on the level of a [`Query`], borrowed with the given tokens.
macro_rules! clause_exprs {
    ($query:expr, $iter:ident, $exprs:ident, $add_conditions:ident, $($borrow:tt)+) => {{
        let mut all = Vec::with_capacity($query.targets.len() + $query.relations.len() + 3);
        all.extend($query.targets.$iter().map(|target| $($borrow)+ target.expr));
        $query.from.$iter().for_each(|item| $add_conditions(item, &mut all));
        all.extend($query.filter.$iter().chain($query.grouping.having.$iter()));
        all.extend($query.limit_clause.offset.$iter().chain($query.limit_clause.count.$iter()));
        all.extend($query.windows.$iter().flat_map(|window| window.frame.start.$iter().chain(window.frame.end.$iter())));
        for relation in $query.relations.$iter() {
            all.extend(relation.function.$iter().flat_map(|function| function.calls.$iter()).map(|(call, _)| call));
            all.extend(relation.values.$iter().flatten().flatten());
            all.extend(relation.tablesample.$iter().flat_map(|by| by.args.$iter().chain(by.repeatable.$iter())));
            all.extend(relation.policies.$iter());
        }
        all.extend($query.modify.$iter().flat_map(|modify| modify.$exprs()));
        all
    }};
}

/// Appends the conditions of the joins in a FROM item, each after those of its operands.
fn add_conditions<'a>(item: &'a FromItem, all: &mut Vec<&'a Expr>) {
    if let FromItem::Join(join) = item {
        add_conditions(&join.left, all);
        add_conditions(&join.right, all);
        all.extend(&join.on);
    }
}

/// The mutable version of [`add_conditions`].
fn add_conditions_mut<'a>(item: &'a mut FromItem, all: &mut Vec<&'a mut Expr>) {
    if let FromItem::Join(join) = item {
        add_conditions_mut(&mut join.left, all);
        add_conditions_mut(&mut join.right, all);
        all.extend(&mut join.on);
    }
}

impl Expr {
    /// Returns the direct operands. The query of a subquery is not among them.
    pub fn children(&self) -> Operands<&[Expr], &Expr> {
        operands!(&self.kind, iter, as_deref, slice::from_ref, &)
    }

    /// The mutable version of [`Expr::children`].
    pub fn children_mut(&mut self) -> Operands<&mut [Expr], &mut Expr> {
        operands!(&mut self.kind, iter_mut, as_deref_mut, slice::from_mut, &mut)
    }

    /// Returns the number of nodes on the longest path from this one to a leaf, outside subqueries.
    pub fn depth(&self) -> usize {
        1 + self.children().into_iter().map(Expr::depth).max().unwrap_or(0)
    }

    /// Returns true for the most common nodes without operands, which a traversal need not look into.
    #[inline]
    fn is_leaf(&self) -> bool {
        matches!(self.kind, ExprKind::Const(_) | ExprKind::Param(_) | ExprKind::Var(_))
    }

    /// Returns the first answer of `test`, which sees each node before its operands, and those of subqueries too.
    pub fn find<'a, T>(&'a self, depth: usize, test: &mut impl FnMut(&'a Expr, usize) -> Option<T>) -> Option<T> {
        if self.is_leaf() {
            return test(self, depth);
        }
        let found = test(self, depth).or_else(|| self.children().into_iter().find_map(|child| child.find(depth, test)));
        match &self.kind {
            ExprKind::SubLink(link) if found.is_none() => {
                link.query.all_exprs(depth + 1).into_iter().find_map(|(expr, depth)| expr.find(depth, test))
            }
            _ => found,
        }
    }

    /// Returns the first node outside subqueries that passes `test`.
    pub fn find_local(&self, test: &impl Fn(&Expr) -> bool) -> Option<&Expr> {
        if test(self) { Some(self) } else { self.children().into_iter().find_map(|child| child.find_local(test)) }
    }

    /// Calls `see` for each node, in the order of [`Expr::find`].
    pub fn each<'a>(&'a self, depth: usize, see: &mut impl FnMut(&'a Expr, usize)) {
        self.find(depth, &mut |expr, depth| {
            see(expr, depth);
            None::<()>
        });
    }

    /// Calls `change` for each node, in the order of [`Expr::find`]. If it returns true, the node's operands and
    /// subquery are skipped.
    pub fn each_mut(&mut self, depth: usize, change: &mut impl FnMut(&mut Expr, usize) -> bool) {
        if !change(self, depth) && !self.is_leaf() {
            self.children_mut().into_iter().for_each(|child| child.each_mut(depth, change));
            if let ExprKind::SubLink(link) = &mut self.kind {
                link.query.each_expr_mut(depth + 1, &mut |expr, depth| expr.each_mut(depth, change));
            }
        }
    }

    /// Calls `see` for each node outside subqueries, before its operands.
    fn each_local<'a>(&'a self, see: &mut impl FnMut(&'a Expr)) {
        see(self);
        if self.is_leaf() {
            return;
        }
        for child in self.children() {
            child.each_local(see);
        }
    }

    /// Returns the subqueries that are directly in the expression.
    pub fn subqueries(&self) -> Vec<&Query> {
        let mut found = Vec::new();
        self.each_local(&mut |expr| {
            if let ExprKind::SubLink(link) = &expr.kind {
                found.push(&link.query);
            }
        });
        found
    }

    /// The mutable version of [`Expr::subqueries`].
    pub fn subqueries_mut(&mut self) -> Vec<&mut Query> {
        let mut found = Vec::new();
        self.add_subqueries_mut(&mut found);
        found
    }

    fn add_subqueries_mut<'a>(&'a mut self, subqueries: &mut Vec<&'a mut Query>) {
        if self.is_leaf() {
            return;
        }

        if !matches!(self.kind, ExprKind::SubLink(_)) {
            for child in self.children_mut() {
                child.add_subqueries_mut(subqueries);
            }
        } else if let ExprKind::SubLink(link) = &mut self.kind {
            subqueries.push(&mut link.query);
            if let Some(test) = &mut link.test {
                test.add_subqueries_mut(subqueries);
            }
        }
    }

    /// Returns the first column of the expression's own query that it or a subquery reads.
    pub fn first_var(&self) -> Option<&Expr> {
        self.find(0, &mut |expr, depth| expr.as_var().filter(|var| var.levels_up == depth).map(|_| expr))
    }

    /// Returns the first aggregate or GROUPING of the expression's own query, outside subqueries.
    pub fn first_agg(&self) -> Option<&Expr> {
        self.find_local(&|expr| match &expr.kind {
            ExprKind::Agg(call) => call.levels_up == 0,
            ExprKind::Grouping(call) => call.levels_up == 0,
            _ => false,
        })
    }

    /// Returns the first window call outside subqueries.
    pub fn first_window(&self) -> Option<&Expr> {
        self.find_local(&|expr| matches!(expr.kind, ExprKind::Window(_)))
    }

    /// Returns the first set-returning call outside subqueries.
    pub fn first_set_call(&self) -> Option<&Expr> {
        self.find_local(&|expr| matches!(&expr.kind, ExprKind::Func(call) if call.retset))
    }

    /// Adapts the expression to a place that is `levels` queries further in.
    pub fn raise(&mut self, levels: usize) {
        self.shift_levels(levels.cast_signed(), 0);
    }

    /// Adapts the expression to a place that is `levels` queries further out.
    pub fn lower(&mut self, levels: usize) {
        self.shift_levels(-levels.cast_signed(), levels);
    }

    /// Adds `by` to the levels of the columns, aggregates and WITH references that reach at least `from` queries out.
    pub fn shift_levels(&mut self, by: isize, from: usize) {
        match &mut self.kind {
            ExprKind::Var(var) => shift(&mut var.levels_up, by, from),
            ExprKind::Agg(call) => shift(&mut call.levels_up, by, from),
            ExprKind::Grouping(call) => shift(&mut call.levels_up, by, from),
            ExprKind::SubLink(link) => link.query.shift_levels(by, from + 1),
            _ => {}
        }
        self.children_mut().into_iter().for_each(|child| child.shift_levels(by, from));
    }
}

fn shift(levels_up: &mut usize, by: isize, from: usize) {
    if *levels_up >= from {
        *levels_up = levels_up.saturating_add_signed(by);
    }
}

impl Query {
    /// Returns the expressions on the query's own level, including those of `modify` but not the clauses of `write`.
    pub fn exprs(&self) -> Vec<&Expr> {
        clause_exprs!(self, iter, exprs, add_conditions, &)
    }

    /// The mutable version of [`Query::exprs`].
    pub fn exprs_mut(&mut self) -> Vec<&mut Expr> {
        clause_exprs!(self, iter_mut, exprs_mut, add_conditions_mut, &mut)
    }

    /// Returns the subqueries of the range table and the bodies of WITH.
    pub fn sources(&self) -> impl Iterator<Item = &Query> {
        let subqueries = self.relations.iter().filter_map(|relation| relation.subquery.as_deref());
        subqueries.chain(self.ctes.iter().map(|cte| &*cte.query))
    }

    /// The mutable version of [`Query::sources`].
    pub fn sources_mut(&mut self) -> impl Iterator<Item = &mut Query> {
        let subqueries = self.relations.iter_mut().filter_map(|relation| relation.subquery.as_deref_mut());
        subqueries.chain(self.ctes.iter_mut().map(|cte| &mut *cte.query))
    }

    /// Returns the expressions of the query, which is at `depth`, and of its [sources](Query::sources) at any level.
    pub fn all_exprs(&self, depth: usize) -> Vec<(&Expr, usize)> {
        let exprs = self.exprs().into_iter().map(|expr| (expr, depth));
        exprs.chain(self.sources().flat_map(|source| source.all_exprs(depth + 1))).collect()
    }

    /// Calls `change` for each of [`Query::all_exprs`].
    pub fn each_expr_mut(&mut self, depth: usize, change: &mut impl FnMut(&mut Expr, usize)) {
        self.exprs_mut().into_iter().for_each(|expr| change(expr, depth));
        self.sources_mut().for_each(|source| source.each_expr_mut(depth + 1, change));
    }

    /// As [`Expr::shift_levels`]. With `from` 1, the references that leave the query are shifted.
    pub fn shift_levels(&mut self, by: isize, from: usize) {
        self.exprs_mut().into_iter().for_each(|expr| expr.shift_levels(by, from));
        for reference in self.relations.iter_mut().filter_map(|relation| relation.cte.as_mut()) {
            shift(&mut reference.levels_up, by, from);
        }
        self.sources_mut().for_each(|source| source.shift_levels(by, from + 1));
        self.write.iter_mut().flat_map(|write| write.clauses_mut()).for_each(|clause| clause.shift_levels(by, from));
    }

    /// Returns the targets that are part of the result.
    pub fn outputs(&self) -> impl Iterator<Item = &Target> {
        self.targets.iter().filter(|target| !target.junk)
    }

    /// Returns whether a target has a set-returning call.
    pub fn has_target_srfs(&self) -> bool {
        self.targets.iter().find_map(|target| target.expr.first_set_call()).is_some()
    }
}

/// Returns the queries that compute the clauses of a query's `write`, such as RETURNING. They read the rows being
/// written rather than a table.
pub fn write_clauses(query: &Query) -> impl Iterator<Item = &Query> {
    query.write.iter().flat_map(|write| write.clauses())
}

/// Calls `see_query` for a query and all queries nested in it, outermost first, and after each query `see_expr` for the
/// expression nodes on its level. The callbacks are trait objects, so that the many passes share one copy of this code.
pub fn visit_all<'a>(query: &'a Query, see_query: &mut dyn FnMut(&'a Query), see_expr: &mut dyn FnMut(&'a Expr)) {
    see_query(query);

    let mut subqueries = Vec::new();
    for expr in query.exprs() {
        expr.each_local(&mut |expr| {
            see_expr(expr);
            if let ExprKind::SubLink(link) = &expr.kind {
                subqueries.push(&link.query);
            }
        });
    }

    let nested = query.sources().chain(subqueries).chain(write_clauses(query));
    nested.for_each(|inner| visit_all(inner, see_query, see_expr));
}

/// Calls `see` for a query and all queries nested in it, outermost first.
pub fn visit_queries<'a>(query: &'a Query, see: &mut impl FnMut(&'a Query)) {
    visit_all(query, see, &mut |_| {});
}

/// Calls `change` for a query and then for all queries nested in the result, and stops at the first error.
pub fn try_visit_queries_mut<E>(
    query: &mut Query,
    change: &mut impl FnMut(&mut Query) -> Result<(), E>,
) -> Result<(), E> {
    let mut result = Ok(());
    change_queries_while(query, &mut |query| {
        result = change(query);
        result.is_ok()
    });
    result
}

/// Implements [`try_visit_queries_mut`] once for all callers. Returns false as soon as `change` does.
fn change_queries_while(query: &mut Query, change: &mut dyn FnMut(&mut Query) -> bool) -> bool {
    if !change(query) || !query.sources_mut().all(|inner| change_queries_while(inner, change)) {
        return false;
    }
    let mut nested = Vec::new();
    query.exprs_mut().into_iter().for_each(|expr| expr.add_subqueries_mut(&mut nested));
    nested.into_iter().all(|inner| change_queries_while(inner, change))
        && query.write.iter_mut().flat_map(|write| write.clauses_mut()).all(|inner| change_queries_while(inner, change))
}

/// Calls `change` for a query and then for all queries nested in the result.
pub fn visit_queries_mut(query: &mut Query, change: &mut impl FnMut(&mut Query)) {
    let Ok(()) = try_visit_queries_mut::<std::convert::Infallible>(query, &mut |query| {
        change(query);
        Ok(())
    });
}

/// Calls `change` for every relation of a statement.
pub fn each_relation(query: &mut Query, change: &mut impl FnMut(&mut Relation)) {
    visit_queries_mut(query, &mut |query| query.relations.iter_mut().for_each(&mut *change));
}

/// Calls `see` once for every expression node of a statement.
pub fn visit_exprs<'a>(query: &'a Query, see: &mut impl FnMut(&'a Expr)) {
    visit_all(query, &mut |_| {}, see);
}
