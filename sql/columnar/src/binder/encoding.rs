//! The representation of an expression's values in an Arrow column.
//!
//! This representation, the "form", is a [`ColumnType`], which [`catalog::types::arrow`] maps to an Arrow type. The
//! form is the expression's own type, with one exception: a numeric that has the same scale in all rows is stored as
//! the fixed-point type `numeric(p, s)`.

use arrow::datatypes::{DataType, FieldRef};
use catalog::{
    error::SqlResult,
    types::{ColumnType, Datum, PgType, arrow as mapping, arrow::ColumnBuilder, numeric::MAX_PRECISION, values},
};
use datafusion::{common::ScalarValue, logical_expr::Expr as Df};
use pg::Value;

use super::{
    from_datafusion,
    function::{
        Kernel, {self},
    },
    unsupported_error,
};

/// A DataFusion expression, with the column type (`form`) that says how its values are stored in Arrow.
#[derive(Clone, Debug)]
pub(super) struct BoundExpr {
    pub expr: Df,
    pub form: ColumnType,
}

/// Returns the column type that represents values of type `oid`. Fails with 0A000 if no column can have that type.
pub(super) fn column_type_of(oid: u32) -> SqlResult<ColumnType> {
    let pg_type = PgType::from_oid(oid).filter(|found| found.row().category != 'P');
    pg_type.map(PgType::plain).ok_or_else(|| unsupported_error(format!("a value of type {}", pg::types::shown(oid))))
}

/// Returns the Arrow field for a column of type `form`.
pub(super) fn field(name: &str, form: ColumnType) -> FieldRef {
    mapping::stored_field(name, form).into()
}

pub(super) fn data_type(form: ColumnType) -> DataType {
    field("", form).data_type().clone()
}

/// Returns whether `form` is an enum, or a domain over one.
pub(super) fn is_enum(form: ColumnType) -> bool {
    form.pg_type.row().category == 'E'
}

/// Returns `numeric(p, s)`, with the precision clamped to the valid range.
pub(super) fn numeric_type(precision: u8, scale: u8) -> ColumnType {
    let precision = precision.clamp(scale.max(1), MAX_PRECISION);
    ColumnType::numeric(u64::from(precision), i64::from(scale)).unwrap_or(PgType::Numeric.plain())
}

impl BoundExpr {
    /// Binds a constant of type `oid`. A numeric gets a fixed precision and scale if it fits.
    pub fn constant(value: &Value, oid: u32) -> SqlResult<Self> {
        let mut form = column_type_of(oid)?;
        if form.pg_type == PgType::Numeric
            && let Ok(Datum::Numeric(decimal)) = values::datum(value.clone(), numeric_type(MAX_PRECISION, 0))
            && !decimal.is_nan()
        {
            let digits = decimal.mantissa().unsigned_abs().checked_ilog10().map_or(1, |log| log as u8 + 1);
            form = numeric_type(digits, decimal.scale());
        }

        let mut builder = ColumnBuilder::stored(form, 1);
        builder.push(&values::datum(value.clone(), form)?)?;
        let scalar = ScalarValue::try_from_array(&builder.finish(), 0).map_err(from_datafusion)?;
        Ok(BoundExpr { expr: Df::Literal(scalar, None), form })
    }

    /// Returns whether the expression is a NULL literal.
    pub fn is_null(&self) -> bool {
        matches!(&self.expr, Df::Literal(value, _) if value.is_null())
    }

    /// Converts the values to `form`, another representation of the same SQL type.
    pub fn in_form(&self, form: ColumnType) -> BoundExpr {
        let plain = |form: ColumnType| match form.pg_type {
            PgType::Text | PgType::Varchar | PgType::Name | PgType::Unknown => PgType::Text.plain(),
            PgType::Bpchar | PgType::Numeric => form,
            other if !form.is_opaque() => other.plain(),
            _ => form,
        };

        if plain(self.form) == plain(form) {
            return BoundExpr { expr: self.expr.clone(), form };
        }
        if self.is_null() {
            let null = ScalarValue::try_from(&data_type(form)).unwrap_or(ScalarValue::Null);
            return BoundExpr { expr: Df::Literal(null, None), form };
        }

        let widens = match (self.form.precision_scale(), form.precision_scale()) {
            (Some((precision, scale)), Some((wider, finer))) => finer >= scale && wider - finer >= precision - scale,
            _ => false,
        };
        if widens {
            return BoundExpr { expr: datafusion::logical_expr::cast(self.expr.clone(), data_type(form)), form };
        }

        BoundExpr { expr: function::call("convert", Kernel::Convert, vec![self.clone()], form), form }
    }
}

/// Converts expressions of type `oid` to one common representation, so that they can share a column.
pub(super) fn unify_branches(mut branches: Vec<BoundExpr>, oid: u32) -> SqlResult<(Vec<BoundExpr>, ColumnType)> {
    let plain = column_type_of(oid)?;
    let mut forms = branches.iter().filter(|branch| !branch.is_null()).map(|branch| branch.form);
    let first = forms.next().unwrap_or(plain);
    let form = match first.precision_scale() {
        Some((_, scale)) => forms.try_fold(first, |merged, other| {
            let (precision, _) = merged.precision_scale()?;
            let (wider, _) = other.precision_scale().filter(|(_, other)| *other == scale)?;
            Some(numeric_type(precision.max(wider), scale))
        }),
        None => None,
    };
    let form = form.unwrap_or(plain);

    for branch in &mut branches {
        *branch = branch.in_form(form);
    }
    Ok((branches, form))
}
