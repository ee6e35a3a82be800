//! Changes the column references of a query: moves them to other relations, or replaces them with values.

use pg::{
    oid,
    tree::{Case, CastForm, Expr, ExprKind, FromItem, PRESENCE_ATTNUM, Query, Var},
};

/// Calls `change` for each reference of an expression to the query that is `outer` levels out, with the depth of the
/// reference within the expression. Replacements are not visited.
pub(super) fn each_var(expr: &mut Expr, outer: usize, change: &mut impl FnMut(&mut Expr, Var, usize)) {
    each_var_below(expr, (0, outer), change);
}

/// Like [`each_var`], for all expressions of a query.
pub(super) fn each_query_var(query: &mut Query, outer: usize, change: &mut impl FnMut(&mut Expr, Var, usize)) {
    query.each_expr_mut(0, &mut |expr, depth| each_var_below(expr, (depth, outer), change));
}

fn each_var_below(expr: &mut Expr, (depth, outer): (usize, usize), change: &mut impl FnMut(&mut Expr, Var, usize)) {
    expr.each_mut(depth, &mut |part, depth| {
        let var = part.as_var().filter(|var| var.levels_up == depth + outer);
        var.map(|var| change(part, var, depth)).is_some()
    });
}

/// Returns whether an expression reads a relation of the query that is `outer` levels out.
pub(super) fn reads(expr: &Expr, outer: usize, relation: usize) -> bool {
    let mut is_read =
        |part: &Expr, depth| part.as_var().filter(|var| (var.relation, var.levels_up) == (relation, depth));
    expr.find(outer, &mut is_read).is_some()
}

/// Like [`reads`], for all expressions of a query.
pub(super) fn query_reads(query: &Query, outer: usize, relation: usize) -> bool {
    query.all_exprs(outer).into_iter().any(|(expr, outer)| reads(expr, outer, relation))
}

/// Makes all references of an expression to its own query refer to one relation.
pub(crate) fn renumber(mut expr: Expr, relation: usize) -> Expr {
    each_var(&mut expr, 0, &mut |part, var, _| part.kind = ExprKind::Var(Var { relation, ..var }));
    expr
}

/// Adapts a query to new positions of its relations. The caller moves the relations themselves.
pub(super) fn move_references(query: &mut Query, position: &impl Fn(usize) -> usize) {
    each_query_var(query, 0, &mut |part, var, _| {
        part.kind = ExprKind::Var(Var { relation: position(var.relation), ..var });
    });

    let mut items = Vec::from_iter(&mut query.from);
    while let Some(item) = items.pop() {
        match item {
            FromItem::Relation(at) => *at = position(*at),
            FromItem::Join(join) => items.extend([&mut join.left, &mut join.right]),
        }
    }

    for mark in &mut query.row_marks {
        mark.relation = position(mark.relation);
    }
}

/// The values that take the place of a relation's columns.
pub(super) struct Row {
    /// One value for each column.
    pub values: Vec<Expr>,
    /// The relation that supplies the system columns. They are NULL without one.
    pub base: Option<usize>,
    /// True for the old or the new row of RETURNING, all of whose columns are NULL if it does not exist.
    pub is_optional: bool,
}

impl Row {
    /// Builds the row whose `values` read relation 0, as it is seen through the relation `base`.
    pub(super) fn over(values: &[Expr], base: usize, is_optional: bool) -> Row {
        let mut values = values.to_vec();
        for value in values.iter_mut().filter(|_| base != 0) {
            each_var(value, 0, &mut |part, var, _| {
                part.kind = ExprKind::Var(Var { relation: if var.relation == 0 { base } else { var.relation }, ..var });
            });
        }
        Row { values, base: Some(base), is_optional }
    }

    /// Replaces a reference to the column `attnum`, which stands `depth` levels inside the query of the values.
    pub(super) fn replace(&self, reference: &mut Expr, attnum: i16, depth: usize) {
        let base_var = |attnum| self.base.map(|relation| ExprKind::Var(Var { relation, attnum, levels_up: 0 }));
        let mut value = match usize::try_from(attnum) {
            Ok(0) => Expr::new(ExprKind::Row(self.values.clone(), CastForm::Implicit), reference.ty),
            Ok(number) => self.values.get(number - 1).cloned().unwrap_or_else(|| Expr::null(reference.ty)),
            Err(_) => base_var(attnum).map_or(Expr::null(reference.ty), |var| Expr::new(var, reference.ty)),
        };

        if self.is_optional
            && value.as_var().map(|var| var.relation) != self.base
            && let Some(presence) = base_var(PRESENCE_ATTNUM)
        {
            let exists = Expr::new(ExprKind::NullTest(Box::new(Expr::new(presence, oid::BOOL)), false), oid::BOOL);
            let ty = value.ty;
            let typmod = value.typmod;
            let case = Case { arg: None, whens: vec![(exists, value)], default: Box::new(Expr::null(ty)) };
            value = Expr::new(ExprKind::Case(case), ty).with_typmod(typmod);
        }

        value.raise(depth);
        *reference = Expr { collation: reference.collation, location: reference.location, ..value };
    }
}
