//! What ALTER COLUMN TYPE does to the values of a column. Pure logic, without I/O.
//!
//! The analysed conversion decides, as in PostgreSQL, so it does not matter how USING is spelled. A conversion that is
//! not known to keep the values counts as computing new ones.

use catalog::{
    CatalogSnapshot, ColumnDescriptor, TableDescriptor,
    binding::Clause,
    error::SqlResult,
    types::{ColumnType, PgType},
};
use pg::{
    SessionSnapshot, Zone,
    binding::TextKind,
    oid,
    tree::{Expr, ExprKind, base_type, element_type},
};

/// The greatest number of fractional digits of a time.
const MAX_TIME_PRECISION: i32 = 6;

/// The effect of a conversion on a column's values, from the least to the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    /// Each value is one of the new type already. PostgreSQL does not rewrite the table.
    Relabels,
    /// Each value becomes the same number in a wider integer type.
    Widens,
    /// The values may change, or be refused.
    Computes,
}

/// A conversion of the column at position `at` of `table`.
pub(crate) struct TypeChange<'a> {
    pub table: &'a TableDescriptor,
    pub at: usize,
    pub to: ColumnType,
    /// The expression of USING, or else the column's quoted name.
    pub text: &'a str,
    /// The session's time zone.
    pub zone: &'a Zone,
}

impl TypeChange<'_> {
    /// Analyses the conversion, and fails if it is invalid.
    pub(crate) fn effect(&self, catalog: &CatalogSnapshot, session_snapshot: &SessionSnapshot) -> SqlResult<Effect> {
        let clause = Clause::of_kind(TextKind::Assignment(self.to.pg_type.oid(), self.to.type_mod));
        let (catalog, exprs) = catalog.analyze_clause(self.table, clause, self.text, session_snapshot)?;
        let effect = || exprs.first().map_or(Effect::Computes, |expr| self.effect_of(expr));
        Ok(pg::catalog::with_current(&catalog, effect))
    }

    fn effect_of(&self, expr: &Expr) -> Effect {
        if let Some(var) = expr.as_var() {
            let column = (1_i16..).zip(self.table.visible()).find(|(attnum, _)| *attnum == var.attnum);
            let is_same_column = column.is_some_and(|(_, (at, _))| at == self.at);
            return if is_same_column { Effect::Relabels } else { Effect::Computes };
        }
        if let ExprKind::Collate(operand, _) = &expr.kind {
            return self.effect_of(operand);
        }

        let Some((operand, _)) = expr.as_cast() else { return Effect::Computes };
        let step = match &expr.kind {
            ExprKind::Relabel(..) if is_plain_relabel(operand, expr) => Effect::Relabels,
            ExprKind::CoerceToDomain(..) if !pg::types::has_constraints(expr.ty) => Effect::Relabels,
            ExprKind::Func(_) => self.effect_of_cast_function(operand, expr),
            _ => Effect::Computes,
        };
        step.max(self.effect_of(operand))
    }

    fn effect_of_cast_function(&self, operand: &Expr, cast: &Expr) -> Effect {
        // Six-month steps from 1970 on meet any daylight saving time.
        let is_utc = || (0..128).all(|step| self.zone.offset_at(step * 182 * 86_400) == 0);
        match (base_type(operand.ty), cast.ty) {
            (oid::INT2, oid::INT4 | oid::INT8) | (oid::INT4, oid::INT8) => Effect::Widens,
            (oid::TIMESTAMP, oid::TIMESTAMPTZ) | (oid::TIMESTAMPTZ, oid::TIMESTAMP) if is_utc() => Effect::Relabels,
            (from, to) if from == to && takes_all_values(to, operand.typmod, cast.typmod) => Effect::Relabels,
            _ => Effect::Computes,
        }
    }
}

/// Returns false for a cast without a function that still has work to do: it checks the modifier of an extension's
/// type, or changes the type of an array's elements.
fn is_plain_relabel(operand: &Expr, relabel: &Expr) -> bool {
    let checks_modifier = relabel.typmod >= 0 && relabel.typmod != operand.typmod;
    let from = base_type(operand.ty);
    !checks_modifier && (from == base_type(relabel.ty) || element_type(from) == 0)
}

/// Returns true if a type with the modifier `new` takes each of its values with the modifier `old` as it is.
fn takes_all_values(type_oid: u32, old: i32, new: i32) -> bool {
    let is_wider = old >= 0 && new >= old;
    match type_oid {
        // The low half of the modifier is the scale, and the high half the precision.
        oid::NUMERIC => is_wider && (new - old) % 0x1_0000 == 0,
        oid::VARCHAR | oid::VARBIT => is_wider,
        oid::TIME | oid::TIMETZ | oid::TIMESTAMP | oid::TIMESTAMPTZ => is_wider || new == MAX_TIME_PRECISION,
        oid::INTERVAL => interval_resolution(new) <= interval_resolution(old),
        _ => false,
    }
}

/// Returns a number that grows with the smallest unit which an `interval` with this modifier keeps.
fn interval_resolution(typmod: i32) -> i32 {
    /// The bits of the fields in the high half of the modifier: minute, hour, day, month and year.
    const FIELD_BITS: [i32; 5] = [11, 10, 3, 1, 2];
    const SECOND_BIT: i32 = 12;

    let has_field = |bit: i32| (typmod >> (16 + bit)) & 1 == 1;
    if has_field(SECOND_BIT) {
        return -(typmod & 0xffff).min(MAX_TIME_PRECISION);
    }
    (1..).zip(FIELD_BITS).find(|(_, bit)| has_field(*bit)).map_or(i32::MAX, |(rank, _)| rank)
}

/// Returns true if a value that both types can hold has the same bytes in a row.
pub(crate) fn has_same_fields(from: ColumnType, to: ColumnType) -> bool {
    (from.pg_type.is_integer() && to.pg_type.is_integer()) || has_same_encoding(from, to)
}

/// Returns true if a value that both columns can hold has the same bytes in a key.
pub(crate) fn has_same_keys(from: &ColumnDescriptor, to: &ColumnDescriptor) -> bool {
    from.collator == to.collator && has_same_encoding(from.column_type, to.column_type)
}

fn has_same_encoding(from: ColumnType, to: ColumnType) -> bool {
    match (from.pg_type, to.pg_type) {
        (PgType::Text | PgType::Varchar, PgType::Text | PgType::Varchar) => true,
        // The trailing blanks of a `character(n)` are not stored.
        (PgType::Bpchar, _) => from == to,
        _ => from.pg_type == to.pg_type,
    }
}
