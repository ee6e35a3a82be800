//! The assignment of a value to a column, or to its elements and fields (manual, 8.15.4, 8.16.4 and 10.4).
//!
//! The result is always the new value of the whole column. `a[1].f = v` becomes a subscript on the old value, whose
//! replacement is a field store on the old element.

use pg::{
    Error, Result, SqlState,
    ast::Node,
    oid,
    tree::{CastForm, Expr, ExprKind, FieldStore},
};

use super::indirection::{split_subscripts, star_error};
use crate::{
    analyzer::Analyzer,
    resolve::{CAST_HINT, Coercion},
    syntax::error_at,
};

/// A column that gets a value.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub name: &'a str,
    pub ty: u32,
    pub typmod: i32,
    pub collation: u32,
}

impl Target<'_> {
    fn holding(self, kind: ExprKind) -> Expr {
        Expr::new(kind, self.ty).with_typmod(self.typmod).with_collation(self.collation)
    }
}

/// What the target of an assignment is.
#[derive(Clone, Copy)]
enum Part {
    Column,
    Field,
    Element,
}

impl Analyzer<'_> {
    /// Builds the new value of a column. `steps` select the part that gets `value`. `old` is the value of the column
    /// before; without one it is NULL.
    pub(crate) fn assign(
        &mut self,
        value: Expr,
        target: Target<'_>,
        old: Option<Expr>,
        steps: &[Option<Node>],
        at: Option<usize>,
    ) -> Result<Expr> {
        if matches!(value.kind, ExprKind::Default) {
            let part = match steps.first() {
                None => return Ok(target.holding(ExprKind::Default).at(value.location)),
                Some(Some(Node::A_Indices(_))) => "an array element",
                Some(_) => "a subfield",
            };
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, format!("cannot set {part} to DEFAULT"), at));
        }

        let old = old.unwrap_or_else(|| target.holding(ExprKind::Const(pg::Value::Null)));
        self.assign_part(value, (target, Part::Column), old, steps, at)
    }

    fn assign_part(
        &mut self,
        value: Expr,
        (target, part): (Target<'_>, Part),
        old: Expr,
        steps: &[Option<Node>],
        at: Option<usize>,
    ) -> Result<Expr> {
        let whole = match steps.first() {
            None => return self.assign_whole(value, target, part, at),
            Some(Some(Node::A_Indices(_))) => self.nested(|this| this.assign_element(value, target, old, steps, at))?,
            Some(Some(Node::String(name))) => {
                self.nested(|this| this.assign_field(value, target, old, (name, &steps[1..]), at))?
            }
            Some(_) => return Err(star_error(at)),
        };

        if whole.ty == target.ty {
            return Ok(whole);
        }
        Ok(Expr::new(ExprKind::CoerceToDomain(Box::new(whole), CastForm::Implicit), target.ty).at(at))
    }

    fn assign_whole(&mut self, value: Expr, target: Target<'_>, part: Part, at: Option<usize>) -> Result<Expr> {
        let from = value.ty;
        let start = value.place();
        self.coerce(value, target.ty, target.typmod, Coercion::Assignment, None)?.ok_or_else(|| {
            let name = target.name;
            let to = self.type_text(target.ty);
            let from = self.type_text(from);
            let (subject, at) = match part {
                Part::Column => (format!("column \"{name}\" is of"), start),
                Part::Field => (format!("subfield \"{name}\" is of"), at),
                Part::Element => (format!("subscripted assignment to \"{name}\" requires"), at),
            };
            let message = format!("{subject} type {to} but expression is of type {from}");
            error_at(SqlState::DATATYPE_MISMATCH, message, at).with_hint(CAST_HINT)
        })
    }

    fn assign_element(
        &mut self,
        value: Expr,
        target: Target<'_>,
        old: Expr,
        steps: &[Option<Node>],
        at: Option<usize>,
    ) -> Result<Expr> {
        let (subscripts, rest) = split_subscripts(steps);
        let (mut subscript, ty, typmod) = self.subscript(old, &subscripts)?;
        let element = Target { ty, typmod, ..target };
        let container = subscript.container.ty;
        if matches!(container, oid::INT2VECTOR | oid::OIDVECTOR) {
            let array = self.require_array_type(self.element_type(container).unwrap_or(ty), at)?;
            let message = format!("cannot cast type {} to {}", self.type_text(array), self.type_text(container));
            return Err(error_at(SqlState::CANNOT_COERCE, message, at));
        }

        let former = element.holding(ExprKind::CaseTest);
        subscript.assign = Some(self.assign_part(value, (element, Part::Element), former, rest, at)?);
        Ok(Expr::new(ExprKind::Subscript(Box::new(subscript)), container).with_typmod(typmod))
    }

    fn assign_field(
        &mut self,
        value: Expr,
        target: Target<'_>,
        old: Expr,
        (name, rest): (&str, &[Option<Node>]),
        at: Option<usize>,
    ) -> Result<Expr> {
        let refuse = |state, reason: String| -> Error {
            error_at(
                state,
                format!("cannot assign to field \"{name}\" of column \"{}\" because {reason}", target.name),
                at,
            )
        };
        let Some(row) = self.fields_of(target.ty) else {
            let reason = format!("its type {} is not a composite type", self.type_text(target.ty));
            return Err(refuse(SqlState::DATATYPE_MISMATCH, reason));
        };
        let Some(index) = row.columns.iter().position(|column| column.name == name) else {
            let reason = format!("there is no such column in data type {}", self.type_text(target.ty));
            return Err(refuse(SqlState::UNDEFINED_COLUMN, reason));
        };

        let column = &row.columns[index];
        let field = Target { name, ty: column.ty, typmod: column.typmod, collation: column.collation };
        let new = self.assign_part(value, (field, Part::Field), field.holding(ExprKind::CaseTest), rest, at)?;
        let store = FieldStore {
            arg: old,
            fields: vec![(index, new)],
            types: row.columns.iter().map(|column| column.ty).collect(),
        };
        Ok(Expr::new(ExprKind::FieldStore(Box::new(store)), self.base_type(target.ty)))
    }
}
