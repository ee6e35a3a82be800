//! Which rows of its tables a statement can be about, as far as simple conditions say it.
//!
//! ```text
//!   SELECT … FROM a JOIN b ON b.k = a.x WHERE a.id = $1      a: id = $1      b: k = any x of a's rows
//!   UPDATE q … WHERE id = (SELECT id FROM q WHERE ready ORDER BY id LIMIT 1)
//!                                                            inner q: the first ready row      outer q: id = that row's id
//! ```
//!
//! Of the conditions between tables only equality counts. Equality is never true of NULL, so it also narrows the nullable side of a join.
//! Conditions reach the tables of views and subqueries, and values come out of them.
//!
//! The engine tests all conditions again. What is not understood here costs time, never a row.

use rupg_analyze::{BoolOp, Expr, ExprKind, FromItem, Func, FuncForm, JoinKind, Query, Relation, SubLinkKind, Var};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use crate::{
    extensions::base_type::{self, keyed},
    leading::{self, Leading},
    locators,
    oids::is_system,
    own,
    statement::Statement,
    system,
    tree::{Gate, Volatility, XMIN, behaviour, is_closed, set_leaves, target},
    types,
    walk::{clauses, row_checks},
};

/// One place where a statement reads a table.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Scan {
    /// The table's oid in [`crate::Names`].
    pub table: u32,
    /// ONLY: without the rows of its partitions and of those that inherit from it.
    pub only: bool,
    /// Columns, from 0, of which only rows with one of these values count.
    pub equal: Vec<(usize, Source)>,
    /// The conditions on this table alone that every row of the result meets. [`Statement::probe`] and [`Statement::sieve`] read them.
    pub conditions: Vec<Expr>,
    /// Only the first rows that meet the conditions count.
    pub leading: Option<Leading>,
}

/// Values that a column is compared with.
#[derive(Clone, Debug, PartialEq)]
pub enum Source {
    /// These, of this type.
    Values(u32, Vec<Value>),
    /// A parameter's, from 0; an array stands for its elements.
    Parameter(usize),
    /// The rows of a query of one column that reads no table; see [`Statement::computed`].
    Computed(Box<Query>),
    /// Those that the rows of another place have in this column.
    Column {
        /// The place, by its number.
        scan: usize,
        /// The column, from 0.
        column: usize,
    },
    /// A recursion: the values of `seed`, and then those that the found rows have in the column `step`.
    Recursion {
        /// The values of the first round.
        seed: Box<Source>,
        /// A column of the same place, from 0.
        step: usize,
    },
}

impl Source {
    /// The place whose rows must be read before the values are known.
    pub fn scan(&self) -> Option<usize> {
        match self {
            Source::Column { scan, .. } => Some(*scan),
            Source::Recursion { seed, .. } => seed.scan(),
            _ => None,
        }
    }

    /// [`Statement::computed`] has something to compute.
    pub fn is_computed(&self) -> bool {
        match self {
            Source::Recursion { seed, .. } => seed.is_computed(),
            other => matches!(other, Source::Computed(_)),
        }
    }
}

impl Statement {
    /// The places where it reads tables, and what is known of the rows that count there.
    pub fn scans(&self) -> Vec<Scan> {
        types::use_names(&self.names);
        of(&self.query)
    }
}

/// The places of a statement, in a fixed order.
fn of(query: &Query) -> Vec<Scan> {
    // The joins of a system view begin with the statement's conditions, as the engine runs them.
    let merged = (system::has_view(query) && !Gate::has_barrier(query)).then(|| {
        let mut merged = query.clone();
        rupg_opt::merge_from(&mut merged, &|_| false);
        merged
    });
    let mut walk = Walk::default();
    walk.query(merged.as_ref().unwrap_or(query), false);
    row_checks(query).for_each(|(_, check)| drop(walk.query(check, true)));
    walk.scans
}

