//! Support for the collations "C" and "POSIX", under which only ASCII letters have a case and a character class. The
//! rupg library's analysed tree does not record collations.
//!
//! So a COLLATE clause is recorded as flag bits (a "mark") in the upper bits of its operand's source location. The
//! collation of each expression is then derived bottom-up (manual, 24.2.2).
//!
//! A function that is called under "C" receives the collation as an extra last argument. An SQL function applies that
//! collation to its parameters.

use rupg_analyze::{Expr, ExprKind, Func, FuncForm, Query, Relation, types};
use rupg_common::Error;
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::Node;
use rupg_types::{Value, oid};

use crate::{
    AnalyzerCatalog,
    compat::source::scope::strings,
    functions::overrides,
    oids::{SQL, object_of},
    parse::{
        parsed::parse,
        walk::{each_node, each_own_expr, each_query},
    },
};

/// `pg_collation.oid` of "C" and "POSIX".
const C: u32 = 950;
const POSIX: u32 = 951;
/// COLLATE clauses are recorded as flag bits in the operand's source location. This bit means COLLATE "C", and the next
/// constant means any other collation.
const EXPLICIT_C: usize = 1 << 30;
const EXPLICIT_DEFAULT: usize = 1 << 29;
pub(crate) const MARKS: usize = EXPLICIT_C | EXPLICIT_DEFAULT;
/// Both COLLATE flag bits together. In a parameter's source location, they mean that the parameter has the collation
/// "C" implicitly, without a COLLATE clause.
const IMPLICIT_C: usize = MARKS;

/// The collation of an expression, ordered by precedence: a call takes the greatest among its inputs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Collation {
    Default,
    ImplicitC,
    ExplicitDefault,
    ExplicitC,
}

impl Collation {
    fn implicit(is_c: bool) -> Self {
        if is_c { Collation::ImplicitC } else { Collation::Default }
    }

    fn is_c(self) -> bool {
        matches!(self, Collation::ImplicitC | Collation::ExplicitC)
    }
}

/// Returns the source location field in which to record a COLLATE clause on `operand`. It must belong to a node that
/// still exists in the analysed tree.
fn location(operand: &mut Node) -> Option<&mut i32> {
    Some(match operand {
        Node::A_Const(it) => &mut it.location,
        Node::ColumnRef(it) => &mut it.location,
        Node::ParamRef(it) => &mut it.location,
        Node::FuncCall(it) => &mut it.location,
        Node::A_Expr(it) => &mut it.location,
        Node::A_ArrayExpr(it) => &mut it.location,
        Node::CaseExpr(it) => &mut it.location,
        Node::CoalesceExpr(it) => &mut it.location,
        Node::MinMaxExpr(it) => &mut it.location,
        Node::SubLink(it) => &mut it.location,
        // A cast, subscript or COLLATE may leave no node in the analysed tree. So use the location of the expression
        // that it is applied to.
        Node::TypeCast(it) => location(it.arg.as_mut()?)?,
        Node::A_Indirection(it) => location(it.arg.as_mut()?)?,
        Node::CollateClause(it) => location(it.arg.as_mut()?)?,
        _ => return None,
    })
}

/// Records each COLLATE clause as flag bits in its operand's source location, because the analysed tree has no
/// collations. Returns the new locations.
pub(crate) fn mark(statement: &mut Node) -> Vec<usize> {
    let mut marked = Vec::new();
    each_node(statement, &mut |node| {
        let Node::CollateClause(clause) = node else { return };
        let names_c = matches!(strings(&clause.collname).last(), Some("C" | "POSIX" | "ucs_basic"));
        if let Some(place) = clause.arg.as_mut().and_then(location).filter(|place| **place as usize & MARKS == 0) {
            *place |= (if names_c { EXPLICIT_C } else { EXPLICIT_DEFAULT }) as i32;
            marked.push(*place as usize);
        }
    });
    marked
}

