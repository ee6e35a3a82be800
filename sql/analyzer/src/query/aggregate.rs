//! Calls of aggregates and of GROUPING (manual, 4.2.7).
//!
//! A call belongs to the innermost query whose columns it reads, which need not be the one in which it stands.

use pg::{
    Error, Result, SqlState,
    ast::{self, List},
    oid,
    tree::{self, Aggref, Expr, ExprKind, GroupingFunc, Query, Target},
};

use super::{
    group::aggregate_level,
    sort::{Matching, sort_items},
};
use crate::{
    Analyzer, Place,
    syntax::{error_at, nodes, position},
};

/// A part of an argument, with how many queries out from the call it reaches.
type Reach<'e, T> = Option<(usize, &'e T)>;

/// The parts of a call's arguments that reach the least far out, by kind. The first of equals is kept.
#[derive(Default)]
struct Innermost<'e> {
    column: Reach<'e, Expr>,
    aggregate: Reach<'e, Expr>,
    with_query: Reach<'e, str>,
}

fn keep_innermost<'e, T: ?Sized>(kept: &mut Reach<'e, T>, levels_up: usize, depth: usize, part: &'e T) {
    if let Some(level) = levels_up.checked_sub(depth)
        && kept.is_none_or(|(least, _)| level < least)
    {
        *kept = Some((level, part));
    }
}

impl<'e> Innermost<'e> {
    /// Fails if an argument has a window call or a set-returning call.
    fn of(arguments: impl IntoIterator<Item = &'e Expr>) -> Result<Self> {
        let mut innermost = Innermost::default();
        for argument in arguments {
            let is_refused = |part: &Expr| match &part.kind {
                ExprKind::Func(call) => call.retset,
                other => matches!(other, ExprKind::Window(_)),
            };
            if let Some(call) = argument.find_local(&is_refused) {
                return Err(refused_call(call));
            }
            argument.each(0, &mut |part, depth| match (&part.kind, aggregate_level(part)) {
                (ExprKind::Var(var), _) => keep_innermost(&mut innermost.column, var.levels_up, depth, part),
                (ExprKind::SubLink(link), _) => innermost.note_with_queries(&link.query, depth + 1),
                (_, Some(levels_up)) => keep_innermost(&mut innermost.aggregate, levels_up, depth, part),
                _ => {}
            });
        }
        Ok(innermost)
    }

    fn note_with_queries(&mut self, query: &'e Query, depth: usize) {
        for reference in
            query.relations.iter().filter_map(|relation| relation.cte.as_ref()).filter(|cte| !cte.transition)
        {
            keep_innermost(&mut self.with_query, reference.levels_up, depth, &reference.name);
        }
        query.sources().for_each(|source| self.note_with_queries(source, depth + 1));
    }

    /// Fails if the arguments have an aggregate of the query `level` or of one within it, or a WITH query from within.
    fn check_within(&self, level: usize, at: Option<usize>) -> Result<()> {
        if let Some((_, inner)) = self.aggregate.filter(|(inner, _)| *inner <= level) {
            return Err(error_at(
                SqlState::GROUPING_ERROR,
                "aggregate function calls cannot be nested",
                inner.location,
            ));
        }
        let Some((_, name)) = self.with_query.filter(|(inner, _)| *inner < level) else { return Ok(()) };
        Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, "outer-level aggregate cannot use a nested CTE", at)
            .with_detail(format!("CTE \"{name}\" is below the aggregate's semantic level.")))
    }
}

fn refused_call(call: &Expr) -> Error {
    if matches!(call.kind, ExprKind::Window(_)) {
        let message = "aggregate function calls cannot contain window function calls";
        return error_at(SqlState::GROUPING_ERROR, message, call.location);
    }
    let message = "aggregate function calls cannot contain set-returning function calls";
    error_at(SqlState::FEATURE_NOT_SUPPORTED, message, call.place())
        .with_hint("You might be able to move the set-returning function into a LATERAL FROM item.")
}

