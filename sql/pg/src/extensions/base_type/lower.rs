//! Lowering: replaces the casts, comparisons and sorts of extension-defined types with calls of the functions in
//! `runtime`.
//!
//! ```text
//!   a = b          sort_key(a) = sort_key(b)
//!   GROUP BY a     GROUP BY sort_key(a)          the first row of a group gives `a`
//! ```
//!
//! Both the row executor and the columnar engine run the lowered query.

use rupg_analyze::{Aggref, CastForm, Column, Expr, ExprKind, FuncForm, Query, SortGroup, Target, types};
use rupg_catalog::{Catalog, FIRST_NORMAL_OID};
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use super::{
    COMPARISONS, LIKES, MATCHES, below, catalog, each_child, each_operation, element, forms, is_distinct,
    operator_name, replace, retype, runtime, runtime::Function, within,
};
use crate::parse::{parsed::not_yet, walk::clauses_mut};

/// The functions that compare array elements without returning any of them.
const SEARCHES: [&str; 6] =
    ["arraycontains", "arraycontained", "arrayoverlap", "array_position", "array_positions", "width_bucket"];
/// `pg_proc.oid` of `texticregexeq`.
const MATCHES_FOLDED: u32 = 1238;
/// `pg_proc.oid` of `texticregexne`.
const DIFFERS_FOLDED: u32 = 1239;

/// Replaces the casts, comparisons and sorts of extension types with function calls, in a query and its subqueries.
pub(super) fn query(query: &mut Query, catalog: &Catalog) -> Result<()> {
    check_assignments(query, catalog)?;
    let members = query.relations.iter_mut().filter_map(|relation| relation.subquery.as_mut());
    let with = query.ctes.iter_mut().map(|cte| &mut cte.query);
    members.chain(with).try_for_each(|inner| self::query(inner, catalog))?;
    query.write.iter_mut().flat_map(clauses_mut).try_for_each(|part| self::query(part, catalog))?;
    query.exprs_mut().into_iter().try_for_each(|expr| expression(expr, catalog))?;
    let pass = LoweringPass { catalog };
    pass.orders(query)?;
    pass.set_operation(query)
}

/// Fails with 42804 if a statement writes a value into a column of an extension's type that has no assignment cast from
/// the value's type. The analyser allows that, because it takes the column's type for a string type.
fn check_assignments(query: &Query, catalog: &Catalog) -> Result<()> {
    let Some(write) = &query.write else { return Ok(()) };
    let Some(table) = catalog.relation(write.table) else { return Ok(()) };
    let update = write.on_conflict.iter().filter_map(|conflict| conflict.update.as_deref());
    let when = write.merge.iter().flat_map(|merge| &merge.clauses).map(|clause| &*clause.query);
    for part in [query].into_iter().chain(update).chain(when) {
        for (target, column) in
            part.targets.iter().zip(&table.columns).filter(|(target, _)| is_distinct(target.expr.ty))
        {
            let listed = match &target.expr.strip_implicit().kind {
                ExprKind::Var(var) => {
                    part.relations.get(var.relation).and_then(|relation| relation.values.as_ref()).zip(Some(var.attnum))
                }
                _ => None,
            };
            let listed = listed.into_iter().flat_map(|(rows, number)| {
                rows.iter().filter_map(move |row| row.get(usize::try_from(number - 1).ok()?))
            });
            for source in listed.chain([&target.expr]).map(Expr::strip_implicit) {
                // A column's default has no place in the statement.
                if source.place().is_some() && !is_assignable(source.ty, target.expr.ty) {
                    let (name, to, from) = (&column.name, types::name(column.ty), types::name(source.ty));
                    let message = format!("column \"{name}\" is of type {to} but expression is of type {from}");
                    let error = Error::new(SqlState::DATATYPE_MISMATCH, message).with_position(source.place());
                    return Err(error.with_hint("You will need to rewrite or cast the expression."));
                }
            }
        }
    }
    Ok(())
}

