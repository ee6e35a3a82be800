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
    COMPARISONS, LIKES, MATCHES, catalog, each_child, each_set_operation, element_type, find_through_arrays,
    find_through_domains, forms, is_non_text_type, operator_name, replace, retype, runtime, runtime::HelperFunction,
};
use crate::{
    extensions::postgis,
    parse::{parsed::not_yet, walk::clauses_mut},
};

/// The functions that compare array elements without returning any of them.
const SEARCHES: [&str; 6] =
    ["arraycontains", "arraycontained", "arrayoverlap", "array_position", "array_positions", "width_bucket"];
/// `pg_proc.oid` of `texticregexeq`.
const MATCHES_FOLDED: u32 = 1238;
/// `pg_proc.oid` of `texticregexne`.
const DIFFERS_FOLDED: u32 = 1239;

/// Replaces the casts, comparisons and sorts of extension types with function calls, in a query and its subqueries.
pub(super) fn lower_query(query: &mut Query, catalog: &Catalog) -> Result<()> {
    check_assignments(query, catalog)?;
    let members = query.relations.iter_mut().filter_map(|relation| relation.subquery.as_mut());
    let with = query.ctes.iter_mut().map(|cte| &mut cte.query);
    members.chain(with).try_for_each(|inner| lower_query(inner, catalog))?;
    query.write.iter_mut().flat_map(clauses_mut).try_for_each(|part| lower_query(part, catalog))?;
    query.exprs_mut().into_iter().try_for_each(|expr| lower_expression(expr, catalog))?;
    let pass = LoweringPass { catalog };
    pass.lower_sort_keys(query)?;
    pass.lower_set_operation(query)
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
            part.targets.iter().zip(&table.columns).filter(|(target, _)| is_non_text_type(target.expr.ty))
        {
            let (part, value) = written_value(part, &target.expr, &write.name);
            let listed = match &value.strip_implicit().kind {
                ExprKind::Var(var) => {
                    part.relations.get(var.relation).and_then(|relation| relation.values.as_ref()).zip(Some(var.attnum))
                }
                _ => None,
            };
            let listed = listed.into_iter().flat_map(|(rows, number)| {
                rows.iter().filter_map(move |row| row.get(usize::try_from(number - 1).ok()?))
            });
            for source in listed.chain([value]).map(Expr::strip_implicit) {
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

/// Returns the expression that computes the target `value` of a write, and its query. For a table with generated
/// columns, the analyser moves the written row into a subquery that is named after the `table`.
fn written_value<'a>(part: &'a Query, value: &'a Expr, table: &str) -> (&'a Query, &'a Expr) {
    if let ExprKind::Var(var) = &value.kind
        && let Some(relation) = part.relations.get(var.relation)
        && relation.oid == 0
        && relation.name == table
        && relation.alias.is_none()
        && relation.cte.is_none()
        && let Some(inner) = relation.subquery.as_deref()
        && let Some(target) = usize::try_from(var.attnum - 1).ok().and_then(|at| inner.targets.get(at))
    {
        return written_value(inner, &target.expr, table);
    }
    (part, value)
}

/// Returns whether the type `from` has an assignment cast to `to`, which is an extension's type or an array of one.
fn is_assignable(from: u32, to: u32) -> bool {
    let base = |type_oid: u32| find_through_arrays(type_oid).map(|(base, _)| (base, element_type(type_oid).is_some()));
    let is_vector =
        find_through_arrays(to).is_some_and(|(base, _)| crate::extensions::vector::are_vector_types(base, base));
    from == oid::UNKNOWN
        || base(from) == base(to)
        || postgis::has_implicit_cast(from, to)
        || (is_vector
            && (is_non_text_type(from) || types::category(element_type(from).unwrap_or(from)) != types::STRING))
}

/// Replaces the casts and comparisons of extension types in an expression with function calls.
pub(super) fn lower_expression(expr: &mut Expr, catalog: &Catalog) -> Result<()> {
    if let ExprKind::SubLink(link) = &mut expr.kind {
        link.alternative = None;
        lower_query(&mut link.query, catalog)?;
        return link.test.iter_mut().try_for_each(|test| lower_expression(test, catalog));
    }
    let mut done = Ok(());
    each_child(expr, &mut |child| {
        if done.is_ok() {
            done = lower_expression(child, catalog);
        }
    });
    done?;
    let pass = LoweringPass { catalog };
    cast_spatial_arguments(expr)?;
    lower_cast(expr, &pass)?;
    pass.lower_comparison(expr)
}

/// Adds the implicit casts to `geometry` and `geography` that the analyser has left out of a call; see
/// [`postgis::overloads`]. Fails with 42883 if there is no such cast.
fn cast_spatial_arguments(expr: &mut Expr) -> Result<()> {
    let ExprKind::Func(call) = &mut expr.kind else { return Ok(()) };
    let Some(row) = crate::extensions::symbol(call.oid).and_then(|_| builtin::proc_by_oid(call.oid)) else {
        return Ok(());
    };
    let given = Vec::from_iter(call.args.iter().map(|argument| argument.ty));
    for (at, argument) in call.args.iter_mut().enumerate() {
        let place = if let ExprKind::NamedArg(named) = &argument.kind { named.number } else { at };
        let (from, to) = (given[at], row.argtypes.get(place).copied().unwrap_or_default());
        if postgis::space_of(to).is_none() || postgis::space_of(from) == postgis::space_of(to) {
            continue;
        }
        if !postgis::has_implicit_cast(from, to) {
            let names = Vec::from_iter(given.iter().map(|type_oid| types::name(*type_oid)));
            let message = format!("function {}({}) does not exist", row.name, names.join(", "));
            return Err(Error::new(SqlState::UNDEFINED_FUNCTION, message).with_position(expr.location));
        }
        let no_modifier = Expr::constant(Value::Int4(-1), oid::INT4, -1, None);
        let cast = |value: Expr| HelperFunction::Cast.make_call(vec![value, no_modifier], to);
        if let ExprKind::NamedArg(named) = &mut argument.kind {
            replace(&mut named.arg, cast);
        } else {
            replace(argument, cast);
        }
        argument.ty = to;
    }
    Ok(())
}

fn lower_cast(expr: &mut Expr, pass: &LoweringPass<'_>) -> Result<()> {
    let (to, type_mod) = (expr.ty, expr.typmod);
    let is_string = |type_oid: u32| {
        type_oid == oid::UNKNOWN || (types::category(type_oid) == types::STRING && !is_non_text_type(type_oid))
    };
    let is_modified = type_mod >= 0 && is_non_text_type(to);
    // The analyser accepts a modifier for every type, once one extension type takes it.
    let is_written = matches!(
        expr.kind,
        ExprKind::Const(_) | ExprKind::Relabel(_, CastForm::Explicit) | ExprKind::CoerceViaIo(_, CastForm::Explicit)
    );
    if is_modified || is_written {
        catalog::check_modifier(to, type_mod)?;
    }
    let inner = match &expr.kind {
        ExprKind::Const(value) if is_modified => {
            expr.kind = ExprKind::Const(forms::check_typmod(to, value.clone(), type_mod)?);
            return Ok(());
        }
        ExprKind::Relabel(inner, _) if is_modified => inner,
        ExprKind::CoerceViaIo(inner, _) if crate::extensions::vector::are_vector_types(inner.ty, to) => inner,
        ExprKind::CoerceViaIo(inner, _) if is_string(inner.ty) && pass.has_extension_type(to) => inner,
        ExprKind::CoerceViaIo(inner, _) if !is_string(to) && (is_non_text_type(to) || is_non_text_type(inner.ty)) => {
            if !is_string(inner.ty) && runtime::declared_cast(inner.ty, to).is_none() {
                let message = format!("cannot cast type {} to {}", types::name(inner.ty), types::name(to));
                return Err(Error::new(SqlState::CANNOT_COERCE, message).with_position(expr.location));
            }
            inner
        }
        _ => return Ok(()),
    };
    let arguments = vec![Expr::clone(inner), Expr::constant(Value::Int4(type_mod), oid::INT4, -1, None)];
    expr.kind = HelperFunction::Cast.make_call(arguments, to).kind;
    Ok(())
}

fn sort_key_expr(expr: Expr) -> Expr {
    let result_type = match runtime::key_type(expr.ty) {
        result_type if result_type != expr.ty => result_type,
        _ if element_type(expr.ty).is_some() => oid::RECORD_ARRAY,
        _ => oid::RECORD,
    };
    HelperFunction::Key.make_call(vec![expr], result_type)
}

/// Builds an expression that computes the sort key of `expr`, for a query that also computes `expr` itself. `expr` is
/// thus evaluated twice, so this fails with 0A000 if it is volatile.
fn extra_sort_key_expr(expr: &Expr) -> Result<Expr> {
    let volatile = expr.find(0, &mut |expr, _| match &expr.kind {
        ExprKind::Func(call) => builtin::proc_by_oid(call.oid).filter(|row| row.volatile == b'v'),
        _ => None,
    });
    match volatile {
        Some(_) => Err(not_yet(&format!("sorting or grouping a volatile expression of type {}", types::name(expr.ty)))),
        None => Ok(sort_key_expr(expr.clone())),
    }
}

/// Returns a query's GROUP BY, ORDER BY, DISTINCT and window items, which refer to targets by position.
fn sort_group_items(query: &mut Query) -> impl Iterator<Item = &mut SortGroup> {
    let windows = query.windows.iter_mut().flat_map(|window| window.partition.iter_mut().chain(&mut window.order));
    query.group.iter_mut().chain(&mut query.sort).chain(&mut query.distinct).chain(windows)
}

struct LoweringPass<'a> {
    catalog: &'a Catalog,
}

impl LoweringPass<'_> {
    /// Returns true if values of the type may contain values of an extension-defined type.
    fn has_extension_type(&self, type_oid: u32) -> bool {
        if type_oid < FIRST_NORMAL_OID {
            return matches!(type_oid, oid::RECORD | oid::RECORD_ARRAY);
        }
        let fields = types::row(types::base(type_oid)).and_then(|row| self.catalog.relation(row.relid));
        find_through_domains(type_oid).is_some()
            || element_type(type_oid).is_some_and(|element| self.has_extension_type(element))
            || fields.is_some_and(|fields| fields.columns.iter().any(|column| self.has_extension_type(column.ty)))
    }

    /// Returns true if the expression may contain values of an extension-defined type, and so must be compared by sort
    /// key. For a row constructor, the actual fields are examined.
    fn needs_key(&self, expr: &Expr) -> bool {
        match &expr.kind {
            ExprKind::Row(fields, _) => fields.iter().any(|field| self.needs_key(field)),
            _ => self.has_extension_type(expr.ty),
        }
    }

    fn replace_with_keys(&self, args: &mut [Expr]) {
        args.iter_mut()
            .filter(|argument| self.has_extension_type(argument.ty))
            .for_each(|argument| replace(argument, sort_key_expr));
    }

    fn lower_comparison(&self, expr: &mut Expr) -> Result<()> {
        if !expr.children().into_iter().any(|child| self.needs_key(child)) {
            return Ok(());
        }
        let (function, args) = match &mut expr.kind {
            ExprKind::NullIf { args, .. } => (HelperFunction::NullIf, args),
            ExprKind::MinMax { greatest: true, args, .. } => (HelperFunction::Greatest, args),
            ExprKind::MinMax { args, .. } => (HelperFunction::Least, args),
            ExprKind::Func(call) if matches!(builtin_name(call.oid), "array_remove" | "array_replace") => {
                (HelperFunction::Replace, &mut call.args)
            }
            ExprKind::Func(call) => {
                // Turn a regex operator into a plain function call before replacing its function. Otherwise the rupg
                // library could simplify `NOT (a ~ b)` to `a !~ b`, which would call the built-in function again.
                if MATCHES.contains(&operator_name(call.oid)) {
                    call.form = FuncForm::Call;
                }
                return self.lower_call(&mut call.oid, &mut call.args);
            }
            ExprKind::Distinct { equal: func, args, .. } | ExprKind::ScalarArrayOp { func, args, .. } => {
                return self.lower_call(func, args);
            }
            ExprKind::Window(call) => return self.lower_call(&mut call.oid, &mut call.args),
            ExprKind::Agg(call) => return self.lower_aggregate(call),
            _ => return Ok(()),
        };
        expr.kind = function.make_call(std::mem::take(args), expr.ty).kind;
        Ok(())
    }

    fn lower_call(&self, function: &mut u32, args: &mut [Expr]) -> Result<()> {
        let (name, operator) = (builtin_name(*function), operator_name(*function));
        let Some(first) = args.first().map(|first| first.ty) else { return Ok(()) };
        if COMPARISONS.contains(&operator) || SEARCHES.contains(&name) {
            self.replace_with_keys(args);
        } else if let (Some((citext, _)), true) = (find_through_domains(first), LIKES.contains(&operator)) {
            args.iter_mut().for_each(|argument| retype::convert_to_citext(argument, citext));
            self.replace_with_keys(args);
        } else if let (Some((citext, _)), true) = (find_through_domains(first), MATCHES.contains(&operator)) {
            *function = if operator.starts_with('!') { DIFFERS_FOLDED } else { MATCHES_FOLDED };
            for argument in args {
                retype::convert_to_citext(argument, citext);
                let result_type = runtime::key_type(argument.ty);
                replace(argument, |argument| HelperFunction::FoldWide.make_call(vec![argument], result_type));
            }
        } else if makes_json(name) {
            for argument in args.iter_mut().filter(|argument| self.needs_key(argument)) {
                let result_type = runtime::json_type(argument.ty);
                replace(argument, |argument| HelperFunction::Json.make_call(vec![argument], result_type));
            }
        } else if (matches!(name, "min" | "max") || name.starts_with("enum_")) && self.has_extension_type(first) {
            let description = format!("function {name}({})", types::name(first));
            let missing = || Error::new(SqlState::UNDEFINED_FUNCTION, format!("{description} does not exist"));
            return Err(if find_through_domains(first).is_some() { missing() } else { not_yet(&description) });
        }
        Ok(())
    }

    fn lower_aggregate(&self, call: &mut Aggref) -> Result<()> {
        let name = builtin_name(call.oid);
        if call.kind != b'n' {
            return Err(not_yet(&format!("{name} WITHIN GROUP over a type of an extension")));
        }
        if name == "count" && !call.distinct.is_empty() {
            self.replace_with_keys(&mut call.args);
            return Ok(());
        }
        for at in 0..call.args.len() {
            let mut items = call.order.iter_mut().chain(&mut call.distinct).filter(|item| item.target == at).peekable();
            if items.peek().is_some() && self.needs_key(&call.args[at]) {
                items.for_each(|item| item.target = call.args.len());
                call.args.push(extra_sort_key_expr(&call.args[at])?);
            }
        }
        self.lower_call(&mut call.oid, &mut call.args[..call.nargs])
    }

    /// For each GROUP BY, ORDER BY, DISTINCT or window key of an extension-defined type, adds a target that computes
    /// its sort key, and sorts or groups by that target instead.
    fn lower_sort_keys(&self, query: &mut Query) -> Result<()> {
        for at in 0..query.targets.len() {
            if !sort_group_items(query).any(|item| item.target == at) {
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
            let (expr, place) = (extra_sort_key_expr(sorted)?, query.targets.len());
            query.targets.push(Target { name: String::new(), expr, origin: None, junk: true });
            sort_group_items(query).filter(|item| item.target == at).for_each(|item| item.target = place);
        }
        Ok(())
    }

    /// Makes a UNION, INTERSECT or EXCEPT compare the columns of extension-defined types by their sort keys. Each
    /// branch gets one extra output column per such column, which computes the key.
    fn lower_set_operation(&self, query: &mut Query) -> Result<()> {
        let Some(op) = &mut query.set_op else { return Ok(()) };
        for (at, (column_type, _)) in op.columns.clone().into_iter().enumerate() {
            let mut is_compared = false;
            each_set_operation(op, &mut |op| {
                is_compared |= !op.groups.is_empty() && self.has_extension_type(op.columns[at].0)
            });
            if !is_compared {
                continue;
            }
            let (place, mut result_type) = (op.columns.len(), column_type);
            for relation in &mut query.relations {
                let Some(member) = &mut relation.subquery else { continue };
                if !self.has_extension_type(column_type) || !member.grouping_sets.is_empty() {
                    return Err(not_yet(
                        "a set operation that mixes citext and text, or has grouping sets with a type of an extension",
                    ));
                }
                let expr = extra_sort_key_expr(&member.targets[at].expr)?;
                result_type = expr.ty;
                member.targets.insert(place, Target { name: String::new(), expr, origin: None, junk: false });
                sort_group_items(member).filter(|item| item.target >= place).for_each(|item| item.target += 1);
                relation.columns.push(Column { name: String::new(), ty: result_type, typmod: -1, not_null: false });
            }
            each_set_operation(op, &mut |op| {
                op.columns.push((result_type, -1));
                op.groups.iter_mut().filter(|item| item.target == at).for_each(|item| item.target = place);
            });
        }
        Ok(())
    }
}

/// Returns the name of a built-in function, or an empty string for a user-defined one.
fn builtin_name(function: u32) -> &'static str {
    builtin::proc_by_oid(function).filter(|_| function < FIRST_NORMAL_OID).map_or("", |row| row.name)
}

fn makes_json(name: &str) -> bool {
    name.contains("to_json") || (name.starts_with("json") && (name.contains("_build_") || name.contains("_agg")))
}
