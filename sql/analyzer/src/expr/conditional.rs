//! CASE, COALESCE, GREATEST and LEAST (manual, 9.18).

use pg::{
    Error, Result, SqlState,
    ast::{CaseExpr, CoalesceExpr, MinMaxExpr, MinMaxOp, Node},
    oid, pg_bail,
    tree::{Case, Expr, ExprKind},
};

use crate::{
    analyzer::Analyzer,
    resolve::common_typmod,
    syntax::{error_at, nodes, position},
};

impl Analyzer<'_> {
    pub(super) fn case(&mut self, node: &CaseExpr) -> Result<Expr> {
        let set_calls = self.level().set_calls;
        let mut arg = node.arg.as_ref().map(|operand| self.subexpr(operand)).transpose()?;
        if let Some(operand) = &mut arg {
            *operand = self.resolve_unknown(operand.take())?;
            self.assign_collations(operand)?;
        }

        let mut conditions = Vec::new();
        let mut results = Vec::new();
        for branch in nodes(&node.args) {
            let Node::CaseWhen(branch) = branch else { return Err(Error::internal("CASE has no WHEN")) };
            let mut condition = self.operand(branch.expr.as_ref())?;
            if let Some(operand) = &arg {
                let tested = Expr::new(ExprKind::CaseTest, operand.ty).with_typmod(operand.typmod);
                let tested = tested.with_collation(operand.collation);
                condition = self.operator(&["="], Some(tested), condition, position(branch.location))?;
            }
            conditions.push(self.to_boolean(condition, "CASE/WHEN")?);
            results.push(self.operand(branch.result.as_ref())?);
        }
        let default = node.defresult.as_ref().map_or(Ok(Expr::null(oid::UNKNOWN)), |result| self.subexpr(result))?;

        // ELSE has the first say in the choice of the type.
        let ty = self.common_type(&Vec::from_iter(std::iter::once(&default).chain(&results)), "CASE")?;
        let default = self.coerce_to_common_type(default, ty, "CASE/ELSE")?;
        let results = results.into_iter().map(|result| self.coerce_to_common_type(result, ty, "CASE/WHEN"));
        let results = results.collect::<Result<Vec<_>>>()?;
        self.check_no_set_call(set_calls, "CASE")?;

        let typmod = common_typmod(&Vec::from_iter(std::iter::once(&default).chain(&results)), ty);
        let case = Case {
            arg: arg.map(Box::new),
            whens: conditions.into_iter().zip(results).collect(),
            default: Box::new(default),
        };
        Ok(Expr::new(ExprKind::Case(case), ty).with_typmod(typmod).at(position(node.location)))
    }

    pub(super) fn coalesce(&mut self, node: &CoalesceExpr) -> Result<Expr> {
        let set_calls = self.level().set_calls;
        let args = self.operands(&node.args)?;
        let (args, ty, typmod) = self.unify(args, "COALESCE")?;
        self.check_no_set_call(set_calls, "COALESCE")?;
        Ok(Expr::new(ExprKind::Coalesce(args), ty).with_typmod(typmod).at(position(node.location)))
    }

    pub(super) fn greatest_or_least(&mut self, node: &MinMaxExpr) -> Result<Expr> {
        let greatest = node.op == MinMaxOp::IS_GREATEST;
        let args = self.operands(&node.args)?;
        let (args, ty, typmod) = self.unify(args, if greatest { "GREATEST" } else { "LEAST" })?;
        let Some(less) = self.catalog.operator(self.sort_operators(ty).less).map(|operator| operator.function) else {
            pg_bail!(UNDEFINED_FUNCTION, "could not identify a comparison function for type {}", self.type_text(ty));
        };
        Ok(Expr::new(ExprKind::MinMax { greatest, less, args }, ty).with_typmod(typmod).at(position(node.location)))
    }

    /// Fails with 0A000 if the query has more set-returning calls than `before` the operands of a construct.
    fn check_no_set_call(&self, before: usize, construct: &str) -> Result<()> {
        if self.level().set_calls == before {
            return Ok(());
        }
        let message = format!("set-returning functions are not allowed in {construct}");
        Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, self.level().last_set_call)
            .with_hint("You might be able to move the set-returning function into a LATERAL FROM item."))
    }
}
