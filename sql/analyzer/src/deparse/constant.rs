//! Constants. Each is written so that it is read as the same value of the same type.

use pg::{Result, Runtime, Value, oid, tree::Expr};

use super::{Deparser, names::literal, printer::Printer};

/// Whether a constant is followed by a cast to its type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TypeLabel {
    Never,
    /// Unless the literal alone has that type.
    IfNeeded,
    Always,
}

/// The types whose values name an object that a stored text depends on.
const OBJECT_TYPES: [u32; 5] = [oid::REGCLASS, oid::REGPROC, oid::REGPROCEDURE, oid::REGCONFIG, oid::REGDICTIONARY];

impl Deparser<'_> {
    /// Returns the text of a value that is not NULL.
    pub(super) fn value_text(&self, ty: u32, value: &Value) -> Result<String> {
        // The output of `xml` may lack the value's declaration.
        if let Value::Text(text) = value
            && (ty == oid::UNKNOWN || (ty == oid::XML && self.is_stored()))
        {
            return Ok(text.clone());
        }
        let mut value = if self.is_stored() { pg::stored::for_literal(value).into_owned() } else { value.clone() };
        self.adapt_fields(ty, &mut value)?;
        Runtime::for_analysis(self.session, self.catalog).output(ty, &value)
    }

    /// Gives the composite values within a value the fields that their types have after a change. New ones are NULL.
    fn adapt_fields(&self, ty: u32, value: &mut Value) -> Result<()> {
        match value {
            Value::Array(array) if let Some(row) = self.old.type_of(self.old.base_type(ty, -1).0) => {
                array.values.iter_mut().flatten().try_for_each(|element| self.adapt_fields(row.element, element))?;
            }
            Value::Record(record) if let Some((slots, row)) = self.type_columns(ty)?.zip(self.catalog.fields(ty)) => {
                let before = std::mem::take(&mut record.values);
                record.types = row.columns.iter().map(|column| column.ty).collect();
                record.names = None;
                for (slot, column) in slots.iter().zip(&row.columns) {
                    let mut field = slot.position.and_then(|at| before.get(at).cloned()).unwrap_or(Value::Null);
                    self.adapt_fields(column.ty, &mut field)?;
                    record.values.push(field);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Printer<'_> {
    pub(super) fn constant(&mut self, expr: &Expr, value: &Value, label: TypeLabel) -> Result<()> {
        let (text, has_own_type) = match (value, expr.ty) {
            (Value::Null, _) => ("NULL".to_owned(), false),
            (Value::Bool(truth), oid::BOOL) => (truth.to_string(), true),
            (Value::Int4(number @ 0..), oid::INT4) => (number.to_string(), true),
            _ => {
                let text = self.names.value_text(expr.ty, value)?;
                let is_decimal = text.starts_with(|first: char| first.is_ascii_digit()) && text.contains('.');
                if expr.ty == oid::NUMERIC && is_decimal {
                    (text, expr.typmod < 0)
                } else {
                    (literal(&text), expr.ty == oid::UNKNOWN)
                }
            }
        };
        self.push(&text);
        if let Value::Oid(object) = value
            && OBJECT_TYPES.contains(&expr.ty)
        {
            self.push(&self.names.marker(*object));
        }

        let is_untyped = self.names.is_stored() && expr.ty == oid::UNKNOWN;
        if !is_untyped && (label == TypeLabel::Always || (label == TypeLabel::IfNeeded && !has_own_type)) {
            self.type_label(expr)?;
        }

        // Only a folded constant or a partition's bound has another collation than its type.
        let is_collated = expr.collation != 0 && label != TypeLabel::Never && !self.names.is_stored();
        let of_type = || self.names.catalog.type_of(expr.ty).map_or(0, |row| row.collation);
        if is_collated && ![0, expr.collation].contains(&of_type()) {
            self.out.extend([" COLLATE ", &self.names.collation_name(expr.collation)?]);
        }
        Ok(())
    }

    /// Writes the cast to the type of an expression, such as `::numeric(8,2)`.
    pub(super) fn type_label(&mut self, expr: &Expr) -> Result<()> {
        self.type_name("::", expr.ty, expr.typmod)
    }

    /// Writes `before`, and the name of a type.
    pub(super) fn type_name(&mut self, before: &str, ty: u32, typmod: i32) -> Result<()> {
        self.out.extend([before, &self.names.type_name(ty, typmod)?]);
        Ok(())
    }
}