/// What is known of one column of a relation.
#[derive(Clone, Default)]
struct Origin<'a> {
    /// The scans, each with a column, that a condition on this column narrows.
    columns: Vec<(usize, usize)>,
    /// An outer join may put NULL in the place of those columns.
    is_nullable: bool,
    /// A superset of the column's values.
    values: Option<Values<'a>>,
}

/// A [`Source`] that is built only if a condition needs it.
#[derive(Clone, Copy)]
enum Values<'a> {
    /// A scan and a column.
    Column(usize, usize),
    /// An expression that reads no row.
    Expr(&'a Expr),
    /// A column of a relation that reads no table.
    Made(&'a Relation, usize),
    /// A column of the work table of the recursion with this number.
    Work(usize, usize),
}

/// What a relation of a query is.
#[derive(Clone)]
enum Read<'a> {
    Scan(usize),
    Columns(Vec<Origin<'a>>),
}

/// One of the queries around a place.
struct Level<'a> {
    query: &'a Query,
    relations: Vec<Read<'a>>,
    /// The subqueries of the query's expressions, with their columns.
    links: Vec<(&'a Query, Vec<Origin<'a>>)>,
    /// The relations that an outer join may fill with NULLs. Such a row may meet a condition that the real row fails.
    nullable: Vec<usize>,
}

#[derive(Default)]
struct Walk<'a> {
    scans: Vec<Scan>,
    /// The innermost last.
    levels: Vec<Level<'a>>,
    /// The columns of the subquery whose test is being read.
    tested: Vec<Origin<'a>>,
}

impl<'a> Walk<'a> {
    /// Returns the query's columns. `given`: its own relations are no tables but rows that are handed in.
    fn query(&mut self, query: &'a Query, given: bool) -> Vec<Origin<'a>> {
        let relations = query.relations.iter().map(|relation| self.relation(relation, given)).collect();
        let mut level = Level { query, relations, links: Vec::new(), nullable: Vec::new() };
        query.from.iter().for_each(|item| nullable(item, &mut level.nullable));
        self.levels.push(level);
        for (at, relation) in query.relations.iter().enumerate() {
            if let Some(inner) = &relation.subquery {
                let columns = self.query(inner, false);
                self.level().relations[at] = Read::Columns(columns);
            }
        }
        query.exprs().into_iter().for_each(|expr| self.subqueries(expr));
        query.filter.iter().for_each(|filter| self.condition(filter, &|_| true));
        query.from.iter().for_each(|item| self.join(item));
        if let Some((relation, leading)) = leading::of(query)
            && let Read::Scan(scan) = self.level().relations[relation]
        {
            self.scans[scan].leading = Some(leading);
        }
        clauses(query).for_each(|part| drop(self.query(part, true)));
        let columns = (0..query.targets.len()).map(|at| self.target(query, at)).collect();
        self.levels.pop();
        columns
    }

    fn level(&mut self) -> &mut Level<'a> {
        let last = self.levels.len() - 1;
        &mut self.levels[last]
    }

    fn relation(&mut self, relation: &'a Relation, given: bool) -> Read<'a> {
        let columns = |values: &dyn Fn(usize) -> Values<'a>| {
            let origin = |at| Origin { values: Some(values(at)), ..Origin::default() };
            Read::Columns((0..relation.columns.len()).map(origin).collect())
        };
        let is_made = relation.function.is_some() || relation.values.is_some();
        match &relation.cte {
            Some(cte) if let Some(work) = cte.work => columns(&|at| Values::Work(work, at)),
            Some(cte) if cte.transition => columns(&|at| Values::Made(relation, at)),
            None if is_made => columns(&|at| Values::Made(relation, at)),
            None if relation.subquery.is_none() && !given && relation.oid != 0 => {
                self.scans.push(Scan { table: relation.oid, only: relation.only, ..Scan::default() });
                Read::Scan(self.scans.len() - 1)
            }
            _ => Read::Columns(Vec::new()),
        }
    }

