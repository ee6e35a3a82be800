//! Subscripts and field selection (manual, 4.2.3 and 4.2.4).

use pg::{
    Error, Result, SqlState, Value,
    ast::{A_Indices, A_Indirection, Node},
    oid, pg_bail,
    stack::{MAX_DEPTH, too_deep},
    tree::{Expr, ExprKind, Subscript},
};

use crate::{
    analyzer::Analyzer,
    resolve::Coercion,
    syntax::{error_at, start_of},
};

/// The most dimensions of an array.
const MAX_DIMENSIONS: usize = 6;

/// Splits the leading subscripts from the steps that follow them.
pub(super) fn split_subscripts(steps: &[Option<Node>]) -> (Vec<&A_Indices>, &[Option<Node>]) {
    let subscripts = Vec::from_iter(steps.iter().map_while(|step| match step {
        Some(Node::A_Indices(subscript)) => Some(&**subscript),
        _ => None,
    }));
    let rest = &steps[subscripts.len()..];
    (subscripts, rest)
}

pub(super) fn star_error(at: Option<usize>) -> Error {
    error_at(SqlState::FEATURE_NOT_SUPPORTED, "row expansion via \"*\" is not supported here", at)
}

/// The number of steps after a value for which the depth of the tree is not measured.
const FEW_STEPS: usize = 2;

