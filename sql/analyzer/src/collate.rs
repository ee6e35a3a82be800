//! Derives the collation of each expression from those of its operands (manual, 23.2.2).
//!
//! A COLLATE clause overrides all implicit collations, and any implicit collation overrides the default one. Two
//! different implicit collations conflict. That is an error only where values are sorted or grouped; an operation with
//! such operands gets no collation, and fails when it runs if it needs one.

use pg::{
    Error, Result, SqlState,
    collation::DEFAULT,
    tree::{Aggref, Case, Expr, ExprKind, Query, SubLinkKind},
};

use crate::{Analyzer, syntax::error_at};

/// A collation, and the position of the expression that brings it in.
#[derive(Clone, Copy)]
struct Source {
    oid: u32,
    at: Option<usize>,
}

/// How an expression has come by its collation.
#[derive(Clone, Copy)]
enum Derivation {
    None,
    Implicit(Source),
    Conflict(Source, Source),
    Explicit(Source),
}

impl Derivation {
    fn implicit(oid: u32, at: Option<usize>) -> Derivation {
        if oid == 0 { Derivation::None } else { Derivation::Implicit(Source { oid, at }) }
    }

    fn collation(self) -> u32 {
        match self {
            Derivation::Implicit(source) | Derivation::Explicit(source) => source.oid,
            Derivation::None | Derivation::Conflict(..) => 0,
        }
    }
}

/// The derivation within one expression.
#[derive(Clone, Copy)]
struct Deriver<'d, 'a> {
    analyzer: &'d Analyzer<'a>,
    /// The collation of the operand of the CASE whose condition is being visited.
    case_operand: Option<u32>,
}

impl Deriver<'_, '_> {
    fn mismatch(self, kind: &str, one: Source, other: Source) -> Error {
        let name = |source: Source| self.analyzer.catalog.collation(source.oid).map(|row| row.name.clone());
        let [a, b] = [one, other].map(|source| name(source).unwrap_or_default());
        let message = format!("collation mismatch between {kind} collations \"{a}\" and \"{b}\"");
        error_at(SqlState::COLLATION_MISMATCH, message, other.at)
    }

    /// Fails with 42P21 for a conflict.
    fn require(self, derivation: Derivation) -> Result<Derivation> {
        let Derivation::Conflict(one, other) = derivation else { return Ok(derivation) };
        let hint = "You can choose the collation by applying the COLLATE clause to one or both expressions.";
        Err(self.mismatch("implicit", one, other).with_hint(hint))
    }

    fn merge(self, one: Derivation, other: Derivation) -> Result<Derivation> {
        use Derivation::{Conflict, Explicit, Implicit};
        Ok(match (one, other) {
            (Explicit(a), Explicit(b)) if a.oid != b.oid => return Err(self.mismatch("explicit", a, b)),
            (Implicit(a), Implicit(b)) if a.oid == b.oid || b.oid == DEFAULT => one,
            (Implicit(a), Implicit(b)) if a.oid != DEFAULT => Conflict(a, b),
            (Explicit(_), _) | (_, Derivation::None) | (Conflict(..), Implicit(_) | Conflict(..)) => one,
            _ => other,
        })
    }