    fn subqueries(&mut self, expr: &'a Expr) {
        if let ExprKind::SubLink(link) = &expr.kind {
            let first = self.scans.len();
            let columns = self.query(&link.query, false);
            if link.kind == SubLinkKind::Exists
                && leading::has_one_table(&link.query)
                && let Some(scan) = self.scans.get_mut(first)
            {
                scan.leading.get_or_insert_with(Leading::any_row);
            }
            self.level().links.push((&link.query, columns));
        }
        expr.children().into_iter().for_each(|child| self.subqueries(child));
    }

    /// A column of the query's result.
    fn target(&mut self, query: &'a Query, at: usize) -> Origin<'a> {
        let mut origin = match &query.set_op {
            Some(op) if op.work.is_some() => Origin::default(),
            Some(op) => {
                let var = |relation| Var { relation, attnum: at as i16 + 1, levels_up: 0 };
                let leaves = set_leaves(op).into_iter().map(|leaf| self.origin(&var(leaf)).columns);
                Origin { columns: leaves.flatten().collect(), is_nullable: true, values: None }
            }
            // A cast that changes no value may still change what is equal: `text` to `citext`.
            None if let (expr, inner) = (&query.targets[at].expr, plain(&query.targets[at].expr))
                && (inner.ty == expr.ty || alike(inner.ty, expr.ty)) =>
            {
                self.origin_of(expr)
            }
            None => Origin::default(),
        };
        let is_key = !query.grouped || query.group.iter().any(|key| key.target == at);
        let picks_rows = query.limit.is_some() || query.offset.is_some() || query.distinct_on;
        if picks_rows || !is_key || !query.windows.is_empty() || !query.grouping_sets.is_empty() {
            origin.columns.clear();
        }
        origin
    }

    fn origin(&self, var: &Var) -> Origin<'a> {
        let level = self.levels.len().checked_sub(1 + var.levels_up).map(|at| &self.levels[at]);
        // Only values of type `tid` are alike, so a real `xmin` narrows nothing.
        let column = if var.attnum == XMIN { Some(locators::COLUMN) } else { usize::try_from(var.attnum - 1).ok() };
        let (Some(level), Some(column)) = (level, column) else { return Origin::default() };
        let mut origin = match level.relations.get(var.relation) {
            Some(&Read::Scan(scan)) => {
                Origin { columns: vec![(scan, column)], is_nullable: false, values: Some(Values::Column(scan, column)) }
            }
            Some(Read::Columns(columns)) => columns.get(column).cloned().unwrap_or_default(),
            None => Origin::default(),
        };
        origin.is_nullable |= level.nullable.contains(&var.relation);
        if var.levels_up > 0 {
            origin.columns.clear();
        }
        origin
    }