impl Analyzer<'_> {
    pub(super) fn selection(&mut self, node: &A_Indirection) -> Result<Expr> {
        let base = self.operand(node.arg.as_ref())?;
        let at = base.place();
        self.indirection(base, &node.indirection, at)
    }

    /// Applies subscripts and field selections to a value.
    pub(crate) fn indirection(
        &mut self,
        mut value: Expr,
        mut steps: &[Option<Node>],
        at: Option<usize>,
    ) -> Result<Expr> {
        // Each step adds a level to the tree without a level of recursion here.
        if steps.len() > FEW_STEPS && value.depth() + steps.len() > MAX_DEPTH {
            return Err(too_deep());
        }

        while let Some((step, after)) = steps.split_first() {
            match step {
                Some(Node::String(name)) => {
                    value = self.field(value, name, at)?;
                    steps = after;
                }
                Some(Node::A_Indices(_)) => {
                    let (subscripts, rest) = split_subscripts(steps);
                    let (subscript, ty, typmod) = self.subscript(value, &subscripts)?;
                    value = Expr::new(ExprKind::Subscript(Box::new(subscript)), ty).with_typmod(typmod);
                    steps = rest;
                }
                _ => return Err(star_error(at)),
            }
        }
        Ok(value)
    }

    /// Resolves `(row).name` as a field, or else as the call `name(row)`.
    pub(crate) fn field(&mut self, row: Expr, name: &str, at: Option<usize>) -> Result<Expr> {
        let ty = row.ty;
        let relation = row.as_var().filter(|var| var.attnum == 0);
        if let Some(value) = self.field_or_call(row, name, at)? {
            return Ok(value);
        }

        let message = match relation.and_then(|var| self.relation_of(var)) {
            Some(relation) => format!("column {}.{name} does not exist", relation.name),
            None if ty == oid::RECORD => format!("could not identify column \"{name}\" in record data type"),
            None if self.is_composite(ty) => format!("column \"{name}\" not found in data type {}", self.type_text(ty)),
            None => {
                let ty = self.type_text(ty);
                let message = format!("column notation .{name} applied to type {ty}, which is not a composite type");
                return Err(error_at(SqlState::WRONG_OBJECT_TYPE, message, at));
            }
        };
        Err(error_at(SqlState::UNDEFINED_COLUMN, message, at))
    }

    /// Analyses subscripts on a container. Returns them with the type and the modifier of the part that they select.
    pub(super) fn subscript(
        &mut self,
        mut container: Expr,
        subscripts: &[&A_Indices],
    ) -> Result<(Subscript, u32, i32)> {
        let (ty, typmod) = self.base_type_and_typmod(container.ty, container.typmod);
        let row = self.type_row(ty)?;
        let at = container.place();
        let is_hstore = row.name == "hstore" && pg::types::is_of_extension(ty);
        if ty != oid::JSONB && !is_hstore && row.element == 0 {
            let message =
                format!("cannot subscript type {} because it does not support subscripting", self.type_text(ty));
            return Err(error_at(SqlState::DATATYPE_MISMATCH, message, at));
        }
        if container.ty != ty {
            container = self.convert_implicitly(container, ty)?.with_typmod(typmod);
        }

        let is_slice = subscripts.iter().any(|subscript| subscript.is_slice);
        let mut lower = Vec::new();
        let mut upper = Vec::new();
        if ty == oid::JSONB {
            upper = subscripts.iter().map(|key| self.jsonb_key(key, is_slice).map(Some)).collect::<Result<_>>()?;
            return Ok((Subscript { container, upper, lower: None, assign: None }, ty, -1));
        }
        if is_hstore {
            upper.push(Some(self.hstore_key(subscripts)?));
            return Ok((Subscript { container, upper, lower: None, assign: None }, oid::TEXT, -1));
        }

        for subscript in subscripts {
            // In a slice, a single subscript is the end of a range that starts at 1.
            let one = || Expr::constant(Value::Int4(1), oid::INT4, -1, None);
            lower.push(if subscript.is_slice { self.array_index(subscript.lidx.as_ref())? } else { Some(one()) });
            upper.push(self.array_index(subscript.uidx.as_ref())?);
        }
        if upper.len() > MAX_DIMENSIONS {
            let message =
                format!("number of array dimensions ({}) exceeds the maximum allowed ({MAX_DIMENSIONS})", upper.len());
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }

        let part = match ty {
            _ if !is_slice => row.element,
            oid::INT2VECTOR => oid::INT2_ARRAY,
            oid::OIDVECTOR => oid::OID_ARRAY,
            _ => ty,
        };
        Ok((Subscript { container, upper, lower: is_slice.then_some(lower), assign: None }, part, typmod))
    }

    fn array_index(&mut self, node: Option<&Node>) -> Result<Option<Expr>> {
        let Some(node) = node else { return Ok(None) };
        let index = self.subexpr(node)?;
        let wrong = || error_at(SqlState::DATATYPE_MISMATCH, "array subscript must have type integer", start_of(node));
        self.coerce(index, oid::INT4, -1, Coercion::Assignment, None)?.ok_or_else(wrong).map(Some)
    }

    fn hstore_key(&mut self, subscripts: &[&A_Indices]) -> Result<Expr> {
        let [A_Indices { is_slice: false, uidx: Some(node), .. }] = subscripts else {
            pg_bail!(FEATURE_NOT_SUPPORTED, "hstore allows only one subscript");
        };
        let key = self.subexpr(node)?;
        let wrong = || error_at(SqlState::DATATYPE_MISMATCH, "hstore subscript must have type text", start_of(node));
        self.coerce(key, oid::TEXT, -1, Coercion::Assignment, None)?.ok_or_else(wrong)
    }

    fn jsonb_key(&mut self, subscript: &A_Indices, is_slice: bool) -> Result<Expr> {
        let written = subscript.uidx.as_ref().or(subscript.lidx.as_ref());
        let Some(node) = written.filter(|_| !is_slice) else {
            let at = written.and_then(start_of);
            return Err(error_at(SqlState::DATATYPE_MISMATCH, "jsonb subscript does not support slices", at));
        };

        let key = self.subexpr(node)?;
        let hint = match [oid::INT4, oid::TEXT].map(|ty| self.can_coerce(key.ty, ty, Coercion::Implicit)) {
            _ if key.ty == oid::UNKNOWN => return self.resolve_unknown(key),
            [true, false] => return self.convert_implicitly(key, oid::INT4),
            [false, true] => return self.convert_implicitly(key, oid::TEXT),
            [true, true] => "jsonb subscript must be coercible to only one type, integer or text.",
            [false, false] => "jsonb subscript must be coercible to either integer or text.",
        };
        let message = format!("subscript type {} is not supported", self.type_text(key.ty));
        Err(error_at(SqlState::DATATYPE_MISMATCH, message, key.place()).with_hint(hint))
    }
}