/// Returns whether the type `from` has an assignment cast to `to`, which is an extension's type or an array of one.
fn is_assignable(from: u32, to: u32) -> bool {
    let base = |type_oid: u32| within(type_oid).map(|(base, _)| (base, element(type_oid).is_some()));
    let is_vector = within(to).is_some_and(|(base, _)| crate::extensions::vector::converts(base, base));
    from == oid::UNKNOWN
        || base(from) == base(to)
        || (is_vector && (is_distinct(from) || types::category(element(from).unwrap_or(from)) != types::STRING))
}

/// Replaces the casts and comparisons of extension types in an expression with function calls.
pub(super) fn expression(expr: &mut Expr, catalog: &Catalog) -> Result<()> {
    if let ExprKind::SubLink(link) = &mut expr.kind {
        link.alternative = None;
        query(&mut link.query, catalog)?;
        return link.test.iter_mut().try_for_each(|test| expression(test, catalog));
    }
    let mut done = Ok(());
    each_child(expr, &mut |child| {
        if done.is_ok() {
            done = expression(child, catalog);
        }
    });
    done?;
    let pass = LoweringPass { catalog };
    cast(expr, &pass)?;
    pass.comparison(expr)
}

fn cast(expr: &mut Expr, pass: &LoweringPass<'_>) -> Result<()> {
    let (to, type_mod) = (expr.ty, expr.typmod);
    let is_string = |type_oid: u32| {
        type_oid == oid::UNKNOWN || (types::category(type_oid) == types::STRING && !is_distinct(type_oid))
    };
    let is_modified = type_mod >= 0 && is_distinct(to);
    // The analyser accepts a modifier for every type, once one extension type takes it.
    let is_written = matches!(
        expr.kind,
        ExprKind::Const(_) | ExprKind::Relabel(_, CastForm::Explicit) | ExprKind::CoerceViaIo(_, CastForm::Explicit)
    );
    if is_modified || is_written {
        catalog::check_modifier(to, type_mod)?;
    }
    let inner = match &expr.kind {
        ExprKind::Const(value) if is_modified => return forms::fit(to, value.clone(), type_mod).map(drop),
        ExprKind::Relabel(inner, _) if is_modified => inner,
        ExprKind::CoerceViaIo(inner, _) if crate::extensions::vector::converts(inner.ty, to) => inner,
        ExprKind::CoerceViaIo(inner, _) if is_string(inner.ty) && pass.contains(to) => inner,
        ExprKind::CoerceViaIo(inner, _) if !is_string(to) && (is_distinct(to) || is_distinct(inner.ty)) => {
            if !is_string(inner.ty) && runtime::declared_cast(inner.ty, to).is_none() {
                let message = format!("cannot cast type {} to {}", types::name(inner.ty), types::name(to));
                return Err(Error::new(SqlState::CANNOT_COERCE, message).with_position(expr.location));
            }
            inner
        }
        _ => return Ok(()),
    };
    let arguments = vec![Expr::clone(inner), Expr::constant(Value::Int4(type_mod), oid::INT4, -1, None)];
    expr.kind = Function::Cast.call(arguments, to).kind;
    Ok(())
}

fn key(expr: Expr) -> Expr {
    let result_type = match runtime::key_type(expr.ty) {
        result_type if result_type != expr.ty => result_type,
        _ if element(expr.ty).is_some() => oid::RECORD_ARRAY,
        _ => oid::RECORD,
    };
    Function::Key.call(vec![expr], result_type)
}

/// Builds an expression that computes the sort key of `expr`, for a query that also computes `expr` itself. `expr` is
/// thus evaluated twice, so this fails with 0A000 if it is volatile.
fn key_beside(expr: &Expr) -> Result<Expr> {
    let volatile = expr.find(0, &mut |expr, _| match &expr.kind {
        ExprKind::Func(call) => builtin::proc_by_oid(call.oid).filter(|row| row.volatile == b'v'),
        _ => None,
    });
    match volatile {
        Some(_) => Err(not_yet(&format!("sorting or grouping a volatile expression of type {}", types::name(expr.ty)))),
        None => Ok(key(expr.clone())),
    }
}