    fn origin_of(&self, expr: &'a Expr) -> Origin<'a> {
        let of_values =
            |origin: Option<&Origin<'a>>| Origin { values: origin.and_then(|o| o.values), ..Origin::default() };
        match &plain(expr).kind {
            ExprKind::Var(var) => self.origin(var),
            ExprKind::SubColumn(at) => of_values(self.tested.get(*at)),
            ExprKind::Agg(call) if let Some((argument, _)) = leading::extreme(call) => {
                of_values(Some(&self.origin_of(argument)))
            }
            ExprKind::SubLink(link) if link.kind == SubLinkKind::Expr => of_values(self.link(&link.query).first()),
            _ => Origin { values: Some(Values::Expr(plain(expr))), ..Origin::default() },
        }
    }

    /// The columns of a subquery in an expression of the innermost query.
    fn link(&self, query: &Query) -> &[Origin<'a>] {
        let mut links = self.levels.last().into_iter().flat_map(|level| &level.links);
        links.find(|(known, _)| std::ptr::eq(*known, query)).map_or(&[], |(_, columns)| columns)
    }

    /// The values for a column of `scan`. `None` where they depend on that scan's own rows, other than by a recursion.
    fn source(&self, values: Values<'a>, scan: usize) -> Option<Source> {
        let query = match values {
            Values::Column(other, column) => return (other != scan).then_some(Source::Column { scan: other, column }),
            Values::Work(work, at) => return self.recursion(work, at, scan),
            Values::Expr(Expr { kind: ExprKind::Const(value), ty, .. }) => {
                return Some(Source::Values(*ty, vec![value.clone()]));
            }
            Values::Expr(Expr { kind: ExprKind::Param(number), .. }) => return Some(Source::Parameter(number - 1)),
            Values::Expr(expr) => Query { targets: vec![target(expr.clone())], ..Query::default() },
            Values::Made(relation, at) => {
                let var = Var { relation: 0, attnum: at as i16 + 1, levels_up: 0 };
                let targets = vec![target(Expr::new(ExprKind::Var(var), relation.columns[at].ty))];
                Query {
                    targets,
                    relations: vec![relation.clone()],
                    from: vec![FromItem::Relation(0)],
                    ..Query::default()
                }
            }
        };
        let mut inputs = query.exprs().into_iter().skip(query.relations.len());
        (!is_system(self.scans[scan].table) && inputs.all(is_stable_set)).then(|| Source::Computed(Box::new(query)))
    }

    /// `scan` is joined with the column `at` of a work table, and the innermost query is the recursive term.
    fn recursion(&self, work: usize, at: usize, scan: usize) -> Option<Source> {
        let [.., union, term] = &self.levels[..] else { return None };
        let op = union.query.set_op.as_ref().filter(|op| op.work == Some(work))?;
        let [first, _] = set_leaves(op)[..] else { return None };
        let seed = self.origin(&Var { relation: first, attnum: at as i16 + 1, levels_up: 1 }).values?;
        match self.origin_of(&term.query.targets.get(at)?.expr).values? {
            Values::Column(own, step) if own == scan && !matches!(seed, Values::Work(..)) => {
                Some(Source::Recursion { seed: Box::new(self.source(seed, scan)?), step })
            }
            _ => None,
        }
    }

    /// ON says nothing of the rows of a side that is kept whole.
    fn join(&mut self, item: &'a FromItem) {
        let FromItem::Join(join) = item else { return };
        self.join(&join.left);
        self.join(&join.right);
        let side = match join.kind {
            JoinKind::Inner => None,
            JoinKind::Left => Some(&join.right),
            JoinKind::Right => Some(&join.left),
            _ => return,
        };
        let mut counted = Vec::new();
        side.iter().for_each(|side| relations(side, &mut counted));
        // The join's own condition sees the real rows of a side that is one table.
        let around = self.level().nullable.clone();
        self.level().nullable.retain(|relation| counted != [*relation]);
        if let Some(on) = &join.on {
            self.condition(on, &|relation| side.is_none() || counted.contains(&relation));
        }
        self.level().nullable = around;
    }

    fn condition(&mut self, expr: &'a Expr, counts: &dyn Fn(usize) -> bool) {
        if let ExprKind::Bool(BoolOp::And, parts) = &expr.kind {
            return parts.iter().for_each(|part| self.condition(part, counts));
        }
        if let Some((scan, condition)) = self.on_one_scan(expr, counts) {
            self.scans[scan].conditions.push(condition);
        }
        match &expr.kind {
            // A condition that waits for a barrier; the gate's column is false.
            ExprKind::Bool(BoolOp::Or, parts) if parts.len() == 2 && self.is_gate(&parts[1]) => {
                self.condition(&parts[0], counts)
            }
            ExprKind::Func(call) if is_equality(call) => {
                if let [left, right] = &call.args[..] {
                    self.equal(left, right, counts);
                    self.equal(right, left, counts);
                }
            }
            ExprKind::SubLink(link) if link.kind == SubLinkKind::Any => {
                self.tested = self.link(&link.query).to_vec();
                link.test.iter().for_each(|test| self.condition(test, counts));
            }
            ExprKind::ScalarArrayOp { func, any: true, args } if is_equality_function(*func) => {
                if let [left, list] = &args[..]
                    && let (left, list, is_keyed) = without_keys(left, list)
                    && let Some(source) = elements(plain(list), |element| is_keyed || alike(plain(left).ty, element))
                {
                    for (scan, column) in self.narrowed_by(left, counts) {
                        self.scans[scan].equal.push((column, source.clone()));
                    }
                }
            }
            _ => {}
        }
    }

    /// The scan of the one table whose columns a condition reads, and the condition over that table's columns.
    fn on_one_scan(&self, expr: &Expr, counts: &dyn Fn(usize) -> bool) -> Option<(usize, Expr)> {
        let column = |var: &Var| {
            let origin = self.origin(var);
            let is_real = !origin.is_nullable && counts(var.relation);
            if let ([one], true) = (&origin.columns[..], is_real) { Some(*one) } else { None }
        };
        let ExprKind::Var(first) = &expr.first_var()?.kind else { return None };
        let (scan, _) = column(first).filter(|(scan, _)| !is_system(self.scans[*scan].table))?;
        let other = expr.find(0, &mut |expr, depth| match &expr.kind {
            ExprKind::Var(var) if depth == 0 && column(var).is_some_and(|(known, _)| known == scan) => None,
            ExprKind::Var(_) | ExprKind::SubColumn(_) => Some(()),
            _ => None,
        });
        let mut condition = other.is_none().then(|| expr.clone())?;
        condition.each_mut(0, &mut |expr, _| {
            if let ExprKind::Var(var) = &mut expr.kind
                && let Some((_, at)) = column(var)
            {
                (var.relation, var.attnum) = (0, i16::try_from(at).map_or(XMIN, |at| at + 1));
            }
            false
        });
        Some((scan, condition))
    }

    fn is_gate(&self, expr: &Expr) -> bool {
        let (ExprKind::Var(var), Some(level)) = (&expr.kind, self.levels.last()) else { return false };
        var.levels_up == 0 && Gate::of(&FromItem::Relation(var.relation), &level.query.relations).is_some()
    }

    fn equal(&mut self, column: &'a Expr, other: &'a Expr, counts: &dyn Fn(usize) -> bool) {
        let (column, other, is_keyed) = without_keys(column, other);
        let (own, compared) = (plain(column).ty, plain(other).ty);
        for (scan, at) in self.narrowed_by(column, counts) {
            let is_system = is_system(self.scans[scan].table);
            if (is_keyed || alike(own, compared) || is_system && alike_in_memory(own, compared))
                && let Some(source) = self.origin_of(other).values.and_then(|values| self.source(values, scan))
            {
                self.scans[scan].equal.push((at, source));
            }
        }
    }

    /// The columns of scans that a condition on this expression narrows.
    fn narrowed_by(&self, expr: &Expr, counts: &dyn Fn(usize) -> bool) -> Vec<(usize, usize)> {
        match &plain(expr).kind {
            ExprKind::Var(var) if counts(var.relation) => self.origin(var).columns,
            _ => Vec::new(),
        }
    }
}

fn nullable(item: &FromItem, found: &mut Vec<usize>) {
    let FromItem::Join(join) = item else { return };
    for (side, kept_by) in [(&join.left, JoinKind::Left), (&join.right, JoinKind::Right)] {
        if join.kind == JoinKind::Inner || join.kind == kept_by {
            nullable(side, found)
        } else {
            relations(side, found)
        }
    }
}

fn relations(item: &FromItem, found: &mut Vec<usize>) {
    match item {
        FromItem::Relation(at) => found.push(*at),
        FromItem::Join(join) => {
            relations(&join.left, found);
            relations(&join.right, found);
        }
    }
}

/// The expression has one value during a run: `current_setting('app.tenant')::int`, `(SELECT auth.uid())`, `$1 + 1`.
pub(crate) fn is_stable(expr: &Expr) -> bool {
    if let ExprKind::SubLink(link) = &expr.kind {
        let is_scalar = link.kind == SubLinkKind::Expr && link.query.relations.is_empty();
        return is_scalar && link.query.exprs().into_iter().all(is_stable);
    }
    let mut closed = expr.clone();
    closed.each_mut(0, &mut |expr, _| {
        if matches!(expr.kind, ExprKind::Param(_)) {
            expr.kind = ExprKind::Const(Value::Null);
        }
        false
    });
    is_closed(&closed) && behaviour(expr).0 < Volatility::Volatile
}

/// The same of an expression that may give a set: `unnest($1)`.
fn is_stable_set(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Func(call) if call.retset => {
            call.args.iter().all(is_stable) && behaviour(expr).0 < Volatility::Volatile
        }
        _ => is_stable(expr),
    }
}

