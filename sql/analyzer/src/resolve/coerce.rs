//! Casts (manual, 10.4 and CREATE CAST): whether a value converts to a type, and the nodes that convert it.
//!
//! A cast has up to three steps: to the base type of the target, to its modifier, and to the domain. Only the outermost
//! step keeps the form in which the cast was written, so the deparser shows one cast.

use pg::{
    Error, Result, SqlState, Value,
    catalog::{Cast, CastMethod, CoercionContext, TypeKind, builtin},
    oid,
    tree::{CastForm, Expr, ExprKind, Func, FuncForm, Var},
};

use super::{polymorphism::is_polymorphic, types::STRING};
use crate::{
    analyzer::Analyzer,
    lookups::Lookup,
    syntax::{error_at, or_at},
};

/// The casts that a place allows, from the fewest to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coercion {
    /// Those that any expression allows.
    Implicit,
    /// Those of an assignment to a column.
    Assignment,
    /// Those of an assignment, and else a conversion through text, as in PL/pgSQL.
    Procedural,
    /// All.
    Explicit,
}

/// The way from one base type to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Conversion {
    Relabel,
    Function(u32),
    ThroughText,
    Elements,
}

/// How a cast was asked for.
#[derive(Clone, Copy)]
struct Request {
    context: Coercion,
    form: CastForm,
    at: Option<usize>,
}

impl Request {
    const IMPLICIT: Request = Request { context: Coercion::Implicit, form: CastForm::Implicit, at: None };
}

/// Makes the outermost step of a cast an implicit one.
fn hide(mut expr: Expr) -> Expr {
    match &mut expr.kind {
        ExprKind::Func(call) if call.form == FuncForm::ExplicitCast => call.form = FuncForm::ImplicitCast,
        ExprKind::ArrayCoerce { form, .. }
        | ExprKind::CoerceToDomain(_, form)
        | ExprKind::CoerceViaIo(_, form)
        | ExprKind::ConvertRow(_, form)
        | ExprKind::Relabel(_, form)
        | ExprKind::Row(_, form) => *form = CastForm::Implicit,
        _ => {}
    }
    expr
}

fn relabel(expr: Expr, ty: u32, request: Request) -> Expr {
    Expr::new(ExprKind::Relabel(Box::new(expr), request.form), ty).at(request.at)
}