impl Analyzer<'_> {
    /// Completes a call whose function is resolved. `call.args` has all arguments, and for WITHIN GROUP ends with the
    /// expressions of `order`.
    pub(crate) fn aggregate_call(
        &mut self,
        mut call: Aggref,
        order: &List,
        distinct: bool,
        ty: u32,
        at: Option<usize>,
    ) -> Result<Expr> {
        if call.kind == b'n' {
            call.nargs = call.args.len();
            let mut targets = Vec::from_iter(call.args.drain(..).map(tree::target));
            call.order = self.sort_clause(order, &mut targets, Matching::Expressions(Place::OrderBy))?;
            if distinct {
                call.distinct = self.distinct_keys(&mut targets, &call.order, true)?;
                self.check_sortable(&call, &targets)?;
            }
            call.args = targets.into_iter().map(|target| target.expr).collect();
        } else {
            call.direct = call.args.drain(..call.args.len().saturating_sub(order.len())).collect();
            call.nargs = call.args.len();
            for (target, (argument, by)) in call.args.iter_mut().zip(sort_items(order)).enumerate() {
                call.order.push(self.sort_item(argument, target, by)?);
            }
        }

        let inputs = call.args.iter().chain(call.filter.as_deref());
        call.levels_up = self.place_aggregate(inputs, &call.direct, "aggregate functions", at)?;
        Ok(Expr::new(ExprKind::Agg(Box::new(call)), ty).at(at))
    }

    fn check_sortable(&self, call: &Aggref, targets: &[Target]) -> Result<()> {
        let Some(key) = call.distinct.iter().find(|key| key.operator == 0) else { return Ok(()) };
        let argument = &targets[key.target].expr;
        let message = format!("could not identify an ordering operator for type {}", self.type_text(argument.ty));
        Err(error_at(SqlState::UNDEFINED_FUNCTION, message, argument.place())
            .with_detail("Aggregates with DISTINCT must be able to sort their inputs."))
    }

    /// Analyses a call of GROUPING. Its arguments are matched with the keys when the query is complete.
    pub(crate) fn grouping_call(&mut self, call: &ast::GroupingFunc) -> Result<Expr> {
        let at = position(call.location);
        if call.args.len() > 31 {
            return Err(error_at(SqlState::TOO_MANY_ARGUMENTS, "GROUPING must have fewer than 32 arguments", at));
        }
        let args = nodes(&call.args).map(|node| self.subexpr(node)).collect::<Result<Vec<_>>>()?;
        let levels_up = self.place_aggregate(&args, &[], "grouping operations", at)?;
        let call = GroupingFunc { args, refs: Vec::new(), levels_up };
        Ok(Expr::new(ExprKind::Grouping(Box::new(call)), oid::INT4).at(at))
    }

    /// Returns how many queries out a call belongs, and checks that the current clause there allows such `calls`.
    fn place_aggregate<'e>(
        &mut self,
        inputs: impl IntoIterator<Item = &'e Expr>,
        direct: &[Expr],
        calls: &str,
        at: Option<usize>,
    ) -> Result<usize> {
        let inputs = Innermost::of(inputs)?;
        let mut level = inputs.column.into_iter().chain(inputs.aggregate).map(|(level, _)| level).min().unwrap_or(0);
        inputs.check_within(level, at)?;
        // OLD and NEW of a rule count as relations of its action.
        if level > 0 && level == self.depth() && self.outer_level(level).place == Place::Other {
            level -= 1;
        }

        let direct = Innermost::of(direct)?;
        if let Some((_, column)) = direct.column.filter(|(inner, _)| *inner < level) {
            let message = "outer-level aggregate cannot contain a lower-level variable in its direct arguments";
            return Err(error_at(SqlState::GROUPING_ERROR, message, column.location));
        }
        direct.check_within(level, at)?;

        let owner = self.outer_level_mut(level);
        owner.has_aggregates = true;
        match owner.place.refuses_aggregates() {
            Some(place) => Err(error_at(SqlState::GROUPING_ERROR, format!("{calls} are not allowed in {place}"), at)),
            None => Ok(level),
        }
    }
}