/// Returns a query's GROUP BY, ORDER BY, DISTINCT and window items, which refer to targets by position.
fn items(query: &mut Query) -> impl Iterator<Item = &mut SortGroup> {
    let windows = query.windows.iter_mut().flat_map(|window| window.partition.iter_mut().chain(&mut window.order));
    query.group.iter_mut().chain(&mut query.sort).chain(&mut query.distinct).chain(windows)
}

struct LoweringPass<'a> {
    catalog: &'a Catalog,
}

impl LoweringPass<'_> {
    /// Returns true if values of the type may contain values of an extension-defined type.
    fn contains(&self, type_oid: u32) -> bool {
        if type_oid < FIRST_NORMAL_OID {
            return matches!(type_oid, oid::RECORD | oid::RECORD_ARRAY);
        }
        let fields = types::row(types::base(type_oid)).and_then(|row| self.catalog.relation(row.relid));
        below(type_oid).is_some()
            || element(type_oid).is_some_and(|element| self.contains(element))
            || fields.is_some_and(|fields| fields.columns.iter().any(|column| self.contains(column.ty)))
    }

    /// Returns true if the expression may contain values of an extension-defined type, and so must be compared by sort
    /// key. For a row constructor, the actual fields are examined.
    fn needs_key(&self, expr: &Expr) -> bool {
        match &expr.kind {
            ExprKind::Row(fields, _) => fields.iter().any(|field| self.needs_key(field)),
            _ => self.contains(expr.ty),
        }
    }

    fn keys(&self, args: &mut [Expr]) {
        args.iter_mut().filter(|argument| self.contains(argument.ty)).for_each(|argument| replace(argument, key));
    }

    fn comparison(&self, expr: &mut Expr) -> Result<()> {
        if !expr.children().into_iter().any(|child| self.needs_key(child)) {
            return Ok(());
        }
        let (function, args) = match &mut expr.kind {
            ExprKind::NullIf { args, .. } => (Function::NullIf, args),
            ExprKind::MinMax { greatest: true, args, .. } => (Function::Greatest, args),
            ExprKind::MinMax { args, .. } => (Function::Least, args),
            ExprKind::Func(call) if matches!(built_in(call.oid), "array_remove" | "array_replace") => {
                (Function::Replace, &mut call.args)
            }
            ExprKind::Func(call) => {
                // Turn a regex operator into a plain function call before replacing its function. Otherwise the rupg
                // library could simplify `NOT (a ~ b)` to `a !~ b`, which would call the built-in function again.
                if MATCHES.contains(&operator_name(call.oid)) {
                    call.form = FuncForm::Call;
                }
                return self.call(&mut call.oid, &mut call.args);
            }
            ExprKind::Distinct { equal: func, args, .. } | ExprKind::ScalarArrayOp { func, args, .. } => {
                return self.call(func, args);
            }
            ExprKind::Window(call) => return self.call(&mut call.oid, &mut call.args),
            ExprKind::Agg(call) => return self.aggregate(call),
            _ => return Ok(()),
        };
        expr.kind = function.call(std::mem::take(args), expr.ty).kind;
        Ok(())
    }

    fn call(&self, function: &mut u32, args: &mut [Expr]) -> Result<()> {
        let (name, operator) = (built_in(*function), operator_name(*function));
        let Some(first) = args.first().map(|first| first.ty) else { return Ok(()) };
        if COMPARISONS.contains(&operator) || SEARCHES.contains(&name) {
            self.keys(args);
        } else if let (Some((citext, _)), true) = (below(first), LIKES.contains(&operator)) {
            args.iter_mut().for_each(|argument| retype::convert(argument, citext));
            self.keys(args);
        } else if let (Some((citext, _)), true) = (below(first), MATCHES.contains(&operator)) {
            *function = if operator.starts_with('!') { DIFFERS_FOLDED } else { MATCHES_FOLDED };
            for argument in args {
                retype::convert(argument, citext);
                let result_type = runtime::key_type(argument.ty);
                replace(argument, |argument| Function::FoldWide.call(vec![argument], result_type));
            }
        } else if makes_json(name) {
            for argument in args.iter_mut().filter(|argument| self.needs_key(argument)) {
                let result_type = runtime::json_type(argument.ty);
                replace(argument, |argument| Function::Json.call(vec![argument], result_type));
            }
        } else if (matches!(name, "min" | "max") || name.starts_with("enum_")) && self.contains(first) {
            let description = format!("function {name}({})", types::name(first));
            let missing = || Error::new(SqlState::UNDEFINED_FUNCTION, format!("{description} does not exist"));
            return Err(if below(first).is_some() { missing() } else { not_yet(&description) });
        }
        Ok(())
    }

    fn aggregate(&self, call: &mut Aggref) -> Result<()> {
        let name = built_in(call.oid);
        if call.kind != b'n' {
            return Err(not_yet(&format!("{name} WITHIN GROUP over a type of an extension")));
        }
        if name == "count" && !call.distinct.is_empty() {
            self.keys(&mut call.args);
            return Ok(());
        }
        for at in 0..call.args.len() {
            let mut items = call.order.iter_mut().chain(&mut call.distinct).filter(|item| item.target == at).peekable();
            if items.peek().is_some() && self.needs_key(&call.args[at]) {
                items.for_each(|item| item.target = call.args.len());
                call.args.push(key_beside(&call.args[at])?);
            }
        }
        self.call(&mut call.oid, &mut call.args[..call.nargs])
    }

    /// For each GROUP BY, ORDER BY, DISTINCT or window key of an extension-defined type, adds a target that computes
    /// its sort key, and sorts or groups by that target instead.
    fn orders(&self, query: &mut Query) -> Result<()> {
        for at in 0..query.targets.len() {
            if !items(query).any(|item| item.target == at) {
                continue;
            }
            // Ignore implicit casts, such as those that a UNION adds to its branches' output columns. The query sorts
            // by the value before the cast.
            let sorted = query.targets[at].expr.strip_implicit();
            if !self.needs_key(sorted) {
                continue;
            }
            if !query.grouping_sets.is_empty() && query.group.iter().any(|item| item.target == at) {
                return Err(not_yet(&format!("a grouping set over type {}", types::name(sorted.ty))));
            }
            let (expr, place) = (key_beside(sorted)?, query.targets.len());
            query.targets.push(Target { name: String::new(), expr, origin: None, junk: true });
            items(query).filter(|item| item.target == at).for_each(|item| item.target = place);
        }
        Ok(())
    }

    /// Makes a UNION, INTERSECT or EXCEPT compare the columns of extension-defined types by their sort keys. Each
    /// branch gets one extra output column per such column, which computes the key.
    fn set_operation(&self, query: &mut Query) -> Result<()> {
        let Some(op) = &mut query.set_op else { return Ok(()) };
        for (at, (column_type, _)) in op.columns.clone().into_iter().enumerate() {
            let mut is_compared = false;
            each_operation(op, &mut |op| is_compared |= !op.groups.is_empty() && self.contains(op.columns[at].0));
            if !is_compared {
                continue;
            }
            let (place, mut result_type) = (op.columns.len(), column_type);
            for relation in &mut query.relations {
                let Some(member) = &mut relation.subquery else { continue };
                if !self.contains(column_type) || !member.grouping_sets.is_empty() {
                    return Err(not_yet(
                        "a set operation that mixes citext and text, or has grouping sets with a type of an extension",
                    ));
                }
                let expr = key_beside(&member.targets[at].expr)?;
                result_type = expr.ty;
                member.targets.insert(place, Target { name: String::new(), expr, origin: None, junk: false });
                items(member).filter(|item| item.target >= place).for_each(|item| item.target += 1);
                relation.columns.push(Column { name: String::new(), ty: result_type, typmod: -1, not_null: false });
            }
            each_operation(op, &mut |op| {
                op.columns.push((result_type, -1));
                op.groups.iter_mut().filter(|item| item.target == at).for_each(|item| item.target = place);
            });
        }
        Ok(())
    }
}

/// Returns the name of a built-in function, or an empty string for a user-defined one.
fn built_in(function: u32) -> &'static str {
    builtin::proc_by_oid(function).filter(|_| function < FIRST_NORMAL_OID).map_or("", |row| row.name)
}

fn makes_json(name: &str) -> bool {
    name.contains("to_json") || (name.starts_with("json") && (name.contains("_build_") || name.ends_with("_agg")))
}
