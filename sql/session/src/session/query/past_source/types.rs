//! Brings the values of the past to today's types. Pure logic, without I/O.
//!
//! What still exists is found by its identity: a type by its oid, an enum's value by the oid of its label, and a field
//! by its number. So a renamed label or field keeps its values, a new field is NULL, and a dropped one is left out.
//! Names count only for a type that was dropped and created anew.
//!
//! A value of a changed type is handed over as today's text for it. Reading that text applies today's constraints.

use std::sync::Arc;

use analyzer::{StoredColumn, StoredForm};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState, sql_error},
};
use pg::{
    Catalog, Record, SessionSnapshot, Value,
    catalog::{Type, TypeKind},
    oid,
    oids::is_user_defined,
    tree::{Column, PastColumn},
};

const HINT: &str = "Create the type as it was, or cast the value to another type.";

/// Returns whether the values of a type mean the same in both catalogs.
pub(super) fn is_same_type(oid: u32, past: &CatalogSnapshot, present: &CatalogSnapshot) -> bool {
    let columns = |catalog: &CatalogSnapshot, id| catalog.by_id(id).map(|table| table.columns.clone());
    let is_same = |id: u32| past.object(id) == present.object(id) && columns(past, id) == columns(present, id);
    past.parts_of_type(oid).into_iter().all(is_same)
}

/// The types of two times.
pub(super) struct TypeHistory {
    past: Arc<CatalogSnapshot>,
    present: Arc<CatalogSnapshot>,
    /// The settings for text forms, which lose no digit.
    settings: SessionSnapshot,
}

impl TypeHistory {
    pub fn new(past: Arc<CatalogSnapshot>, present: Arc<CatalogSnapshot>, settings: SessionSnapshot) -> Self {
        TypeHistory { past, present, settings: SessionSnapshot { extra_float_digits: 1, ..settings } }
    }

    pub fn present(&self) -> &Arc<CatalogSnapshot> {
        &self.present
    }

    fn has_changed(&self, oid: u32) -> bool {
        !is_same_type(oid, &self.past, &self.present)
    }

    /// Describes a column of a query in the past with today's type and collation. Fails with 42704 or 42804 if no type
    /// of today can hold its values.
    pub fn stored_column(&self, mut stored: StoredColumn) -> SqlResult<StoredColumn> {
        if self.has_changed(stored.column.ty) {
            stored.column.ty = self.successor(stored.column.ty)?.oid;
            stored.form = StoredForm::Texts;
        }
        stored.column.collation = self.collation_of(&stored.column);
        Ok(stored)
    }

    /// Describes a column of a table of the past, for a statement that may only compare it, or not use it at all. So
    /// nothing fails here: a domain that has changed gives way to its base type, and a type that is gone to `text`.
    pub fn table_column(&self, old: &Column) -> PastColumn {
        let (base, base_typmod) = self.past.base_type(old.ty, old.typmod);
        let is_text = self.has_changed(base);

        let mut column = Column { not_null: false, ..old.clone() };
        if self.has_changed(old.ty) {
            column.ty = base;
            column.typmod = base_typmod;
        }
        if is_text {
            let successor = self.successor(base).ok().or_else(|| self.present.type_of(oid::TEXT));
            column.ty = successor.as_ref().map_or(oid::TEXT, |ty| ty.oid);
            column.collation = successor.map_or(0, |ty| ty.collation);
        }
        column.collation = self.collation_of(&column);

        let is_enum = self.past.type_of(old.ty).is_some_and(|ty| matches!(ty.kind, TypeKind::Enum(_)));
        let is_comparable = !is_text && column.collation == old.collation && (is_enum || !is_user_defined(base));
        PastColumn { column, is_text, is_comparable, is_indexed: false, is_in_primary_key: false }
    }

    /// Returns today's collation for a column, or that of its type if there is none.
    fn collation_of(&self, column: &Column) -> u32 {
        let of_type = |_| self.present.type_of(column.ty).map_or(0, |ty| ty.collation);
        self.collation_successor(column.collation).unwrap_or_else(of_type)
    }

    /// Returns today's collation for a past one: that collation, or else one with its name and its locale. Fails with
    /// 42704 if there is none.
    pub fn collation_successor(&self, oid: u32) -> SqlResult<u32> {
        let is_dropped = is_user_defined(oid) && self.present.collation(oid).is_none();
        let Some(old) = self.past.collation(oid).filter(|_| is_dropped) else { return Ok(oid) };

        let namesake =
            self.schema_successor(old.namespace).and_then(|schema| self.present.collation_named(schema, &old.name));
        namesake.filter(|new| new.definition == old.definition).map(|new| new.oid).ok_or_else(|| {
            sql_error!(UNDEFINED_OBJECT, "collation \"{}\" does not exist any more", old.name)
                .with_hint("Create the collation as it was, or run a query that reads only the past.")
        })
    }

    /// Returns the oid of today's schema with the name of a past one.
    fn schema_successor(&self, oid: u32) -> Option<u32> {
        let old = Catalog::schema(&*self.past, oid)?;
        Some(Catalog::schema_named(&*self.present, &old.name)?.oid)
    }

