//! Lowering: replaces the casts, comparisons and sorts of extension-defined types with calls of the functions in
//! `runtime`.
//!
//! ```text
//!   a = b          sort_key(a) = sort_key(b)
//!   GROUP BY a     GROUP BY sort_key(a)          the first row of a group gives `a`
//! ```
//!
//! Both the row executor and the columnar engine run the lowered query.

use rupg_common::Result;
use rupg_pgcatalog::builtin;
use rupg_types::{Value, oid};

use super::{is_non_text_type, runtime, runtime::HelperFunction};
use crate::{
    catalog,
    kernel::{base_type::find_through_domains, below_domains, element_type, format_type, forms},
    node::{self, Aggref, CastForm, Column, Expr, ExprKind, FuncForm, Query, SetOp, SetTree, SortGroup, Target},
    oids,
    parse::parsed::not_yet,
};

/// Operators that compare by the order of a type.
const COMPARISONS: [&str; 10] = ["=", "<>", "<", "<=", ">", ">=", "~<~", "~<=~", "~>~", "~>=~"];
/// The operators that implement LIKE and ILIKE.
const LIKES: [&str; 4] = ["~~", "!~~", "~~*", "!~~*"];
/// The regular expression operators.
const MATCHES: [&str; 4] = ["~", "!~", "~*", "!~*"];

/// The functions that compare array elements without returning any of them.
const SEARCHES: [&str; 6] =
    ["arraycontains", "arraycontained", "arrayoverlap", "array_position", "array_positions", "width_bucket"];
/// `pg_proc.oid` of `texticregexeq`.
const MATCHES_FOLDED: u32 = 1238;
/// `pg_proc.oid` of `texticregexne`.
const DIFFERS_FOLDED: u32 = 1239;

/// Replaces the casts, comparisons and sorts of extension types with function calls, in a query and its subqueries.
/// Fails with 0A000 for an unsupported use.
pub(crate) fn lower(query: &mut Query) -> Result<()> {
    let mut is_needed = false;
    node::visit_exprs(query, &mut |expr| is_needed = is_needed || is_of_extension(expr));
    if !is_needed {
        return Ok(());
    }
    node::try_visit_queries_mut(query, &mut |query: &mut Query| {
        query.exprs_mut().into_iter().try_for_each(lower_nodes)?;
        lower_sort_keys(query)
    })?;
    node::try_visit_queries_mut(query, &mut lower_set_operation)
}

/// Like [`lower`], for an expression without subqueries.
pub(crate) fn lower_expression(expr: &mut Expr) -> Result<()> {
    match expr.find_local(&is_of_extension) {
        Some(_) => lower_nodes(expr),
        None => Ok(()),
    }
}

/// Returns true if the type of an expression is known to contain an extension's type. Only a statement with such an
/// expression can have one in an anonymous row.
fn is_of_extension(expr: &Expr) -> bool {
    !matches!(expr.ty, oid::RECORD | oid::RECORD_ARRAY) && has_extension_type(expr.ty)
}

fn lower_nodes(expr: &mut Expr) -> Result<()> {
    expr.children_mut().into_iter().try_for_each(lower_nodes)?;
    lower_cast(expr)?;
    lower_comparison(expr)
}

fn lower_cast(expr: &mut Expr) -> Result<()> {
    let to = expr.ty;
    let type_mod = expr.typmod;
    let is_string = |type_oid: u32| catalog::type_of(type_oid).is_some_and(|row| matches!(row.category, b'S' | b'X'));
    let is_modified = type_mod >= 0 && is_non_text_type(to);

    let inner = match &mut expr.kind {
        ExprKind::Const(value) if is_modified => {
            *value = forms::check_typmod(to, value.clone(), type_mod)?;
            return Ok(());
        }
        ExprKind::Relabel(inner, _) if is_modified => inner.take(),
        // The casts to `citext` are those to `text`, which writes `true` for a Boolean and trims blanks.
        ExprKind::CoerceViaIo(inner, form)
            if find_through_domains(to).is_some_and(|(_, base)| base.is_text)
                && let Some(cast) = builtin::cast(below_domains(inner.ty), oid::TEXT).filter(|cast| cast.func != 0) =>
        {
            expr.kind = ExprKind::Relabel(Box::new(Expr::call(cast.func, vec![inner.take()], oid::TEXT)), *form);
            return Ok(());
        }
        ExprKind::CoerceViaIo(inner, _) if is_string(inner.ty) && has_extension_type(to) => inner.take(),
        ExprKind::CoerceViaIo(inner, _) if !is_string(to) && (is_non_text_type(to) || is_non_text_type(inner.ty)) => {
            let is_declared = runtime::declared_cast(inner.ty, to).is_some()
                || crate::extensions::vector::are_vector_types(inner.ty, to);
            if !is_declared {
                return Ok(());
            }
            inner.take()
        }
        _ => return Ok(()),
    };

    let arguments = vec![inner, Expr::constant(Value::Int4(type_mod), oid::INT4, -1, None)];
    expr.kind = HelperFunction::Cast.make_call(arguments, to).kind;
    Ok(())
}