/// Records the COLLATE clauses in a DDL statement's defaults, generated columns, domain checks and trigger conditions.
/// The analyser drops collations, so each is stored as flag bits in its operand's source location (see `mark`).
pub(crate) fn mark_definition(definition: &mut Node) {
    let parts = match definition {
        Node::CreateStmt(table) => &mut table.tableElts[..],
        Node::AlterTableStmt(alter) => &mut alter.cmds[..],
        Node::ColumnDef(column) => &mut column.constraints[..],
        Node::CreateDomainStmt(domain) => &mut domain.constraints[..],
        Node::AlterTableCmd(command) => std::slice::from_mut(&mut command.def),
        Node::AlterDomainStmt(alter) => std::slice::from_mut(&mut alter.def),
        Node::Constraint(constraint) => std::slice::from_mut(&mut constraint.raw_expr),
        Node::CreateTrigStmt(trigger) => std::slice::from_mut(&mut trigger.whenClause),
        expression => {
            mark(expression);
            return;
        }
    };
    parts.iter_mut().flatten().for_each(mark_definition);
}

/// Returns one number for each COLLATE clause in a CREATE RULE: the operand's source location, with the collation in
/// the upper bits. The rupg library parses rules itself, so these bits can be set in the tree only after analysis.
pub(crate) fn marks_of_rule(text: &str) -> Vec<usize> {
    match parse(text).ok().and_then(|mut all| all.pop()).map(|parsed| parsed.node) {
        Some(Node::RuleStmt(rule)) => mark(&mut Node::List([rule.actions, vec![rule.whereClause]].concat())),
        _ => Vec::new(),
    }
}

/// Records COLLATE clauses in an already analysed query. Each of `marks` is the source location of a clause's operand,
/// with the collation in the upper bits. It replaces the plain location of the matching node.
pub(crate) fn restore(query: &mut Query, marks: &[usize]) {
    if !marks.is_empty() {
        each_own_expr(query, &mut |expr| {
            expr.location = marks.iter().copied().find(|mark| Some(mark & !MARKS) == expr.location).or(expr.location);
        });
    }
}

/// Marks a parameter that has no COLLATE clause as having the collation "C".
pub(crate) fn mark_input(expr: &mut Expr) {
    let place = expr.location.unwrap_or(0);
    if matches!(expr.kind, ExprKind::Param(_)) && place & MARKS == 0 {
        expr.location = Some(place | IMPLICIT_C);
    }
}

/// Removes the extra last argument by which [`put_in`] passes the collation "C" to a user-defined function. Returns the
/// remaining argument types, and whether the extra argument was present.
pub(crate) fn of_routine(declared: usize, types: &[u32]) -> (&[u32], bool) {
    match types {
        [rest @ .., oid::OID] if rest.len() == declared => (rest, true),
        _ => (types, false),
    }
}

/// Returns the arguments that the user wrote in a call, without the last argument that FlareDB may have added to pass
/// the collation "C".
pub(crate) fn written_arguments(call: &Func) -> &[Expr] {
    let is_added = |count: usize| {
        overrides::uses_collation(call.oid)
            || object_of(call.oid).and(builtin::proc_by_oid(call.oid)).is_some_and(|row| row.argtypes.len() == count)
    };
    match &call.args[..] {
        [rest @ .., last] if last.as_const() == Some(&Value::Oid(C)) && is_added(rest.len()) => rest,
        all => all,
    }
}

/// Returns the number of parameters of a user-defined SQL function defined with `AS '…'`, or `None` for any other
/// function. Only such a body takes its collation from the call; in a BEGIN ATOMIC body it is fixed at creation.
fn string_body_parameters(function: u32, names: &AnalyzerCatalog) -> Option<usize> {
    let known = names.catalog().function(function).filter(|_| object_of(function).is_some())?;
    (known.lang == SQL && known.kind == b'f' && !known.src.is_empty()).then_some(known.argtypes.len())
}

/// Turns an error's position back into a plain byte offset, by clearing the upper bits in which COLLATE clauses are
/// recorded.
pub(crate) fn locate(error: Error) -> Error {
    let position = error.position().map(|position| position & !MARKS);
    error.with_position(position)
}