impl Analyzer<'_> {
    pub(super) fn find_cast(&self, source: u32, target: u32) -> Option<Cast> {
        builtin::cast(source, target).or_else(|| {
            let cast = self.catalog.cast(source, target);
            self.lookups.borrow_mut().record_oid(Lookup::Cast(source, target), cast.map(|cast| cast.oid));
            cast
        })
    }

    /// Returns true if the text is bound, and CREATE CAST has made a cast between two types. A bound text writes such a
    /// cast out where it applies, so elsewhere the cast is younger than the text and must not change its meaning.
    fn is_younger_cast(&self, from: u32, to: u32) -> bool {
        let stands_alone = |cast: Cast| {
            self.catalog
                .definition(cast.oid)
                .is_some_and(|definition| definition.first::<pg::catalog::Type>().is_none())
        };
        self.source.is_bound && self.find_cast(self.base_type(from), self.base_type(to)).is_some_and(stands_alone)
    }

    /// Runs `work` with all casts that exist. That is for the columns of a subquery and the operand of CASE, for which a
    /// bound text has no place to write a cast out.
    pub(crate) fn with_present_casts<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let is_bound = std::mem::replace(&mut self.source.is_bound, false);
        let result = work(self);
        self.source.is_bound = is_bound;
        result
    }

    /// Returns whether a cast between two types exists, and is declared WITHOUT FUNCTION.
    pub(crate) fn has_binary_cast(&self, from: u32, to: u32) -> bool {
        self.find_cast(self.base_type(from), self.base_type(to)).is_some_and(|cast| cast.method == CastMethod::Binary)
    }

    /// Returns whether values can be the arguments of a function or an operator that takes the types `to`.
    pub(super) fn can_pass(&self, from: &[u32], to: &[u32]) -> bool {
        self.can_coerce_all(from, to, Coercion::Implicit)
            && !from.iter().zip(to).any(|(from, to)| from != to && self.is_younger_cast(*from, *to))
    }

    /// Returns whether the automatic conversion to or from a string type applies.
    fn converts_through_text(&self, from: u32, to: u32, context: Coercion) -> bool {
        (context >= Coercion::Assignment && self.type_category(to).0 == STRING)
            || (context == Coercion::Explicit && self.type_category(from).0 == STRING)
    }

    /// Finds the way between the base types of two types. Rows, literals and pseudo-types are not considered.
    pub(crate) fn conversion(&self, from: u32, to: u32, context: Coercion) -> Option<Conversion> {
        if self.is_younger_cast(from, to) && self.converts_through_text(from, to, context) {
            Some(Conversion::ThroughText)
        } else {
            self.present_conversion(from, to, context)
        }
    }

    /// Like [`Analyzer::conversion`], with all casts that exist.
    fn present_conversion(&self, from: u32, to: u32, context: Coercion) -> Option<Conversion> {
        let from = self.base_type(from);
        let to = self.base_type(to);
        if from == to {
            return Some(Conversion::Relabel);
        }

        let conversion = match self.find_cast(from, to) {
            Some(cast) => {
                let needed = match cast.context {
                    CoercionContext::Implicit => Coercion::Implicit,
                    CoercionContext::Assignment => Coercion::Assignment,
                    CoercionContext::Explicit => Coercion::Explicit,
                };
                (context >= needed).then_some(match cast.method {
                    CastMethod::Function(function) => Conversion::Function(function),
                    CastMethod::InOut => Conversion::ThroughText,
                    CastMethod::Binary => Conversion::Relabel,
                })
            }
            None if !matches!(to, oid::OIDVECTOR | oid::INT2VECTOR)
                && let Some(element) = self.element_type(to)
                && self
                    .element_type(from)
                    .is_some_and(|from| self.present_conversion(from, element, context).is_some()) =>
            {
                Some(Conversion::Elements)
            }
            None => self.converts_through_text(from, to, context).then_some(Conversion::ThroughText),
        };
        conversion.or((context == Coercion::Procedural).then_some(Conversion::ThroughText))
    }

    /// Returns whether a value of one type can be cast to another.
    pub fn can_coerce(&self, from: u32, to: u32, context: Coercion) -> bool {
        self.can_coerce_all(&[from], &[to], context)
    }

    /// Returns whether each value can be cast to its type, with a consistent meaning of the polymorphic types.
    pub(crate) fn can_coerce_all(&self, from: &[u32], to: &[u32], context: Coercion) -> bool {
        let fits = |(&from, &to): (&u32, &u32)| {
            from == to
                || from == oid::UNKNOWN
                || to == oid::ANY
                || is_polymorphic(to)
                || self.conversion(from, to, context).is_some()
                || (from == oid::RECORD && self.is_composite(to))
                || self.is_record_of(from, to)
                || self.is_row_subtype(from, to)
        };
        let is_open = |(from, to): (&u32, &u32)| from != to && is_polymorphic(*to);
        from.iter().zip(to).all(fits) && (!from.iter().zip(to).any(is_open) || self.is_consistent(from, to))
    }

    /// Returns whether `to` is `record` and `from` is composite, or they are arrays of such types.
    fn is_record_of(&self, from: u32, to: u32) -> bool {
        match to {
            oid::RECORD => self.is_composite(from),
            oid::RECORD_ARRAY => self.element_type(from).is_some_and(|element| self.is_composite(element)),
            _ => false,
        }
    }

    /// Returns whether `from` is the row type of a table that inherits from the table of `to`, or is declared OF `to`.
    fn is_row_subtype(&self, from: u32, to: u32) -> bool {
        let Some(ancestor) = self.find_type(to).and_then(|row| row.relation()) else { return false };
        let Some(table) = self.fields_of(from) else { return false };

        let mut pending = table.parents.clone();
        while let Some(parent) = pending.pop() {
            if parent == ancestor {
                return true;
            }
            pending.extend(self.relation_by_oid(parent).iter().flat_map(|parent| &parent.parents));
        }
        table.of_type == to
    }

    /// Returns whether a value of one type is a value of another without any conversion.
    pub fn is_binary_coercible(&self, from: u32, to: u32) -> bool {
        let base = self.base_type(from);
        let has_kind = |test: fn(&TypeKind) -> bool| self.find_type(base).is_some_and(|row| test(&row.kind));
        match to {
            _ if to == from || to == base => true,
            oid::ANY | oid::ANYELEMENT | oid::ANYCOMPATIBLE => true,
            oid::ANYARRAY | oid::ANYCOMPATIBLEARRAY => self.element_type(base).is_some(),
            oid::ANYNONARRAY | oid::ANYCOMPATIBLENONARRAY => self.element_type(base).is_none(),
            oid::ANYENUM => has_kind(|kind| matches!(kind, TypeKind::Enum(_))),
            oid::ANYRANGE | oid::ANYCOMPATIBLERANGE => has_kind(|kind| matches!(kind, TypeKind::Range(_))),
            oid::ANYMULTIRANGE | oid::ANYCOMPATIBLEMULTIRANGE => {
                has_kind(|kind| matches!(kind, TypeKind::Multirange(_)))
            }
            oid::RECORD | oid::RECORD_ARRAY => self.is_record_of(base, to),
            _ => self
                .find_cast(base, to)
                .is_some_and(|cast| (cast.method, cast.context) == (CastMethod::Binary, CoercionContext::Implicit)),
        }
    }

    /// Casts a value to a type and a modifier. Returns `None` if the context allows no such cast.
    pub fn coerce(
        &mut self,
        expr: Expr,
        ty: u32,
        typmod: i32,
        context: Coercion,
        at: Option<usize>,
    ) -> Result<Option<Expr>> {
        let form = if context == Coercion::Explicit { CastForm::Explicit } else { CastForm::Implicit };
        self.coerce_as(expr, (ty, typmod), context, form, at)
    }

    /// Like [`Analyzer::coerce`], with the form that the deparser will show.
    pub(crate) fn coerce_as(
        &mut self,
        expr: Expr,
        (ty, typmod): (u32, i32),
        context: Coercion,
        form: CastForm,
        at: Option<usize>,
    ) -> Result<Option<Expr>> {
        if (expr.ty, expr.typmod) == (ty, typmod) {
            return Ok(Some(expr));
        }
        if !self.can_coerce(expr.ty, ty, context) {
            return Ok(None);
        }

        let request = Request { context, form, at };
        self.below_collate(expr, ty, |this, expr| {
            let from = expr.ty;
            let converted = this.convert(expr, (ty, typmod), request)?;
            let has_step = converted.ty != from;
            this.fit_modifier(converted, typmod, request, has_step)
        })
        .map(Some)
    }

    /// Applies a cast to what lies beneath COLLATE. The clause is dropped if the type `ty` is not collatable.
    fn below_collate(
        &mut self,
        expr: Expr,
        ty: u32,
        cast: impl FnOnce(&mut Self, Expr) -> Result<Expr>,
    ) -> Result<Expr> {
        let location = expr.location;
        let mut inner = expr;
        let mut collation = None;
        while let ExprKind::Collate(operand, named) = inner.kind {
            inner = *operand;
            collation = collation.or(Some(named));
        }

        let result = cast(self, inner)?;
        let is_collatable = || self.type_collation(if is_polymorphic(ty) { result.ty } else { ty }) != 0;
        Ok(match collation.filter(|_| is_collatable()) {
            Some(collation) => {
                let ty = result.ty;
                let typmod = result.typmod;
                Expr::new(ExprKind::Collate(Box::new(result), collation), ty)
                    .with_typmod(typmod)
                    .with_collation(collation)
                    .at(location)
            }
            None => result,
        })
    }

    /// Casts an operand implicitly to a type that it is known to fit. Its modifier stays if the type does.
    pub(crate) fn convert_implicitly(&mut self, expr: Expr, ty: u32) -> Result<Expr> {
        self.convert(expr, (ty, -1), Request::IMPLICIT)
    }

    /// Like [`Analyzer::convert_implicitly`] for a cast that is written as a call of the type's name.
    pub(crate) fn convert_by_call(&mut self, expr: Expr, ty: u32, at: Option<usize>) -> Result<Expr> {
        self.convert(expr, (ty, -1), Request { context: Coercion::Explicit, form: CastForm::Explicit, at })
    }

    /// Changes the type of a value. The modifier is only passed to a cast function that takes it.
    fn convert(&mut self, expr: Expr, (ty, typmod): (u32, i32), request: Request) -> Result<Expr> {
        use oid::{ANY, ANYCOMPATIBLE, ANYCOMPATIBLENONARRAY, ANYELEMENT, ANYNONARRAY};
        let from = expr.ty;
        if from == ty || matches!(ty, ANY | ANYELEMENT | ANYNONARRAY | ANYCOMPATIBLE | ANYCOMPATIBLENONARRAY) {
            return Ok(expr);
        }
        if is_polymorphic(ty) && from != oid::UNKNOWN {
            let base = self.base_type(from);
            return Ok(if base == from { expr } else { relabel(expr, base, request) });
        }

        match &expr.kind {
            ExprKind::Const(value) if from == oid::UNKNOWN => {
                return self.read_literal(value, expr.location, (ty, typmod), request);
            }
            ExprKind::Param(number) if from == oid::UNKNOWN && self.parameters.is_open => {
                return self.infer_parameter(*number, expr.location, ty, request.at);
            }
            ExprKind::Collate(..) => {
                return self.below_collate(expr, ty, |this, expr| this.convert(expr, (ty, typmod), request));
            }
            _ => {}
        }

        let base = self.base_type_and_typmod(ty, typmod);
        match self.conversion(from, ty, request.context) {
            Some(Conversion::Relabel) if base.0 == ty => Ok(relabel(expr, ty, request)),
            Some(Conversion::Relabel) => self.enter_domain(expr, base, ty, request),
            Some(conversion) => {
                if matches!(conversion, Conversion::ThroughText) {
                    self.catalog.check_definitions(pg::catalog::Key::Cast(self.base_type(from), base.0))?;
                }
                let step = self.cast_step(expr, conversion, base, request)?;
                if base.0 == ty { Ok(step) } else { self.enter_domain(hide(step), base, ty, request) }
            }
            None if from == oid::RECORD && self.is_composite(ty) => self.record_to_composite(expr, ty, request),
            None if self.is_record_of(from, ty) => Ok(expr),
            None if self.is_row_subtype(from, ty) => {
                let base = self.base_type(from);
                let row = if base == from { expr } else { relabel(expr, base, Request::IMPLICIT) };
                Ok(Expr::new(ExprKind::ConvertRow(Box::new(row), request.form), ty).at(request.at))
            }
            None => {
                let from = self.type_text(from);
                let to = self.type_text(ty);
                Err(Error::internal(format!("failed to find conversion function from {from} to {to}")))
            }
        }
    }

    /// Gives a type to a literal. Only the input of `interval` needs the modifier; other types get it by a cast.
    fn read_literal(
        &mut self,
        literal: &Value,
        at: Option<usize>,
        (ty, typmod): (u32, i32),
        request: Request,
    ) -> Result<Expr> {
        let base = self.base_type_and_typmod(ty, typmod);
        let typmod = if base.0 == oid::INTERVAL { base.1 } else { -1 };
        let value = match literal {
            Value::Text(text) => self.input(base.0, text, typmod).map_err(or_at(at))?,
            _ => Value::Null,
        };

        let constant = Expr::constant(value, base.0, typmod, at);
        if base.0 == ty { Ok(constant) } else { self.enter_domain(constant, base, ty, request) }
    }

    fn infer_parameter(&mut self, number: usize, at: Option<usize>, ty: u32, cast_at: Option<usize>) -> Result<Expr> {
        match self.parameters.types.get_mut(number - 1) {
            Some(deduced @ &mut (0 | oid::UNKNOWN)) => *deduced = ty,
            Some(&mut deduced) if deduced != ty => {
                let message = format!("inconsistent types deduced for parameter ${number}");
                let detail = format!("{} versus {}", self.type_text(deduced), self.type_text(ty));
                return Err(error_at(SqlState::AMBIGUOUS_PARAMETER, message, at).with_detail(detail));
            }
            _ => {}
        }

        if let Some(index) = self.untyped_parameters.iter().rposition(|reference| *reference == (number, at)) {
            self.untyped_parameters.swap_remove(index);
        }
        Ok(Expr::new(ExprKind::Param(number), ty).at(at.into_iter().chain(cast_at).min()))
    }

    /// Casts a value that already has the base type of a domain to that domain.
    fn enter_domain(
        &mut self,
        mut expr: Expr,
        (base, typmod): (u32, i32),
        domain: u32,
        request: Request,
    ) -> Result<Expr> {
        if typmod >= 0 && typmod != expr.typmod {
            let request = Request { form: CastForm::Implicit, ..request };
            if let Some(conversion) = self.length_conversion(base) {
                expr = self.cast_step(expr, conversion, (base, typmod), request)?;
            }
        }
        Ok(Expr::new(ExprKind::CoerceToDomain(Box::new(expr), request.form), domain).at(request.at))
    }

    /// Returns the way to give a modifier to a value of this type, if that takes any work.
    fn length_conversion(&self, ty: u32) -> Option<Conversion> {
        let element = self.element_type(ty);
        let scalar = element.unwrap_or(ty);
        let CastMethod::Function(function) = self.find_cast(scalar, scalar)?.method else { return None };
        Some(if element.is_some() { Conversion::Elements } else { Conversion::Function(function) })
    }

    /// Gives a modifier to a value. `has_step` is true if its outermost node is an earlier step of the same cast.
    fn fit_modifier(&mut self, expr: Expr, typmod: i32, request: Request, has_step: bool) -> Result<Expr> {
        let ty = expr.ty;
        if expr.typmod == typmod {
            return Ok(expr);
        }

        let expr = if has_step { hide(expr) } else { expr };
        match self.length_conversion(ty).filter(|_| typmod >= 0) {
            Some(conversion) => self.cast_step(expr, conversion, (ty, typmod), request),
            // Lowering checks a value of an extension's type against its modifier.
            None if expr.as_const().is_some() && (typmod < 0 || !pg::oids::is_user_defined(ty)) => {
                Ok(expr.with_typmod(typmod))
            }
            None => Ok(relabel(expr, ty, request).with_typmod(typmod)),
        }
    }

    /// Builds one step of a cast to a type that is not a domain.
    fn cast_step(
        &mut self,
        expr: Expr,
        conversion: Conversion,
        (ty, typmod): (u32, i32),
        request: Request,
    ) -> Result<Expr> {
        let Request { context, form, at } = request;
        let (kind, typmod) = match conversion {
            Conversion::Relabel => (ExprKind::Relabel(Box::new(expr), form), -1),
            Conversion::ThroughText => (ExprKind::CoerceViaIo(Box::new(expr), form), -1),
            Conversion::Function(function) => {
                let count = self.function_by_oid(function)?.input_types.len();
                let extra = [
                    Expr::constant(Value::Int4(typmod), oid::INT4, -1, None),
                    Expr::boolean(context == Coercion::Explicit),
                ];
                let args = std::iter::once(expr).chain(extra).take(count).collect();
                let form = if form == CastForm::Explicit { FuncForm::ExplicitCast } else { FuncForm::ImplicitCast };
                let call = Func { oid: function, args, form, variadic: false, retset: false };
                (ExprKind::Func(call), if count > 1 { typmod } else { -1 })
            }
            Conversion::Elements => {
                let (source, source_typmod) = self.base_type_and_typmod(expr.ty, expr.typmod);
                let failure = || Error::internal("failed to coerce array element type as expected");
                let (from, to) = self.element_type(source).zip(self.element_type(ty)).ok_or_else(failure)?;
                let element = Expr::new(ExprKind::CaseTest, from).with_typmod(source_typmod);
                let element = self.coerce_as(element, (to, typmod), context, form, at)?.ok_or_else(failure)?;

                let typmod = element.typmod;
                match &element.kind {
                    ExprKind::Relabel(operand, _) if operand.kind == ExprKind::CaseTest => {
                        (ExprKind::Relabel(Box::new(expr), form), typmod)
                    }
                    _ => (ExprKind::ArrayCoerce { arg: Box::new(expr), element: Box::new(element), form }, typmod),
                }
            }
        };
        Ok(Expr::new(kind, ty).with_typmod(typmod).at(at))
    }

    /// Casts a row constructor or a whole row to a composite type, field by field.
    fn record_to_composite(&mut self, row: Expr, ty: u32, request: Request) -> Result<Expr> {
        let start = row.place();
        let base = self.base_type(ty);
        let refuse = |this: &Self, at: Option<usize>| this.cast_error(oid::RECORD, ty, request.at.or(at));

        let values = match row.kind {
            ExprKind::Row(values, _) => values,
            ExprKind::JoinRow(join) => join.fields,
            ExprKind::Var(var) if var.attnum == 0 => {
                let columns = self.row_columns(&row)?.unwrap_or_default();
                (1..).zip(columns).map(|(attnum, column)| column.reference(Var { attnum, ..var }).at(start)).collect()
            }
            _ => return Err(refuse(self, start)),
        };

        let relation = self.fields_of(base).ok_or_else(|| refuse(self, start))?;
        let count = values.len();
        let mut fields = Vec::new();
        for (value, column) in values.into_iter().zip(&relation.columns) {
            let from = value.ty;
            let at = value.place();
            let Some(field) =
                self.coerce_as(value, (column.ty, column.typmod), request.context, CastForm::Implicit, None)?
            else {
                let from = self.type_text(from);
                let to = self.type_text(column.ty);
                let detail = format!("Cannot cast type {from} to {to} in column {}.", fields.len() + 1);
                return Err(refuse(self, at).with_detail(detail));
            };
            fields.push(field);
        }

        if count != relation.columns.len() {
            let amount = if count < relation.columns.len() { "few" } else { "many" };
            return Err(refuse(self, start).with_detail(format!("Input has too {amount} columns.")));
        }

        let row = Expr::new(ExprKind::Row(fields, request.form), base).at(request.at.into_iter().chain(start).min());
        if base == ty { Ok(row) } else { self.enter_domain(hide(row), (base, -1), ty, request) }
    }

    fn cast_error(&self, from: u32, to: u32, at: Option<usize>) -> Error {
        let message = format!("cannot cast type {} to {}", self.type_text(from), self.type_text(to));
        error_at(SqlState::CANNOT_COERCE, message, at)
    }

    /// Applies an explicit cast. Fails with 42846 if there is none.
    pub fn cast(&mut self, expr: Expr, ty: u32, typmod: i32, at: Option<usize>) -> Result<Expr> {
        let from = expr.ty;
        let start = at.or_else(|| expr.place());
        self.coerce(expr, ty, typmod, Coercion::Explicit, at)?.ok_or_else(|| self.cast_error(from, ty, start))
    }

    /// Casts the argument of a construct, such as WHERE, to `boolean`. Fails with 42804 if that is not possible.
    pub fn to_boolean(&mut self, expr: Expr, construct: &str) -> Result<Expr> {
        self.to_type(expr, oid::BOOL, -1, construct)
    }

    /// Casts the argument of a construct, such as LIMIT, as by an assignment. Fails with 42804 if that is not possible.
    pub fn to_type(&mut self, mut expr: Expr, ty: u32, typmod: i32, construct: &str) -> Result<Expr> {
        let refuse = |requirement: String, at| {
            error_at(SqlState::DATATYPE_MISMATCH, format!("argument of {construct} must {requirement}"), at)
        };
        if expr.ty != ty {
            let from = expr.ty;
            let at = expr.place();
            expr = self.coerce(expr, ty, typmod, Coercion::Assignment, None)?.ok_or_else(|| {
                refuse(format!("be type {}, not type {}", self.type_text(ty), self.type_text(from)), at)
            })?;
        }

        if self.level().set_calls > 0 && expr.first_set_call().is_some() {
            return Err(refuse("not return a set".to_owned(), expr.place()));
        }
        Ok(expr)
    }

    /// Makes a value of type `unknown` a `text`.
    pub fn resolve_unknown(&mut self, expr: Expr) -> Result<Expr> {
        if expr.ty == oid::UNKNOWN { self.convert_implicitly(expr, oid::TEXT) } else { Ok(expr) }
    }
}
