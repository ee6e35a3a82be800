//! Restores the type `citext` where the rupg library's analyser has chosen `text` and PostgreSQL would not.
//!
//! ```text
//!   c IN ('a', 'b')      coalesce(c, '') = 'a'      SELECT c UNION SELECT 'a'      replace(c, 'a', 'b')
//! ```
//!
//! FlareDB emulates `citext` as a domain, and the analyser resolves a mix of a domain and a literal to the base type
//! `text`. This pass corrects that bottom-up. An expression that becomes `citext` again is wrapped in a temporary cast
//! to `text`, which its parent removes if it can accept `citext`.

use rupg_analyze::{Case, CastForm, Expr, ExprKind, Query, Relation, SetOp, SubLinkKind, types};
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_sql::nodes::{Node, TypeCast, TypeName};
use rupg_types::oid::{ANY, TEXT, TEXT_ARRAY, UNKNOWN, VARCHAR};

use super::{
    COMPARISONS, LIKES, MATCHES, each_child, each_set_operation, element_type, find_by_oid, find_through_arrays,
    operator_name, replace,
};
use crate::parse::{
    in_lists::push_children,
    walk::{clauses_mut, visit_mut},
};

/// A special `typmod` that marks a cast from `citext` to `text` as provisional. The parent expression removes such a
/// cast if it can accept `citext` directly.
const MARKED: i32 = -2;

/// Rewrites each `x::text` to `x::text::varchar::text`. The analyser drops a plain cast from `text` to `text`, but such
/// a cast decides whether a `citext` comparison ignores case.
pub(crate) fn mark_casts(node: &mut Node) {
    let mut inner = Vec::new();
    push_children(node, &mut inner);
    inner.into_iter().for_each(mark_casts);
    let Node::TypeCast(cast) = node else { return };
    let Some(text) = cast.typeName.as_deref().filter(|name| name.arrayBounds.is_empty()).cloned() else { return };
    if matches!(text.names.as_slice(), [Some(Node::String(name))] if &**name == "text") {
        for name in [text.clone(), TypeName { typeOid: VARCHAR, ..text }] {
            let inner = TypeCast { arg: cast.arg.take(), typeName: Some(Box::new(name)), location: cast.location };
            cast.arg = Some(Node::TypeCast(Box::new(inner)));
        }
    }
}

/// Corrects the expressions of a query that the analyser typed as `text` but PostgreSQL would type as `citext`.
///
/// `declared` holds the parameter types given by the client. If it is `None`, all parameters count as explicitly typed.
pub(super) fn retype_query(query: &mut Query, declared: Option<&[u32]>) {
    RetypePass { parameter_types: declared, ..RetypePass::default() }.visit_query(query);
    visit_mut(query, &mut |query| query.exprs_mut().into_iter().for_each(remove_marks));
}

/// Corrects the parts of a standalone expression that the analyser typed as `text` but PostgreSQL would type as
/// `citext`.
pub(crate) fn retype_expr(expr: &mut Expr) {
    RetypePass::default().visit_expr(expr);
    remove_marks(expr);
}

fn remove_marks(expr: &mut Expr) {
    expr.each_mut(0, &mut |expr, depth| {
        while let ExprKind::Relabel(middle, CastForm::Explicit) = &expr.kind
            && let ExprKind::Relabel(inner, CastForm::Explicit) = &middle.kind
            && (expr.ty, middle.ty, inner.ty) == (TEXT, VARCHAR, TEXT)
        {
            *expr = Expr::clone(inner);
        }
        expr.typmod = expr.typmod.max(-1);
        depth > 0
    });
}

/// Returns the oid of `citext` if `type_oid` is that type, an array of it, or a domain over either.
fn citext_oid(type_oid: u32) -> Option<u32> {
    find_through_arrays(type_oid).filter(|(_, base)| base.is_text).map(|(oid, _)| oid)
}

fn is_text_or_text_array(type_oid: u32) -> bool {
    matches!(type_oid, TEXT | TEXT_ARRAY)
}

/// Returns `citext[]` if `like` is an array type, and otherwise `citext`.
fn citext_or_array_type(like: u32, citext: u32) -> u32 {
    if element_type(like).is_some() { types::array_of(citext) } else { citext }
}