/// Removes the extra last argument by which [`put_in`] passes the collation "C". Returns the remaining arguments, and
/// whether the extra argument was present.
pub(crate) fn of_call(function: u32, arguments: &[Value]) -> (&[Value], bool) {
    match arguments {
        [rest @ .., Value::Oid(C)] if overrides::uses_collation(function) => (rest, true),
        _ => (arguments, false),
    }
}

/// Passes the collation as an extra last argument to each function call in `query` whose collation is "C". Call this
/// after built-in functions have been replaced with FlareDB's own versions.
pub(crate) fn put_in(query: &mut Query, names: &AnalyzerCatalog) {
    let mut is_affected = |expr: &Expr, _| {
        let is_marked = expr.location.is_some_and(|place| place & MARKS != 0);
        let may_use =
            |function| overrides::uses_collation(function) || string_body_parameters(function, names).is_some();
        (is_marked || matches!(&expr.kind, ExprKind::Func(call) if may_use(call.oid))).then_some(())
    };
    let mut targets = Vec::new();
    each_query(query, &mut |query| {
        targets.extend(query.write.as_ref().map(|write| (write.name.clone(), write.table)));
        if query.all_exprs(0).into_iter().any(|(expr, depth)| expr.find(depth, &mut is_affected).is_some()) {
            Derivation { names, targets: &targets, levels: Vec::new(), view_marks: Vec::new() }.query(query);
        }
    });
}

/// Passes the collation as an extra last argument to each function call in `expr` whose collation is "C". `expr` is not
/// part of a query; its columns, if any, belong to the OLD and NEW rows of `table`.
pub(crate) fn put_into_expression(expr: &mut Expr, table: Option<(u32, &AnalyzerCatalog)>) {
    let no_names = AnalyzerCatalog::new();
    let (table, names) = table.unwrap_or((0, &no_names));
    let width = names.catalog().relation(table).map_or(0, |relation| relation.columns.len());
    let columns = (0..width).map(|at| names.has_c_collation(table, at)).collect();
    Derivation { names, targets: &[], levels: vec![vec![columns; 2]], view_marks: Vec::new() }.expr(expr);
}

struct Derivation<'a> {
    names: &'a AnalyzerCatalog,
    /// The names and oids of the tables that the statement writes.
    targets: &'a [(String, u32)],
    /// Whether each column in scope has the collation "C", indexed by query level (innermost last), relation and
    /// column.
    levels: Vec<Vec<Vec<bool>>>,
    /// The COLLATE clauses of the view being visited. Each is the source location of the clause's operand, with the
    /// collation in the upper bits. The view's own tree lacks these bits, because the rupg library parses views itself.
    view_marks: Vec<usize>,
}

