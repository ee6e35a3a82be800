//! Expressions that stand outside a query, such as defaults, checks and index keys.

use pg::{
    Error, Result, SqlState,
    ast::Node,
    tree::{Expr, ExprKind},
};

use crate::{
    analyzer::{Analyzer, ExpressionScope},
    place::Place,
    resolve::{CAST_HINT, Coercion},
    scope::Visibility,
};

impl Analyzer<'_> {
    /// Analyses an expression that is not a part of a query, and assigns its collations. A condition becomes a boolean.
    /// With a `target` type and modifier, the value is cast as by an assignment, or fails with 42804.
    pub fn standalone(
        &mut self,
        node: &Node,
        place: Place,
        scope: ExpressionScope<'_>,
        target: Option<(u32, i32)>,
    ) -> Result<Expr> {
        let outer_scopes = std::mem::take(&mut self.scopes);
        let outer_domain_value = self.source.domain_value.take();

        let result = self.enter(scope).and_then(|()| {
            let mut expr = self.expr(node, place)?;
            if place.is_condition() {
                expr = self.to_boolean(expr, if place == Place::IndexPredicate { "WHERE" } else { place.name() })?;
            }
            if let Some((ty, typmod)) = target {
                let from = expr.ty;
                expr = self.coerce(expr, ty, typmod, Coercion::Assignment, None)?.ok_or_else(|| {
                    let to = self.type_text(ty);
                    let from = self.type_text(from);
                    let message = format!("column is of type {to} but expression is of type {from}");
                    Error::new(SqlState::DATATYPE_MISMATCH, message).with_hint(CAST_HINT)
                })?;
            }
            self.assign_collations(&mut expr).map(|()| expr)
        });

        self.scopes = outer_scopes;
        self.source.domain_value = outer_domain_value;
        result
    }

    fn enter(&mut self, scope: ExpressionScope<'_>) -> Result<()> {
        match scope {
            ExpressionScope::Empty => {}
            ExpressionScope::Table(table) => {
                let item = self.add_table(table, None, false)?;
                self.expose(item);
            }
            ExpressionScope::Domain { ty, typmod, collation } => {
                let value = Expr::new(ExprKind::DomainValue, ty).with_typmod(typmod).with_collation(collation);
                self.source.domain_value = Some(value);
            }
            ExpressionScope::OldAndNew(table) => {
                for name in ["old", "new"] {
                    let alias = pg::ast::Alias { aliasname: Some(name.into()), ..Default::default() };
                    let item = self.add_table(table, Some(&alias), false)?;
                    self.expose(item.with(Visibility::All));
                }
            }
        }
        Ok(())
    }
}