/// If `expr` is an implicit cast from `citext` to `text`, returns its operand.
fn implicit_cast_operand(expr: &Expr) -> Option<&Expr> {
    match &expr.kind {
        ExprKind::Relabel(inner, CastForm::Implicit) if is_text_or_text_array(expr.ty) => {
            citext_oid(inner.ty).map(|_| &**inner)
        }
        _ => None,
    }
}

/// Converts a `text` or `text[]` expression to `citext` or `citext[]`.
pub(super) fn convert_to_citext(expr: &mut Expr, citext: u32) {
    let to = citext_or_array_type(expr.ty, citext);
    if let Some(inner) = implicit_cast_operand(expr) {
        *expr = inner.clone();
    }
    match expr.kind {
        _ if expr.ty == to => {}
        ExprKind::Const(_) => expr.ty = to,
        _ => replace(expr, |inner| Expr::new(ExprKind::Relabel(Box::new(inner), CastForm::Implicit), to)),
    }
}

/// Changes the type of a `text` expression to `citext`. The parent expression still expects `text`, so a provisional
/// cast to `text` is added. The parent removes that cast later if it can accept `citext`.
fn mark_as_citext(expr: &mut Expr, citext: u32) {
    let (ty, location) = (expr.ty, expr.location);
    if is_text_or_text_array(ty) {
        replace(expr, |inner| {
            let inner = Box::new(Expr { ty: citext_or_array_type(ty, citext), ..inner });
            Expr { kind: ExprKind::Relabel(inner, CastForm::Implicit), ty, typmod: MARKED, location }
        });
    }
}

/// If `expr` is a provisional cast from `citext` to `text` that `mark_as_citext` has added, removes the cast and
/// returns the oid of `citext`.
fn remove_provisional_cast(expr: &mut Expr) -> Option<u32> {
    *expr = implicit_cast_operand(expr).filter(|_| expr.typmod == MARKED)?.clone();
    citext_oid(expr.ty)
}

fn remove_provisional_casts(exprs: &mut [Expr]) {
    for expr in exprs {
        remove_provisional_cast(expr);
    }
}

#[derive(Default)]
struct RetypePass<'a> {
    parameter_types: Option<&'a [u32]>,
    /// The column types in scope, indexed by query level (innermost last), relation and column.
    levels: Vec<Vec<Vec<u32>>>,
    /// The column types of the subquery in `x IN (SELECT …)`, ANY or ALL. Set while the comparison with `x` is being
    /// visited.
    sublink_types: Vec<u32>,
    /// The oid of `citext` while visiting a `CASE x WHEN …` whose `x` has been changed from `text` to `citext`.
    case_operand_type: Option<u32>,
}