/// The values behind the sort keys of an extension's type, and whether the two sides are such keys.
fn without_keys<'a>(column: &'a Expr, other: &'a Expr) -> (&'a Expr, &'a Expr, bool) {
    match keyed(column).zip(keyed(other)) {
        Some((column, other)) if base_type::below(plain(column).ty).is_some() => (column, other, true),
        _ => (column, other, false),
    }
}

/// Without casts that change no value.
fn plain(expr: &Expr) -> &Expr {
    match &expr.kind {
        ExprKind::Relabel(inner, _) => plain(inner),
        _ => expr,
    }
}

/// A user's operator may have the name `=` and any meaning.
fn is_equality(call: &Func) -> bool {
    let FuncForm::Operator(operator) = call.form else { return false };
    builtin::operator_by_oid(operator).is_some_and(|row| row.name == "=")
        && (crate::oids::object_of(operator).is_none() || is_equality_function(call.oid))
}

pub(crate) fn is_equality_function(function: u32) -> bool {
    builtin::operators().iter().any(|row| row.code == function && row.name == "=")
}

/// Equal values of the two types are found at the same place.
pub(crate) fn alike(left: u32, right: u32) -> bool {
    let integer = |oid| matches!(oid, oid::INT2 | oid::INT4 | oid::INT8);
    let text = |oid| matches!(oid, oid::TEXT | oid::VARCHAR);
    let is_time = matches!(left, oid::DATE | oid::TIMESTAMP | oid::TIMESTAMPTZ);
    let exact = is_time || matches!(left, oid::TID | oid::UUID | oid::BOOL | oid::BYTEA | oid::BPCHAR);
    (integer(left) && integer(right)) || (text(left) && text(right)) || (exact && left == right)
}

