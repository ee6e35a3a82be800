//! The constructors of arrays and rows (manual, 4.2.12 and 4.2.13).

use pg::{
    Result, SqlState,
    ast::{A_ArrayExpr, Node, RowExpr},
    oid, pg_bail,
    tree::{CastForm, Expr, ExprKind},
};

use crate::{
    analyzer::Analyzer,
    resolve::common_typmod,
    syntax::{error_at, nodes, position},
};

/// The most fields of a row.
const MAX_FIELDS: usize = 1664;

fn is_vector(ty: u32) -> bool {
    matches!(ty, oid::OIDVECTOR | oid::INT2VECTOR)
}

impl Analyzer<'_> {
    /// Analyses `ARRAY[…]`. Under a cast, `target` has the array type, its element type and the modifier.
    pub(super) fn array_constructor(&mut self, node: &A_ArrayExpr, target: Option<(u32, u32, i32)>) -> Result<Expr> {
        let at = position(node.location);
        let item = |item: &Node| match item {
            Node::A_ArrayExpr(inner) => self.nested(|this| this.array_constructor(inner, target)),
            _ => self.subexpr(item),
        };
        let items = nodes(&node.elements).map(item).collect::<Result<Vec<_>>>()?;
        let is_nested = nodes(&node.elements).any(|item| matches!(item, Node::A_ArrayExpr(_)));
        let multidims =
            is_nested || items.iter().any(|item| !is_vector(item.ty) && self.element_type(item.ty).is_some());

        let (ty, element, elements) = match target {
            Some((ty, ..)) if is_vector(ty) && (multidims || items.is_empty()) => {
                pg_bail!(DATATYPE_MISMATCH, "array is not a valid {}", self.type_text(ty));
            }
            Some((ty, element, typmod)) => {
                let cast = |item| self.cast(item, if multidims { ty } else { element }, typmod, None);
                (ty, element, items.into_iter().map(cast).collect::<Result<_>>()?)
            }
            None if items.is_empty() => {
                return Err(error_at(SqlState::INDETERMINATE_DATATYPE, "cannot determine type of empty array", at)
                    .with_hint("Explicitly cast to the desired type, for example ARRAY[]::integer[]."));
            }
            None => {
                let common = self.common_type(&Vec::from_iter(&items), "ARRAY")?;
                let (ty, element) = self.array_and_element(common, multidims, at)?;
                let convert = |item| self.coerce_to_common_type(item, common, "ARRAY");
                (ty, element, items.into_iter().map(convert).collect::<Result<Vec<_>>>()?)
            }
        };

        let typmod = common_typmod(&Vec::from_iter(&elements), if multidims { ty } else { element });
        Ok(Expr::new(ExprKind::Array { element, multidims, elements }, ty).with_typmod(typmod).at(at))
    }

    /// Returns the array type and the element type of a constructor whose items have the type `item`.
    fn array_and_element(&self, item: u32, multidims: bool, at: Option<usize>) -> Result<(u32, u32)> {
        if !multidims {
            return Ok((self.require_array_type(item, at)?, item));
        }
        self.element_type(item).map(|element| (item, element)).ok_or_else(|| {
            let message = format!("could not find element type for data type {}", self.type_text(item));
            error_at(SqlState::UNDEFINED_OBJECT, message, at)
        })
    }

    pub(super) fn row_constructor(&mut self, node: &RowExpr) -> Result<Expr> {
        let fields = self.expression_list(&node.args, self.level().place)?;
        let at = position(node.location);
        if let Some(default) = fields.iter().find(|field| matches!(field.kind, ExprKind::Default)) {
            return Err(error_at(SqlState::SYNTAX_ERROR, "DEFAULT is not allowed in this context", default.location));
        }
        if fields.len() > MAX_FIELDS {
            let message = format!("ROW expressions can have at most {MAX_FIELDS} entries");
            return Err(error_at(SqlState::TOO_MANY_COLUMNS, message, at));
        }
        Ok(Expr::new(ExprKind::Row(fields, CastForm::Implicit), oid::RECORD).at(at))
    }
}