fn type_name(type_oid: u32) -> String {
    format_type(&*catalog::current(), &["public".to_owned()], type_oid, None)
}

/// Replaces `expr` with `make(expr)`, which keeps its collation.
fn replace(expr: &mut Expr, make: impl FnOnce(Expr) -> Expr) {
    let collation = expr.collation;
    *expr = make(expr.take()).with_collation(collation);
}

/// Gives a `text` or `text[]` operand of a pattern match the type `citext` or `citext[]`.
fn convert_to_citext(expr: &mut Expr, citext: u32) {
    let to = if element_type(expr.ty).is_some() { catalog::type_of(citext).map_or(0, |row| row.array) } else { citext };
    if expr.ty != to {
        replace(expr, |inner| Expr::new(ExprKind::Relabel(Box::new(inner), CastForm::Implicit), to));
    }
}

/// Calls `change` for each operation of a tree of set operations.
fn each_set_operation(op: &mut SetOp, change: &mut impl FnMut(&mut SetOp)) {
    change(op);
    for part in [&mut op.left, &mut op.right] {
        if let SetTree::Op(op) = part {
            each_set_operation(op, change);
        }
    }
}

/// Returns the name of the built-in operator that a function implements, or an empty string.
fn operator_name(function: u32) -> &'static str {
    catalog::builtin::operator_of_function(function).map_or("", |row| row.name)
}

fn sort_key_expr(expr: Expr) -> Expr {
    let result_type = match runtime::key_type(expr.ty) {
        result_type if result_type != expr.ty => result_type,
        _ if element_type(expr.ty).is_some() => oid::RECORD_ARRAY,
        _ => oid::RECORD,
    };
    let collation = expr.collation;
    HelperFunction::Key.make_call(vec![expr], result_type).with_collation(collation)
}

/// Builds an expression that computes the sort key of `expr`, for a query that also computes `expr` itself. `expr` is
/// thus evaluated twice, so this fails with 0A000 if it is volatile.
fn extra_sort_key_expr(expr: &Expr) -> Result<Expr> {
    let mut volatile_call = |part: &Expr, _| {
        let ExprKind::Func(call) = &part.kind else { return None };
        catalog::function(call.oid).filter(|function| function.volatility == catalog::Volatility::Volatile)
    };
    if expr.find(0, &mut volatile_call).is_some() {
        return Err(not_yet(&format!("sorting or grouping a volatile expression of type {}", type_name(expr.ty))));
    }
    Ok(sort_key_expr(expr.clone()))
}

/// Returns a query's GROUP BY, ORDER BY, DISTINCT and window items, which refer to targets by position.
fn sort_group_items(query: &mut Query) -> impl Iterator<Item = &mut SortGroup> {
    let windows = query.windows.iter_mut().flat_map(|window| window.partition.iter_mut().chain(&mut window.order));
    query.grouping.keys.iter_mut().chain(&mut query.sort).chain(&mut query.distinct_clause.keys).chain(windows)
}

/// Returns true if values of the type may contain values of an extension-defined type.
fn has_extension_type(type_oid: u32) -> bool {
    if !oids::is_user_defined(type_oid) {
        return matches!(type_oid, oid::RECORD | oid::RECORD_ARRAY);
    }
    find_through_domains(type_oid).is_some()
        || element_type(type_oid).is_some_and(has_extension_type)
        || catalog::fields(type_oid).is_some_and(|row| row.columns.iter().any(|field| has_extension_type(field.ty)))
}

/// Returns true if the expression may contain values of an extension-defined type, and so must be compared by sort
/// key. For a row constructor, the actual fields are examined.
fn needs_key(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Row(fields, _) => fields.iter().any(needs_key),
        _ => has_extension_type(expr.ty),
    }
}

fn replace_with_keys(args: &mut [Expr]) {
    args.iter_mut()
        .filter(|argument| has_extension_type(argument.ty))
        .for_each(|argument| replace(argument, sort_key_expr));
}

fn lower_comparison(expr: &mut Expr) -> Result<()> {
    if !expr.children().into_iter().any(needs_key) {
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
            return lower_call(&mut call.oid, &mut call.args);
        }
        ExprKind::Distinct { equal: func, args, .. } | ExprKind::ScalarArrayOp { func, args, .. } => {
            return lower_call(func, args);
        }
        ExprKind::Window(call) => return lower_call(&mut call.oid, &mut call.args),
        ExprKind::Agg(call) => return lower_aggregate(call),
        _ => return Ok(()),
    };

    expr.kind = function.make_call(std::mem::take(args), expr.ty).kind;
    Ok(())
}