impl Derivation<'_> {
    /// Derives the collations in `query`, and adds an extra argument to each function call whose collation is "C".
    /// Returns for each output column whether its collation is "C".
    fn query(&mut self, query: &mut Query) -> Vec<bool> {
        let level = self.levels.len();
        self.levels.push(Vec::new());
        for relation in &mut query.relations {
            let columns = self.relation(relation);
            self.levels[level].push(columns);
        }
        let mut columns = Vec::from_iter(query.exprs_mut().into_iter().map(|expr| self.expr(expr).is_c()));
        columns.truncate(query.targets.len());
        self.levels.pop();
        columns
    }

    fn relation(&mut self, relation: &mut Relation) -> Vec<bool> {
        let Some(inner) = &mut relation.subquery else {
            return (0..relation.columns.len()).map(|at| self.names.has_c_collation(relation.oid, at)).collect();
        };
        if relation.oid == 0 {
            let columns = self.query(inner);
            // To compute generated columns, the analyser wraps the new row in a subquery with the table's name. Give
            // that subquery's columns the collations of the table's columns.
            let is_new_row = relation.alias.is_none() && relation.cte.is_none();
            return match self.targets.iter().rfind(|(name, _)| is_new_row && *name == relation.name) {
                Some((_, table)) => (0..columns.len()).map(|at| self.names.has_c_collation(*table, at)).collect(),
                None => columns,
            };
        }
        let marks = marks_of_view(relation.oid, self.names).unwrap_or_default();
        let outer = std::mem::replace(&mut self.view_marks, marks);
        let columns = self.query(inner);
        self.view_marks = outer;
        columns
    }

    /// Passes the collation "C" to a function call as an extra argument. Does nothing if the function ignores
    /// collations, or if the call already has that argument.
    fn add_argument(&self, call: &mut Func) {
        let position = match string_body_parameters(call.oid, self.names) {
            // The call may already have a column definition list as an extra argument, which must stay last. So insert
            // the collation directly after the declared arguments.
            Some(count) if call.args.get(count).is_none_or(|added| added.ty != oid::OID) => {
                let Ok(arguments) = rupg_analyze::expand_arguments(call) else { return };
                call.args = arguments.into_owned();
                count.min(call.args.len())
            }
            None if overrides::uses_collation(call.oid) && call.args.last().is_some_and(|last| last.ty != oid::OID) => {
                call.args.len()
            }
            _ => return,
        };
        call.form = FuncForm::Call;
        call.args.insert(position, Expr::new(ExprKind::Const(Value::Oid(C)), oid::OID));
    }

    fn expr(&mut self, expr: &mut Expr) -> Collation {
        let inputs = self.inputs(expr);
        if let ExprKind::Func(call) = &mut expr.kind
            && inputs.is_c()
        {
            self.add_argument(call);
        }
        let in_view = self.view_marks.iter().copied().find(|mark| Some(mark & !MARKS) == expr.location);
        let mark = in_view.or(expr.location).unwrap_or(0) & MARKS;
        expr.location = expr.location.map(|place| place & !MARKS);
        match (mark, types::row(expr.ty).map_or(0, |row| row.collation)) {
            (EXPLICIT_C, _) => Collation::ExplicitC,
            (EXPLICIT_DEFAULT, _) => Collation::ExplicitDefault,
            (_, 0) => Collation::Default,
            (_, of_type) => inputs.max(Collation::implicit(mark == IMPLICIT_C || matches!(of_type, C | POSIX))),
        }
    }

    /// Returns the common collation of an expression's inputs.
    fn inputs(&mut self, expr: &mut Expr) -> Collation {
        let (mut children, mut is_root) = (Vec::new(), true);
        expr.each_mut(0, &mut |child, depth| {
            if depth == 0 && !is_root {
                children.push(self.expr(child));
            }
            !std::mem::take(&mut is_root)
        });
        let common = match &mut expr.kind {
            ExprKind::Var(var) => {
                let columns = self.levels.iter().rev().nth(var.levels_up).and_then(|level| level.get(var.relation));
                columns.and_then(|all| all.get(usize::try_from(var.attnum - 1).ok()?)).copied().map(Collation::implicit)
            }
            ExprKind::SubLink(link) => self.query(&mut link.query).first().copied().map(Collation::implicit),
            ExprKind::Case(case) => children.into_iter().skip(usize::from(case.arg.is_some())).max(),
            ExprKind::Agg(call) => children.into_iter().take(call.direct.len() + call.nargs).max(),
            _ => children.into_iter().max(),
        };
        common.unwrap_or(Collation::Default)
    }
}

/// Returns one number for each COLLATE clause in a user-defined view's query: the operand's source location, with the
/// collation in the upper bits.
pub(crate) fn marks_of_view(view: u32, names: &AnalyzerCatalog) -> Option<Vec<usize>> {
    let definition = names.catalog().relation(view).filter(|_| object_of(view).is_some())?.view.as_ref()?;
    let mut query = match parse(&definition.text).ok()?.pop()?.node {
        Node::ViewStmt(create) => create.query?,
        other => other,
    };
    Some(mark(&mut query))
}