impl RetypePass<'_> {
    fn visit_query(&mut self, query: &mut Query) {
        self.levels.push(Vec::new());
        for relation in &mut query.relations {
            let mut member_targets = Vec::new();
            if let Some(inner) = &mut relation.subquery {
                self.visit_query(inner);
                member_targets = inner.targets.iter().map(|target| citext_oid(target.expr.ty)).collect();
            } else if let Some(rows) = &mut relation.values {
                rows.iter_mut().flatten().for_each(|value| self.visit_expr(value));
                let column = |at| self.unify(rows.iter_mut().filter_map(|row| row.get_mut(at)).collect());
                member_targets = (0..relation.columns.len()).map(column).collect();
            } else if let Some(function) = &mut relation.function {
                for (call, width) in &mut function.calls {
                    self.visit_expr(call);
                    member_targets.extend(std::iter::repeat_n(remove_provisional_cast(call), *width));
                }
            }
            for (column, citext) in
                relation.columns.iter_mut().zip(member_targets).filter(|(column, _)| is_text_or_text_array(column.ty))
            {
                column.ty = citext.map_or(column.ty, |citext| citext_or_array_type(column.ty, citext));
            }
            if let Some(level) = self.levels.last_mut() {
                level.push(relation.columns.iter().map(|column| column.ty).collect());
            }
        }
        self.retype_set_operation(query);
        let relations = std::mem::take(&mut query.relations);
        query.exprs_mut().into_iter().for_each(|expr| self.visit_expr(expr));
        query.relations = relations;
        query.ctes.iter_mut().for_each(|cte| self.visit_query(&mut cte.query));
        self.levels.pop();
        if query.write.is_none() {
            for target in &mut query.targets {
                remove_provisional_cast(&mut target.expr);
            }
        }
        query.write.iter_mut().flat_map(clauses_mut).for_each(|part| self.visit_query(part));
    }

    /// Changes the output columns of a UNION, INTERSECT or EXCEPT from `text` to `citext` where PostgreSQL would. That
    /// is where some branch yields `citext`, and no branch yields an explicitly typed `text`.
    fn retype_set_operation(&mut self, query: &mut Query) {
        let Some(op) = &mut query.set_op else { return };
        for (at, (plain, _)) in op
            .columns
            .clone()
            .into_iter()
            .enumerate()
            .filter(|(_, (column_type, _))| is_text_or_text_array(*column_type))
        {
            let members = query.relations.iter_mut().filter_map(|relation| relation.subquery.as_mut());
            let targets = members.filter_map(|member| member.targets.get_mut(at));
            let mut exprs: Vec<&mut Expr> = targets.map(|target| &mut target.expr).collect();
            for expr in exprs.iter_mut().filter(|expr| expr.ty != plain) {
                replace(expr, |inner| Expr::new(ExprKind::Relabel(Box::new(inner), CastForm::Implicit), plain));
            }
            let to = self.unify(exprs).map_or(plain, |citext| citext_or_array_type(plain, citext));
            if to != plain {
                each_set_operation(op, &mut |op| op.columns[at].0 = to);
            }
            query.relations.iter_mut().filter_map(|member| member.columns.get_mut(at)).for_each(|one| one.ty = to);
            let level = self.levels.last_mut().into_iter().flatten();
            level.filter_map(|columns| columns.get_mut(at)).for_each(|one| *one = to);
        }
        each_set_operation(op, &mut |op| self.retype_nested_set_op(op, &query.relations));
    }

    /// Changes a column of a nested UNION, INTERSECT or EXCEPT to `citext` if all its branches yield `citext` or
    /// untyped literals.
    ///
    /// FlareDB does not support a `citext` set operation inside a `text` one. Recording the inner type lets the module
    /// `lower` detect and reject that case.
    fn retype_nested_set_op(&self, op: &mut SetOp, relations: &[Relation]) {
        let mut members = Vec::new();
        for part in [&op.left, &op.right] {
            part.each_leaf(&mut |at| members.extend(&relations[at].subquery));
        }
        for (at, (column_type, _)) in
            op.columns.iter_mut().enumerate().filter(|(_, (column_type, _))| is_text_or_text_array(*column_type))
        {
            let member_targets = members.iter().filter_map(|member| member.targets.get(at));
            let typed = member_targets.map(|target| target.expr.strip_implicit()).filter(|expr| !self.is_untyped(expr));
            if let Some([citext, ..]) = typed.map(|expr| citext_oid(expr.ty)).collect::<Option<Vec<_>>>().as_deref() {
                *column_type = citext_or_array_type(*column_type, *citext);
            }
        }
    }

    /// Returns true for a literal or parameter without an explicit type, to which the analyser gave `text` by default.
    fn is_untyped(&self, expr: &Expr) -> bool {
        let is_open = |number: usize, types: &[u32]| {
            types.get(number - 1).is_none_or(|type_oid| matches!(*type_oid, 0 | UNKNOWN))
        };
        match expr.kind {
            ExprKind::Const(_) => is_text_or_text_array(expr.ty),
            ExprKind::Param(number) => {
                is_text_or_text_array(expr.ty)
                    && self.parameter_types.is_some_and(|declared_types| is_open(number, declared_types))
            }
            _ => false,
        }
    }

    /// Converts `exprs` to `citext` if at least one is `citext` and the others are `citext` or untyped literals or
    /// parameters. Returns the oid of `citext` in that case.
    fn unify(&self, exprs: Vec<&mut Expr>) -> Option<u32> {
        let citext = citext_oid(exprs.iter().find_map(|expr| implicit_cast_operand(expr))?.ty)?;
        exprs.iter().all(|expr| implicit_cast_operand(expr).is_some() || self.is_untyped(expr)).then_some(())?;
        exprs.into_iter().for_each(|expr| convert_to_citext(expr, citext));
        Some(citext)
    }

    /// Converts an operator's operands from `text` to `citext`, if the analyser may have chosen the `text` operator by
    /// mistake. That happens only if an operand is a domain over `citext`, or has itself just been corrected to
    /// `citext`.
    fn unify_operands(&self, exprs: Vec<&mut Expr>) -> Option<u32> {
        let is_domain = |inner: &Expr| find_by_oid(element_type(inner.ty).unwrap_or(inner.ty)).is_none();
        exprs
            .iter()
            .any(|expr| expr.typmod == MARKED || implicit_cast_operand(expr).is_some_and(is_domain))
            .then_some(())?;
        self.unify(exprs)
    }

    fn visit_expr(&mut self, expr: &mut Expr) {
        let citext = match &mut expr.kind {
            ExprKind::SubLink(link) => {
                self.visit_query(&mut link.query);
                let columns: Vec<u32> = link.query.targets.iter().map(|target| target.expr.ty).collect();
                let outer = std::mem::replace(&mut self.sublink_types, columns);
                link.test.iter_mut().for_each(|test| self.visit_expr(test));
                let first = std::mem::replace(&mut self.sublink_types, outer).first().copied();
                first.filter(|_| matches!(link.kind, SubLinkKind::Expr | SubLinkKind::Array)).and_then(citext_oid)
            }
            ExprKind::Case(case) => self.retype_case(case),
            _ => {
                each_child(expr, &mut |child| self.visit_expr(child));
                self.retype_node(expr)
            }
        };
        citext.into_iter().for_each(|citext| mark_as_citext(expr, citext));
    }

    fn retype_case(&mut self, case: &mut Case) -> Option<u32> {
        let outer = self.case_operand_type;
        if let Some(operand) = &mut case.arg {
            self.visit_expr(operand);
            self.case_operand_type = remove_provisional_cast(operand);
        }
        case.whens.iter_mut().for_each(|(when, _)| self.visit_expr(when));
        self.case_operand_type = outer;
        let mut results: Vec<&mut Expr> = case.whens.iter_mut().map(|(_, then)| then).collect();
        results.push(&mut case.default);
        results.iter_mut().for_each(|result| self.visit_expr(result));
        self.unify(results)
    }

    /// Changes the type of one expression node from `text` to `citext` if PostgreSQL would choose `citext`. The node's
    /// children must already be corrected. Returns the oid of `citext` if the node's result has that type.
    fn retype_node(&self, expr: &mut Expr) -> Option<u32> {
        match &mut expr.kind {
            ExprKind::Var(var) => {
                let columns = self.levels.iter().rev().nth(var.levels_up)?.get(var.relation)?;
                citext_oid(*columns.get(usize::try_from(var.attnum - 1).ok()?)?)
            }
            ExprKind::SubColumn(at) => citext_oid(*self.sublink_types.get(*at)?),
            ExprKind::CaseTest => self.case_operand_type,
            ExprKind::CoerceToDomain(inner, form) if find_by_oid(expr.ty).is_some() => {
                expr.location = expr.location.or(inner.location);
                expr.kind = match &inner.kind {
                    ExprKind::Const(_) => inner.kind.clone(),
                    _ => ExprKind::Relabel(inner.clone(), *form),
                };
                None
            }
            ExprKind::Coalesce(args) | ExprKind::MinMax { args, .. } => self.unify(args.iter_mut().collect()),
            // Handle only an `ARRAY[…]` that the user wrote. The array that the analyser builds for an IN list has no
            // source location; `retype_in_list` handles it, because its type also depends on the left operand of IN.
            ExprKind::Array { element, elements, .. } if expr.location.is_some() => {
                self.unify(elements.iter_mut().collect()).inspect(|citext| *element = *citext)
            }
            ExprKind::Row(fields, _) if expr.ty == rupg_types::oid::RECORD => {
                remove_provisional_casts(fields);
                None
            }
            ExprKind::Subscript(subscript) if subscript.assign.is_none() => {
                remove_provisional_cast(&mut subscript.container)
            }
            ExprKind::PlaceHolder(holder) => remove_provisional_cast(&mut holder.expr),
            ExprKind::NullIf { args, .. } | ExprKind::Distinct { args, .. } => {
                self.unify_operands(args.iter_mut().collect())
            }
            ExprKind::ScalarArrayOp { func, args, .. } => {
                self.retype_in_list(args).or_else(|| self.retype_call(func, args))
            }
            ExprKind::Func(call) => self.retype_call(&mut call.oid, &mut call.args),
            ExprKind::Window(call) => self.retype_call(&mut call.oid, &mut call.args),
            ExprKind::Agg(call) => {
                let (arguments, sorted) = call.args.split_at_mut_checked(call.nargs)?;
                remove_provisional_casts(sorted);
                self.retype_call(&mut call.oid, arguments)
            }
            _ => None,
        }
    }

    /// Converts the operands of `x IN (…)` from `text` to `citext` if PostgreSQL would compare them as `citext`.
    /// Returns the oid of `citext` in that case.
    fn retype_in_list(&self, args: &mut [Expr]) -> Option<u32> {
        let [left, list @ Expr { location: None, .. }] = args else { return None };
        match &mut list.kind {
            ExprKind::Array { element, elements, .. } => {
                let citext = self.unify(elements.iter_mut().chain([left]).collect())?;
                (*element, list.ty) = (citext, types::array_of(citext));
                Some(citext)
            }
            ExprKind::Const(_) => self.unify(vec![left, list]),
            _ => None,
        }
    }

    fn retype_call(&self, function: &mut u32, args: &mut [Expr]) -> Option<u32> {
        let citext = citext_oid(args.iter().find_map(implicit_cast_operand)?.ty)?;
        let (row, operator) = (builtin::proc_by_oid(*function)?, operator_name(*function));
        if COMPARISONS.contains(&operator) {
            return self.unify_operands(args.iter_mut().collect());
        }
        if LIKES.contains(&operator) || MATCHES.contains(&operator) {
            self.unify(args.iter_mut().collect());
            return self.unify(args.iter_mut().take(1).collect());
        }
        if let Some(overload) = self.citext_overload(row, args, citext) {
            *function = overload.oid;
            let citext_arguments =
                args.iter_mut().zip(overload.argtypes).filter(|(_, declared_type)| **declared_type == citext);
            citext_arguments.for_each(|(argument, _)| convert_to_citext(argument, citext));
            return citext_oid(overload.rettype);
        }
        if row.argtypes.iter().all(|type_oid| *type_oid == ANY) {
            remove_provisional_casts(args);
        }
        // Skip the direct arguments of an ordered-set aggregate, which are declared first and are not in `args`.
        let declared =
            &row.argtypes[if row.kind == b'a' { row.argtypes.len().saturating_sub(args.len()) } else { 0 }..];
        let open = args.iter_mut().zip(declared).filter(|(_, declared_type)| types::is_polymorphic(**declared_type));
        self.unify_operands(open.map(|(argument, _)| argument).collect()).filter(|_| types::is_polymorphic(row.rettype))
    }

    /// Returns the overload of the function `chosen` that takes `citext` instead of `text`, if there is one.
    fn citext_overload(&self, chosen: &ProcRow, args: &[Expr], citext: u32) -> Option<&'static ProcRow> {
        builtin::procs_named(chosen.name).find(|other| {
            let mut pairs = args.iter().zip(other.argtypes);
            (other.kind, other.retset, other.argtypes.len()) == (chosen.kind, chosen.retset, args.len())
                && types::base(other.rettype) == chosen.rettype
                && pairs.clone().any(|(argument, declared_type)| {
                    *declared_type == citext && implicit_cast_operand(argument).is_some()
                })
                && pairs.all(|(argument, declared_type)| {
                    let is_open = implicit_cast_operand(argument).is_some() || self.is_untyped(argument);
                    argument.ty == *declared_type || (*declared_type == citext && argument.ty == TEXT && is_open)
                })
        })
    }
}