/// The same for values that are compared as they are, in the rows of system tables.
fn alike_in_memory(left: u32, right: u32) -> bool {
    let text = |oid| matches!(oid, oid::TEXT | oid::VARCHAR | oid::NAME);
    let reference = |oid| matches!(oid, oid::OID | oid::REGCLASS | oid::REGTYPE | oid::REGPROC);
    (text(left) && text(right)) || (reference(left) && reference(right)) || (left == right && left == oid::CHAR)
}

/// The elements of an array as values for a column, where their type `fits`.
fn elements(list: &Expr, fits: impl Fn(u32) -> bool) -> Option<Source> {
    let element = builtin::type_by_oid(list.ty).map(|row| row.elem).filter(|element| fits(*element))?;
    match &list.kind {
        ExprKind::Const(Value::Array(array)) => {
            Some(Source::Values(element, array.values.iter().flatten().cloned().collect()))
        }
        ExprKind::Array { elements, multidims: false, .. } => {
            let constants: Option<_> = elements.iter().map(|one| one.as_const().cloned()).collect();
            constants.map(|values| Source::Values(element, values)).or_else(|| unnested(list, element))
        }
        ExprKind::Param(number) => Some(Source::Parameter(number - 1)),
        _ => unnested(list, element),
    }
}

/// The elements of an array that is computed.
fn unnested(list: &Expr, element: u32) -> Option<Source> {
    let args = vec![is_stable(list).then(|| list.clone())?];
    let call = Func { retset: true, ..own::plain_call(own::UNNEST, args) };
    let targets = vec![target(Expr::new(ExprKind::Func(call), element))];
    Some(Source::Computed(Box::new(Query { targets, ..Query::default() })))
}
