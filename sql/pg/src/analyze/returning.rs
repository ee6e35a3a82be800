//! The rows OLD and NEW of RETURNING, and `merge_action()`.
//!
//! The rupg library expresses them by the layout of its own executor's rows, which loses system columns and cannot tell
//! a missing row from a row of NULLs. [`separate_rows`] gives each row a relation of the clause instead:
//!
//! ```text
//!   relation 0   the new row, or else the old one; then [tableoid] and the values of other tables
//!   relation 1   OLD
//!   relation 2   NEW
//! ```

use rupg_analyze::{
    Case, CastForm, Env, Expr, ExprKind, FuncForm, MERGE_ACTION, Query, RETURNING_NEW, RETURNING_OLD, Relation,
    TABLE_OID_ATTNUM, Var, WriteKind,
};
use rupg_common::Result;
use rupg_sql::nodes::{Node, ReturningClause, ReturningOptionKind};
use rupg_types::{Value, oid};

use crate::{
    compat::source::scope::{find_from_item, strings},
    parse::{
        parsed::not_yet,
        walk::{each_node, each_query, returning_clause},
    },
    tree::MERGE_ACTION_ATTNUM,
};

/// Returns the names that the options of a clause give to the old and the new row.
pub(crate) fn row_aliases(clause: &ReturningClause) -> [Option<String>; 2] {
    [ReturningOptionKind::RETURNING_OPTION_OLD, ReturningOptionKind::RETURNING_OPTION_NEW].map(|row| {
        clause.options.iter().find_map(|option| match option {
            Some(Node::ReturningOption(option)) if option.option == row => option.value.as_deref().map(str::to_owned),
            _ => None,
        })
    })
}

/// A column reference in RETURNING that begins with the name of the old or the new row.
pub(crate) struct RowReference {
    /// The reference's source location.
    pub location: i32,
    /// The name of the row.
    pub name: String,
    /// True for the old row.
    pub is_old: bool,
}

/// Returns the references to OLD and NEW in the RETURNING clause of a parsed write. The FROM items of subqueries are
/// not considered, although they can hide these rows.
pub(crate) fn row_references(statement: &Node) -> Vec<RowReference> {
    let mut found = Vec::new();
    let Some((clause, items)) = returning_clause(statement) else { return found };
    let unless_taken =
        |name: &str| items.iter().flatten().all(|item| find_from_item(item, name).is_none()).then(|| name.to_owned());
    let [old, new] = row_aliases(clause);
    let names = [old.or_else(|| unless_taken("old")), new.or_else(|| unless_taken("new"))];
    for mut item in clause.exprs.iter().flatten().cloned() {
        each_node(&mut item, &mut |node| {
            if let Node::ColumnRef(column) = node
                && let Some(name) = strings(&column.fields).next()
                && let Some(at) = names.iter().position(|row| row.as_deref() == Some(name))
            {
                found.push(RowReference { location: column.location, name: name.to_owned(), is_old: at == 0 });
            }
        });
    }
    found
}

/// Gives OLD and NEW their relations in each RETURNING clause of an analysed statement. Call it before any change to
/// those clauses. A second call does nothing.
pub(crate) fn separate_rows(query: &mut Query) {
    each_query(query, &mut |query| {
        if let Some(write) = &mut query.write
            && let Some(clause) = &mut write.returning
        {
            if write.views > 0 && write.on_conflict.is_some() {
                clause.shown.iter_mut().flat_map(|list| &mut list.targets).for_each(guard_old_view_rows);
            }
            separate_rows_of_clause(clause, write.kind);
        }
    });
}

/// Makes the whole row OLD of a view NULL if ON CONFLICT has inserted the row. The library builds it of NULL columns.
fn guard_old_view_rows(target: &mut Expr) {
    let is_old = |field: &Expr| matches!(field.kind, ExprKind::Var(var) if var.relation == RETURNING_OLD);
    target.each_mut(0, &mut |part, depth| {
        let is_old_row = part.ty != oid::RECORD
            && matches!(&part.kind, ExprKind::Row(fields, CastForm::Implicit) if fields.iter().all(is_old));
        if is_old_row {
            let table = ExprKind::Var(Var { relation: RETURNING_OLD, attnum: TABLE_OID_ATTNUM, levels_up: depth });
            let is_missing = Expr::new(ExprKind::NullTest(Box::new(Expr::new(table, oid::OID)), true), oid::BOOL);
            let whens = vec![(is_missing, Expr::new(ExprKind::Const(Value::Null), part.ty))];
            part.kind = ExprKind::Case(Case { arg: None, whens, default: Box::new(part.clone()) });
        }
        is_old_row
    });
}