    /// Returns today's type for the values of a past one: that type, or else the one with its name. Fails with 42704 if
    /// there is none, and with 42804 if it is another row type with other fields.
    fn successor(&self, oid: u32) -> SqlResult<Arc<Type>> {
        if let Some(same) = self.present.type_of(oid) {
            return Ok(same);
        }

        let old = type_in(&self.past, oid)?;
        let schema = self.schema_successor(old.namespace);
        let Some(new) = schema.and_then(|schema| self.present.type_named(schema, &old.name)) else {
            return Err(sql_error!(UNDEFINED_OBJECT, "type \"{}\" does not exist any more", old.name).with_hint(HINT));
        };

        self.check_same_fields(&old, &new).map(|()| new)
    }

    /// Fails with 42804 unless two types, or their elements, have fields of the same names, or none.
    fn check_same_fields(&self, old: &Type, new: &Type) -> SqlResult<()> {
        let field_names = |catalog: &CatalogSnapshot, of: &Type| {
            let row_type = if of.is_array() { of.element } else { of.oid };
            Some(Vec::from_iter(catalog.fields(row_type)?.columns.iter().map(|field| field.name.clone())))
        };
        if field_names(&self.past, old) != field_names(&self.present, new) {
            let message = format!("type \"{}\" had other attributes at that time", old.name);
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_hint(HINT));
        }
        Ok(())
    }

    /// Returns the text that today's type `to` has for a value of the past type `from`.
    pub fn text_in_present(&self, value: Value, from: u32, to: u32) -> SqlResult<Value> {
        let value = self.convert(value, from, to)?;
        let text = pg::io::output_in(&self.present.shared(), to, &value, &self.settings)?;
        Ok(text.map_or(Value::Null, Value::Text))
    }

    /// Converts a value, without the checks of domains.
    fn convert(&self, value: Value, from: u32, to: u32) -> SqlResult<Value> {
        let (from, _) = self.past.base_type(from, -1);
        let (to, _) = self.present.base_type(to, -1);
        if value.is_null() || (from == to && !is_user_defined(from)) {
            return Ok(value);
        }

        let old = type_in(&self.past, from)?;
        let new = type_in(&self.present, to)?;
        Ok(match value {
            Value::Array(mut array) if old.is_array() && new.is_array() => {
                for element in array.values.iter_mut().flatten() {
                    self.convert_in_place(element, old.element, new.element)?;
                }
                Value::Array(array)
            }
            Value::Record(record) if new.relation().is_some() => self.convert_fields(record.values, &old, &new)?,
            Value::Range(mut range) if let Some((from, to)) = self.bound_types(&old, &new) => {
                self.convert_in_place(&mut range.lower, from, to)?;
                self.convert_in_place(&mut range.upper, from, to)?;
                Value::Range(range)
            }
            Value::Multirange(mut ranges) if let Some((from, to)) = self.bound_types(&old, &new) => {
                for bound in ranges.iter_mut().flat_map(|range| [&mut range.lower, &mut range.upper]) {
                    self.convert_in_place(bound, from, to)?;
                }
                Value::Multirange(ranges)
            }
            // An enum's value is the oid of its label.
            value if from == to => value,
            value => {
                let text = pg::io::output_in(&self.past.shared(), from, &value, &self.settings)?;
                pg::io::input_in(&self.present.shared(), to, &text.unwrap_or_default(), &self.settings)?
            }
        })
    }

    fn convert_in_place(&self, value: &mut Value, from: u32, to: u32) -> SqlResult<()> {
        *value = self.convert(std::mem::replace(value, Value::Null), from, to)?;
        Ok(())
    }

    /// Returns the types of the bounds of two range or multirange types.
    fn bound_types(&self, old: &Type, new: &Type) -> Option<(u32, u32)> {
        fn of(catalog: &CatalogSnapshot, ty: &Type) -> Option<u32> {
            match &ty.kind {
                TypeKind::Range(range) => Some(range.subtype),
                TypeKind::Multirange(range) => of(catalog, &*catalog.type_of(*range)?),
                _ => None,
            }
        }
        of(&self.past, old).zip(of(&self.present, new))
    }

    fn convert_fields(&self, mut values: Vec<Value>, old: &Type, new: &Type) -> SqlResult<Value> {
        let is_same = old.oid == new.oid;
        if !is_same {
            self.check_same_fields(old, new)?;
        }
        let fields = self.past.fields(old.oid).zip(self.present.fields(new.oid));
        let (old_fields, new_fields) = fields.ok_or_else(|| SqlError::internal("a row type has no fields"))?;

        let mut converted = Vec::with_capacity(new_fields.columns.len());
        for field in &new_fields.columns {
            let mut earlier = old_fields.columns.iter().zip(&mut values);
            let source =
                earlier.find(|(old, _)| if is_same { old.number == field.number } else { old.name == field.name });
            converted.push(match source {
                Some((old, value)) => self.convert(std::mem::replace(value, Value::Null), old.ty, field.ty)?,
                None => Value::Null,
            });
        }

        let types = new_fields.columns.iter().map(|field| field.ty).collect();
        Ok(Value::Record(Box::new(Record::new(types, converted))))
    }
}

fn type_in(catalog: &CatalogSnapshot, oid: u32) -> SqlResult<Arc<Type>> {
    catalog.type_of(oid).ok_or_else(|| SqlError::internal("a value of the past has no type"))
}