    /// Visits expressions that must agree, and returns their common collation.
    fn visit_together<'e>(self, exprs: impl IntoIterator<Item = &'e mut Expr>) -> Result<Derivation> {
        exprs.into_iter().try_fold(Derivation::None, |merged, expr| self.merge(merged, self.visit(expr)?))
    }

    /// Visits expressions whose collations have nothing to do with each other or with their parent's.
    fn each<'e>(self, exprs: impl IntoIterator<Item = &'e mut Expr>) -> Result<Derivation> {
        exprs.into_iter().try_for_each(|expr| self.visit(expr).map(drop)).map(|()| Derivation::None)
    }

    fn visit(self, expr: &mut Expr) -> Result<Derivation> {
        let of_type = self.analyzer.type_collation(expr.ty);
        let collation = if of_type == 0 || expr.collation == 0 { of_type } else { expr.collation };
        let derivation = match &mut expr.kind {
            ExprKind::Collate(operand, oid) => {
                self.visit(operand)?;
                Derivation::Explicit(Source { oid: *oid, at: expr.location })
            }
            ExprKind::Var(_) | ExprKind::SubColumn(_) => Derivation::implicit(expr.collation, expr.location),
            ExprKind::CaseTest => Derivation::implicit(self.case_operand.unwrap_or(collation), expr.location),
            ExprKind::Const(_) | ExprKind::Param(_) | ExprKind::DomainValue | ExprKind::Default => {
                Derivation::implicit(collation, expr.location)
            }
            ExprKind::FieldSelect(row, _) => {
                self.visit(row)?;
                Derivation::implicit(collation, expr.place())
            }
            _ => {
                let inputs = self.visit_operands(expr)?;
                expr.input_collation = inputs.collation();
                let is_collated_domain = matches!(expr.kind, ExprKind::CoerceToDomain(..)) && of_type != DEFAULT;
                match inputs {
                    _ if of_type == 0 => Derivation::None,
                    Derivation::None => Derivation::implicit(of_type, expr.place()),
                    _ if is_collated_domain => Derivation::implicit(of_type, expr.place()),
                    inputs => inputs,
                }
            }
        };

        expr.collation = derivation.collation();
        Ok(derivation)
    }

    /// Returns the common collation of those operands that decide an operation's own.
    fn visit_operands(self, expr: &mut Expr) -> Result<Derivation> {
        // Beneath any node but CASE that supplies a value, a placeholder has the collation of its type.
        let apart = Deriver { case_operand: None, ..self };
        match &mut expr.kind {
            ExprKind::Agg(call) => self.visit_aggregate(call),
            ExprKind::Case(case) => self.visit_case(case),
            ExprKind::Window(call) => {
                self.each(call.filter.as_deref_mut())?;
                self.visit_together(&mut call.args)
            }
            ExprKind::ArrayCoerce { arg, element, .. } => {
                let array = self.visit(arg)?;
                let is_collated = array.collation() != 0;
                Deriver { case_operand: is_collated.then(|| array.collation()), ..self }.visit(element)?;
                Ok(array)
            }
            ExprKind::Subscript(part) => {
                self.each(part.upper.iter_mut().chain(part.lower.iter_mut().flatten()).flatten())?;
                self.merge(self.visit(&mut part.container)?, apart.visit_together(&mut part.assign)?)
            }
            ExprKind::SubLink(link) => {
                self.each(&mut link.test)?;
                let column = if let SubLinkKind::Multi { column, .. } = link.kind { column } else { 0 };
                let value = link.query.outputs().nth(column).map(|target| &target.expr);
                Ok(value.map_or(Derivation::None, |value| Derivation::implicit(value.collation, value.place())))
            }
            ExprKind::Row(..) | ExprKind::JoinRow(_) | ExprKind::RowCompare(_) | ExprKind::Grouping(_) => {
                self.each(expr.children_mut())
            }
            ExprKind::FieldStore(_) | ExprKind::JsonExpr(_) | ExprKind::JsonTable(_) | ExprKind::XmlTable(_) => {
                apart.each(expr.children_mut())
            }
            _ => self.visit_together(expr.children_mut()),
        }
    }

    fn visit_case(self, case: &mut Case) -> Result<Derivation> {
        let operand = case.arg.as_deref_mut().map(|operand| self.visit(operand)).transpose()?;
        let conditions = Deriver { case_operand: operand.map(Derivation::collation).or(self.case_operand), ..self };
        conditions.each(case.whens.iter_mut().map(|(condition, _)| condition))?;
        self.visit_together(case.whens.iter_mut().map(|(_, result)| result).chain([&mut *case.default]))
    }

    fn visit_aggregate(self, call: &mut Aggref) -> Result<Derivation> {
        self.each(call.filter.as_deref_mut())?;
        // The sorted columns of WITHIN GROUP share a collation with the other arguments only if there can be just one.
        let is_variadic = || self.analyzer.catalog.function(call.oid).is_some_and(|function| function.variadic != 0);
        let is_shared = call.kind == b'n' || (call.args.len() == 1 && !is_variadic());
        let paired =
            if call.kind == b'h' { call.direct.len().saturating_sub(call.args.len()) } else { call.direct.len() };
        let (plain, hypothetical) = call.direct.split_at_mut(paired);

        let mut inputs = self.visit_together(plain)?;
        for (at, argument) in call.args.iter_mut().enumerate() {
            let mut derivation = self.visit(argument)?;
            if let Some(value) = hypothetical.get_mut(at) {
                derivation = self.merge(self.visit(value)?, derivation)?;
                value.collation = derivation.collation();
                argument.collation = derivation.collation();
            }
            if call.order.iter().chain(&call.distinct).any(|key| key.target == at) {
                self.require(derivation)?;
            }
            if is_shared && at < call.nargs {
                inputs = self.merge(inputs, derivation)?;
            }
        }
        Ok(inputs)
    }
}

impl<'a> Analyzer<'a> {
    fn deriver(&self) -> Deriver<'_, 'a> {
        Deriver { analyzer: self, case_operand: None }
    }

    /// Assigns the collations within a complete expression. Its subqueries have theirs already.
    pub(crate) fn assign_collations(&self, expr: &mut Expr) -> Result<()> {
        self.deriver().visit(expr).map(drop)
    }

    /// Assigns the collations of the expressions on a query's own level.
    pub(crate) fn assign_query_collations(&self, query: &mut Query) -> Result<()> {
        let of_windows = query.windows.iter().flat_map(|window| window.partition.iter().chain(&window.order));
        let keys = query.sort.iter().chain(&query.grouping.keys).chain(&query.distinct_clause.keys).chain(of_windows);
        let keys = Vec::from_iter(keys.map(|key| key.target));
        // The targets are the first expressions.
        for (at, expr) in query.exprs_mut().into_iter().enumerate() {
            let derivation = self.deriver().visit(expr)?;
            if keys.contains(&at) {
                self.deriver().require(derivation)?;
            }
        }
        Ok(())
    }

    /// Assigns the collations within the values of one column, and returns the column's. If theirs conflict, that is 0
    /// with `allows_conflict`, and else the error 42P21.
    pub(crate) fn common_collation<'e>(
        &self,
        values: impl IntoIterator<Item = &'e mut Expr>,
        allows_conflict: bool,
    ) -> Result<u32> {
        let derivation = self.deriver().visit_together(values)?;
        Ok(if allows_conflict { derivation } else { self.deriver().require(derivation)? }.collation())
    }
}