/// Like [`separate_rows`], for one clause of a write of this `kind`. Does nothing to a clause other than RETURNING.
pub(crate) fn separate_rows_of_clause(clause: &mut Query, kind: WriteKind) {
    let (Some(list), Some(table)) = (clause.shown.take(), clause.relations.first()) else { return };
    let list = *list;
    let mut is_row = |expr: &Expr, _: usize| {
        matches!(expr.kind, ExprKind::Var(var) if [RETURNING_OLD, RETURNING_NEW].contains(&var.relation)).then_some(())
    };
    if kind != WriteKind::Merge && list.targets.iter().all(|expr| expr.find(0, &mut is_row).is_none()) {
        return;
    }
    // For MERGE, the library puts two more rows and the action between the columns and the further values.
    let width = table.columns.len() as i16;
    let action = (kind == WriteKind::Merge).then_some(3 * width + 1);
    let rows = [list.old, list.new].map(|name| Relation { name, alias: Some(Vec::new()), ..table.clone() });
    clause.relations.extend(rows);
    for (target, mut expr) in clause.targets.iter_mut().zip(list.targets) {
        expr.each_mut(0, &mut |part, depth| {
            if let ExprKind::Var(var) = &mut part.kind
                && var.levels_up == depth
            {
                let (relation, attnum) = match (var.relation, action) {
                    (RETURNING_OLD, _) => (1, var.attnum),
                    (RETURNING_NEW, _) => (2, var.attnum),
                    (MERGE_ACTION, _) => (0, MERGE_ACTION_ATTNUM),
                    (_, Some(action)) if var.attnum == action => (0, MERGE_ACTION_ATTNUM),
                    (_, Some(action)) if var.attnum > action => (0, var.attnum - action + width),
                    (relation, _) => (relation, var.attnum),
                };
                *var = Var { relation, attnum, levels_up: depth };
            }
            false
        });
        replace_below_casts(&mut target.expr, expr);
    }
}

/// Replaces `target` with `value`, but keeps the casts by which an SQL function converts it to its result type.
fn replace_below_casts(target: &mut Expr, value: Expr) {
    let is_converted = (target.ty, target.typmod) != (value.ty, value.typmod);
    let operand = match &mut target.kind {
        ExprKind::Func(call) if call.form == FuncForm::ImplicitCast => call.args.first_mut(),
        ExprKind::Relabel(arg, CastForm::Implicit)
        | ExprKind::CoerceViaIo(arg, CastForm::Implicit)
        | ExprKind::CoerceToDomain(arg, CastForm::Implicit)
        | ExprKind::ArrayCoerce { arg, form: CastForm::Implicit, .. } => Some(&mut **arg),
        _ => None,
    };
    match operand.filter(|_| is_converted) {
        Some(operand) => replace_below_casts(operand, value),
        None => *target = value,
    }
}

/// Returns whether a view, or a view below it, has a column that is not a plain column of its table.
fn has_computed_column(view: &Query) -> bool {
    view.targets.iter().any(|target| !matches!(target.expr.kind, ExprKind::Var(_)))
        || view.relations.iter().filter_map(|relation| relation.subquery.as_deref()).any(has_computed_column)
}

/// Fails with 0A000 for the uses of OLD and NEW that the rupg library analyses wrongly. `query` is the analysed form of
/// `statement`, before [`separate_rows`].
pub(crate) fn check_supported(statement: &Node, query: &Query, env: &dyn Env) -> Result<()> {
    check_implicit_rows(statement, query)?;
    check_view_upsert(statement, query, env)
}

/// Refuses a `ROW(old.a, …)` that is implicitly cast to a composite type, where OLD or NEW may be missing. The library
/// takes it for the whole row of a view, and puts a NULL without a source location in its place.
fn check_implicit_rows(statement: &Node, query: &Query) -> Result<()> {
    let mut is_null_row = |expr: &Expr, _: usize| {
        let is_composite = || rupg_pgcatalog::builtin::type_by_oid(expr.ty).is_some_and(|row| row.kind == b'c');
        (matches!(expr.kind, ExprKind::Const(Value::Null)) && expr.location.is_none() && is_composite()).then_some(())
    };
    let writes = query.ctes.iter().map(|cte| &*cte.query).chain([query]).filter_map(|part| part.write.as_ref());
    let lists = writes.filter_map(|write| write.returning.as_ref()?.shown.as_ref());
    if lists.flat_map(|list| &list.targets).all(|target| target.find(0, &mut is_null_row).is_none()) {
        return Ok(());
    }
    let (mut references, mut fields) = (Vec::new(), Vec::new());
    each_node(&mut statement.clone(), &mut |node| {
        references.extend(row_references(node));
        if matches!(node, Node::RowExpr(_)) {
            each_node(node, &mut |field| {
                if let Node::ColumnRef(column) = field {
                    fields.push(column.location);
                }
            });
        }
    });
    match references.iter().any(|reference| fields.contains(&reference.location)) {
        true => Err(not_yet("an implicit cast of ROW() with OLD or NEW to a composite type")),
        false => Ok(()),
    }
}

/// Refuses an INSERT … ON CONFLICT DO UPDATE that returns OLD of a view with computed columns. The library computes
/// those columns even if there is no old row.
fn check_view_upsert(statement: &Node, query: &Query, env: &dyn Env) -> Result<()> {
    let mut writes = query.ctes.iter().map(|cte| &*cte.query).chain([query]).filter_map(|part| part.write.as_ref());
    if !writes.any(|write| write.views > 0 && write.on_conflict.as_ref().is_some_and(|clause| clause.update.is_some()))
    {
        return Ok(());
    }
    let mut is_refused = false;
    each_node(&mut statement.clone(), &mut |node| {
        if let Node::InsertStmt(insert) = &*node
            && let (Some(name), Some(_)) = (&insert.relation, &insert.onConflictClause)
            && row_references(node).iter().any(|reference| reference.is_old)
        {
            let parts = Vec::from_iter(name.schemaname.as_deref().into_iter().chain(name.relname.as_deref()));
            let relation = rupg_analyze::relation_by_names(env, &parts).ok().flatten();
            let view = relation.and_then(|oid| rupg_analyze::view_query(env, oid).ok().flatten());
            is_refused |= view.is_some_and(|view| has_computed_column(&view));
        }
    });
    if is_refused { Err(not_yet("RETURNING OLD from ON CONFLICT of a view with computed columns")) } else { Ok(()) }
}
