//! Subqueries in expressions (manual, 4.2.11 and 9.24).

use pg::{
    Result, SqlState,
    ast::{self, SubLinkType},
    oid,
    tree::{Expr, ExprKind, Query, SubLink, SubLinkKind},
};

use crate::{
    Analyzer,
    syntax::{error_at, names, position, required},
};

impl Analyzer<'_> {
    /// Checks that a subquery may stand here, and analyses its query.
    pub(crate) fn sublink_query(&mut self, link: &ast::SubLink) -> Result<Query> {
        if let Some(place) = self.level().place.refuses_subqueries() {
            let message = format!("cannot use subquery in {place}");
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, position(link.location)));
        }
        self.select_node(link.subselect.as_ref())
    }

    /// Analyses EXISTS, ARRAY, a scalar subquery or a comparison with a subquery's rows.
    pub(crate) fn sublink(&mut self, link: &ast::SubLink) -> Result<Expr> {
        let query = self.sublink_query(link)?;
        let at = position(link.location);
        let kind = match link.subLinkType {
            SubLinkType::EXISTS_SUBLINK => SubLinkKind::Exists,
            SubLinkType::ALL_SUBLINK => SubLinkKind::All,
            SubLinkType::ANY_SUBLINK => SubLinkKind::Any,
            SubLinkType::ROWCOMPARE_SUBLINK => SubLinkKind::RowCompare,
            SubLinkType::ARRAY_SUBLINK => SubLinkKind::Array,
            _ => SubLinkKind::Expr,
        };

        let (test, ty, typmod) = match (kind, &Vec::from_iter(query.outputs().map(|target| &target.expr))[..]) {
            (SubLinkKind::Exists, _) => (None, oid::BOOL, -1),
            (SubLinkKind::Expr, [column]) => (None, column.ty, column.typmod),
            (SubLinkKind::Array, [column]) => (None, self.collected_type(column.ty)?, column.typmod),
            (SubLinkKind::Expr | SubLinkKind::Array, _) => {
                return Err(error_at(SqlState::SYNTAX_ERROR, "subquery must return only one column", at));
            }
            (_, columns) => (Some(self.sublink_test(link, columns)?), oid::BOOL, -1),
        };
        Ok(Expr::new(ExprKind::SubLink(Box::new(SubLink { kind, test, query })), ty).with_typmod(typmod).at(at))
    }

    /// Returns the type of an array that collects values of a type. Arrays are collected into one more dimension.
    fn collected_type(&self, ty: u32) -> Result<u32> {
        self.array_type(ty).or_else(|| self.element_type(ty).map(|_| ty)).ok_or_else(|| {
            let message = format!("could not find array type for data type {}", self.type_text(ty));
            error_at(SqlState::UNDEFINED_OBJECT, message, None)
        })
    }

    /// Returns the comparison of the left operand with one row of the subquery, which has these `columns`.
    fn sublink_test(&mut self, link: &ast::SubLink, columns: &[&Expr]) -> Result<Expr> {
        let at = position(link.location);
        let left = match self.subexpr(required(link.testexpr.as_ref())?)? {
            Expr { kind: ExprKind::Row(fields, _), .. } => fields,
            value => vec![value],
        };
        if left.len() != columns.len() {
            let message =
                format!("subquery has too {} columns", if left.len() < columns.len() { "many" } else { "few" });
            return Err(error_at(SqlState::SYNTAX_ERROR, message, at));
        }

        let reference = |(index, column): (usize, &&Expr)| {
            Expr::new(ExprKind::SubColumn(index), column.ty).with_typmod(column.typmod).with_collation(column.collation)
        };
        let operator = if link.operName.is_empty() { vec!["="] } else { names(&link.operName) };
        self.row_comparison(&operator, left, columns.iter().enumerate().map(reference).collect(), at)
    }
}