fn lower_call(function: &mut u32, args: &mut [Expr]) -> Result<()> {
    let name = builtin_name(*function);
    let operator = operator_name(*function);
    let Some(first) = args.first().map(|first| first.ty) else { return Ok(()) };

    if COMPARISONS.contains(&operator) || SEARCHES.contains(&name) {
        replace_with_keys(args);
    } else if let Some((citext, _)) = find_through_domains(first)
        && LIKES.contains(&operator)
    {
        for argument in args.iter_mut() {
            convert_to_citext(argument, citext);
        }
        replace_with_keys(args);
    } else if let Some((citext, _)) = find_through_domains(first)
        && MATCHES.contains(&operator)
    {
        *function = if operator.starts_with('!') { DIFFERS_FOLDED } else { MATCHES_FOLDED };
        for argument in args {
            convert_to_citext(argument, citext);
            let result_type = runtime::key_type(argument.ty);
            replace(argument, |argument| HelperFunction::FoldWide.make_call(vec![argument], result_type));
        }
    } else if makes_json(name) {
        for argument in args.iter_mut().filter(|argument| needs_key(argument)) {
            let result_type = runtime::json_type(argument.ty);
            replace(argument, |argument| HelperFunction::Json.make_call(vec![argument], result_type));
        }
    } else if (matches!(name, "min" | "max") || name.starts_with("enum_")) && has_extension_type(first) {
        let description = format!("function {name}({})", type_name(first));
        let missing = || pg_error!(UNDEFINED_FUNCTION, "{description} does not exist");
        return Err(if find_through_domains(first).is_some() { missing() } else { not_yet(&description) });
    }
    Ok(())
}

fn lower_aggregate(call: &mut Aggref) -> Result<()> {
    let name = builtin_name(call.oid);
    if call.kind != b'n' {
        return Err(not_yet(&format!("{name} WITHIN GROUP over a type of an extension")));
    }
    if name == "count" && !call.distinct.is_empty() {
        replace_with_keys(&mut call.args);
        return Ok(());
    }

    for at in 0..call.args.len() {
        let mut items = call.order.iter_mut().chain(&mut call.distinct).filter(|item| item.target == at).peekable();
        if items.peek().is_some() && needs_key(&call.args[at]) {
            for item in items {
                item.target = call.args.len();
            }
            call.args.push(extra_sort_key_expr(&call.args[at])?);
        }
    }

    lower_call(&mut call.oid, &mut call.args[..call.nargs])
}

/// For each GROUP BY, ORDER BY, DISTINCT or window key of an extension-defined type, adds a target that computes
/// its sort key, and sorts or groups by that target instead.
fn lower_sort_keys(query: &mut Query) -> Result<()> {
    for at in 0..query.targets.len() {
        if !sort_group_items(query).any(|item| item.target == at) {
            continue;
        }

        // Ignore implicit casts, such as those that a UNION adds to its branches' output columns. The query sorts
        // by the value before the cast.
        let sorted = query.targets[at].expr.strip_implicit();
        if !needs_key(sorted) {
            continue;
        }
        if !query.grouping.sets.is_empty() && query.grouping.keys.iter().any(|item| item.target == at) {
            return Err(not_yet(&format!("a grouping set over type {}", type_name(sorted.ty))));
        }

        let expr = extra_sort_key_expr(sorted)?;
        let key_position = query.targets.len();
        query.targets.push(Target { name: String::new(), expr, origin: None, junk: true });
        for item in sort_group_items(query).filter(|item| item.target == at) {
            item.target = key_position;
        }
    }
    Ok(())
}

/// Makes a UNION, INTERSECT or EXCEPT compare the columns of extension-defined types by their sort keys. Each
/// branch gets one extra output column per such column, which computes the key.
fn lower_set_operation(query: &mut Query) -> Result<()> {
    let Some(op) = &mut query.set_op else { return Ok(()) };
    for (at, (column_type, _)) in op.columns.clone().into_iter().enumerate() {
        let mut is_compared = false;
        each_set_operation(op, &mut |op| is_compared |= !op.groups.is_empty() && has_extension_type(op.columns[at].0));
        if !is_compared {
            continue;
        }

        let key_position = op.columns.len();
        let mut result_type = column_type;
        let collation = op.collations.get(at).copied().unwrap_or_default();
        for relation in &mut query.relations {
            let Some(member) = &mut relation.subquery else { continue };
            if !has_extension_type(column_type) || !member.grouping.sets.is_empty() {
                return Err(not_yet(
                    "a set operation that mixes citext and text, or has grouping sets with a type of an extension",
                ));
            }

            let expr = extra_sort_key_expr(&member.targets[at].expr)?;
            result_type = expr.ty;
            member.targets.insert(key_position, Target { name: String::new(), expr, origin: None, junk: false });
            for item in sort_group_items(member).filter(|item| item.target >= key_position) {
                item.target += 1;
            }
            relation.columns.push(Column {
                name: String::new(),
                ty: result_type,
                typmod: -1,
                collation,
                not_null: false,
            });
        }

        each_set_operation(op, &mut |op| {
            op.columns.push((result_type, -1));
            op.collations.push(collation);
            for item in op.groups.iter_mut().filter(|item| item.target == at) {
                item.target = key_position;
            }
        });
    }
    Ok(())
}

/// Returns the name of a built-in function, or an empty string for a user-defined one.
fn builtin_name(function: u32) -> &'static str {
    builtin::proc_by_oid(function).map_or("", |row| row.name)
}

fn makes_json(name: &str) -> bool {
    name.contains("to_json") || (name.starts_with("json") && (name.contains("_build_") || name.contains("_agg")))
}
