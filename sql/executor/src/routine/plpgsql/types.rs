//! Values with their types, the fields of rows, and the casts of assignments (manual, 43.5.1).

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::Arc};

use pg::{
    Column, Record, Result, Statement, Value,
    catalog::{Attribute, Relation},
    column_definitions::ResultColumn,
    eval::{self, RowEnvironment, Scalar},
    kernel, oid, pg_error,
};

use crate::routine::{data_type, frame::CallFrame};

/// The lowest oid that `initdb` assigns. No type below it is a domain.
const FIRST_INITDB_OID: u32 = 10_000;

#[derive(Clone, Debug)]
pub(super) struct TypedValue {
    pub value: Value,
    pub oid: u32,
    pub type_mod: i32,
}

impl TypedValue {
    /// A NULL whose cast to a domain checks the domain's constraints.
    pub(super) const NULL: TypedValue = TypedValue::new(Value::Null, oid::TEXT);

    pub(super) const fn new(value: Value, oid: u32) -> Self {
        TypedValue { value, oid, type_mod: -1 }
    }

    pub(super) fn fields(row: Record) -> impl Iterator<Item = TypedValue> {
        row.values.into_iter().zip(row.types).map(|(value, field_type)| TypedValue::new(value, field_type))
    }
}

/// A row type, or the columns of a query.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RowShape {
    /// `record` for a row without a named type.
    pub oid: u32,
    pub fields: Vec<ResultColumn>,
    /// The oid of each field's collation, or 0. Empty if all fields follow their types.
    collations: Vec<u32>,
    /// The names that a row without a named type carries.
    anonymous_record_field_names: Option<Arc<[String]>>,
}

impl RowShape {
    pub(super) fn new(oid: u32, fields: Vec<ResultColumn>) -> Rc<Self> {
        RowShape::from_fields_and_collations(oid, fields, Vec::new())
    }

    fn from_fields_and_collations(oid: u32, fields: Vec<ResultColumn>, collations: Vec<u32>) -> Rc<Self> {
        let names = (oid == oid::RECORD).then(|| fields.iter().map(|field| field.name.clone()).collect());
        Rc::new(RowShape { oid, fields, collations, anonymous_record_field_names: names })
    }

    pub(super) fn of_result(statement: &Statement) -> Rc<Self> {
        let field = |column: Column| ResultColumn { name: column.name, oid: column.oid, type_mod: column.type_mod };
        let fields = Vec::from_iter(statement.columns().into_iter().map(field));
        let collations =
            (0..fields.len()).map(|index| statement.collation(index).map_or(0, |collation| collation.oid)).collect();
        RowShape::from_fields_and_collations(oid::RECORD, fields, collations)
    }

    /// Returns the shape of a relation's row type.
    pub(super) fn of_relation(relation: &Relation) -> Rc<Self> {
        let field =
            |column: &Attribute| ResultColumn { name: column.name.clone(), oid: column.ty, type_mod: column.typmod };
        let collations = relation.columns.iter().map(|column| column.collation).collect();
        RowShape::from_fields_and_collations(
            relation.row_type,
            relation.columns.iter().map(field).collect(),
            collations,
        )
    }

    /// Returns the oid of the collation of the field at this position, or 0 for that of its type.
    pub(super) fn collation(&self, position: usize) -> u32 {
        self.collations.get(position).copied().unwrap_or(0)
    }

    /// Returns the shape of a row of the type `type_oid`. Fields without a name are `f1`, `f2` and so on.
    pub(super) fn of_row(frame: &CallFrame<'_>, type_oid: u32, row: &Record) -> Result<Rc<Self>> {
        let named_shape = if type_oid == oid::RECORD { None } else { Some(RowShape::of_type(frame, type_oid)?) };
        if let Some(named_shape) = named_shape.filter(|named_shape| named_shape.fields.len() == row.values.len()) {
            return Ok(named_shape);
        }

        let field = |(index, field_type): (usize, &u32)| ResultColumn {
            name: row
                .names
                .as_ref()
                .and_then(|names| names.get(index).cloned())
                .unwrap_or_else(|| format!("f{}", index + 1)),
            oid: if *field_type == oid::UNKNOWN { oid::TEXT } else { *field_type },
            type_mod: -1,
        };
        Ok(RowShape::new(oid::RECORD, row.types.iter().enumerate().map(field).collect()))
    }

    /// Returns the shape of a composite type, or of a domain over one.
    pub(super) fn of_type(frame: &CallFrame<'_>, type_oid: u32) -> Result<Rc<Self>> {
        let view = frame.analysis_context();
        if let Some(cached) = view.types.row_shapes_by_type.borrow().get(&type_oid) {
            return Ok(Rc::clone(cached));
        }

        let unknown_type = || pg_error!(UNDEFINED_OBJECT, "type with OID {type_oid} does not exist");
        let shape = RowShape::of_relation(&*view.catalog.fields(type_oid).ok_or_else(unknown_type)?);
        view.types.row_shapes_by_type.borrow_mut().insert(type_oid, Rc::clone(&shape));
        Ok(shape)
    }

    pub(super) fn make_row(&self, values: Vec<Value>) -> Value {
        let types = self.fields.iter().map(|field| field.oid).collect();
        Value::Record(Box::new(Record { types, values, names: self.anonymous_record_field_names.clone() }))
    }

    pub(super) fn null_values(&self) -> Vec<Value> {
        vec![Value::Null; self.fields.len()]
    }

    /// Pairs the values of a row with the types of their fields.
    pub(super) fn typed_values(&self, values: impl IntoIterator<Item = Value>) -> impl Iterator<Item = TypedValue> {
        let typed =
            |(value, field): (Value, &ResultColumn)| TypedValue { value, oid: field.oid, type_mod: field.type_mod };
        values.into_iter().zip(&self.fields).map(typed)
    }

    /// Builds a row of this shape by casting values in order. Missing ones are NULL, and extra ones are ignored.
    pub(super) fn cast_row(
        &self,
        frame: &CallFrame<'_>,
        mut values: impl Iterator<Item = TypedValue>,
    ) -> Result<Value> {
        let cast_field =
            |field: &ResultColumn| cast(frame, values.next().unwrap_or(TypedValue::NULL), field.oid, field.type_mod);
        Ok(self.make_row(self.fields.iter().map(cast_field).collect::<Result<_>>()?))
    }
}

/// The source type, the target type and the target's modifier.
type CastKey = (u32, u32, i32);

/// The row types and casts that have been looked up in one version of the catalog.
#[derive(Default)]
pub(in crate::routine) struct TypeCache {
    row_shapes_by_type: RefCell<BTreeMap<u32, Rc<RowShape>>>,
    /// The expression that casts `$1`.
    cast_expressions: RefCell<BTreeMap<CastKey, Scalar>>,
}

/// Casts a value as an assignment does: by SQL's assignment cast, or else through its text. Rows are cast field by
/// field.
#[inline]
pub(super) fn cast(frame: &CallFrame<'_>, typed: TypedValue, to: u32, type_mod: i32) -> Result<Value> {
    if typed.oid == to && (type_mod < 0 || type_mod == typed.type_mod) {
        return Ok(typed.value);
    }
    match typed.value {
        // A built-in type is no domain, so no constraint can reject NULL.
        Value::Null if to < FIRST_INITDB_OID => Ok(Value::Null),
        Value::Int2(_) | Value::Int4(_) | Value::Int8(_)
            if matches!(typed.oid, oid::INT2 | oid::INT4 | oid::INT8)
                && let Some(value) = typed.value.as_i64().and_then(|number| eval::integer_value(number, to)) =>
        {
            Ok(value)
        }
        _ => cast_slow_path(frame, typed, to, type_mod),
    }
}

/// Reads a string constant as a value of the type that it is assigned to, like the analyser. The constraints of a
/// domain are not checked.
pub(super) fn parse_literal_as_type(
    frame: &CallFrame<'_>,
    text: &str,
    (to, type_mod): (u32, i32),
) -> Result<TypedValue> {
    let runtime = frame.expression_runtime();
    runtime.activate();

    let (base, type_mod) = data_type::base_type_and_typmod(to, type_mod);
    // As in PostgreSQL, only `interval` needs its modifier for input. The cast below applies that of other types.
    let value = runtime.input(base, text, if base == oid::INTERVAL { type_mod } else { -1 });
    let value = value.map_err(|error| error.at(0))?;
    Ok(TypedValue { value: cast(frame, TypedValue::new(value, base), base, type_mod)?, oid: base, type_mod })
}

/// The general case of [`cast`], for rows, domains and conversions that need a cast expression.
fn cast_slow_path(frame: &CallFrame<'_>, typed: TypedValue, to: u32, type_mod: i32) -> Result<Value> {
    let runtime = frame.expression_runtime();
    runtime.activate();

    let from = if typed.oid == oid::UNKNOWN { oid::TEXT } else { typed.oid };
    let base = data_type::base(to);
    let value = match typed.value {
        Value::Null if base == to => return Ok(Value::Null),
        Value::Record(row) if to == oid::RECORD => {
            let shape = RowShape::of_row(frame, from, &row)?;
            return Ok(RowShape::new(oid::RECORD, shape.fields.clone()).make_row(row.values));
        }
        // A row of another type is cast field by field, and then to the domain, if there is one.
        Value::Record(row) if data_type::is_composite(base) && data_type::base(from) != base => {
            let row = RowShape::of_type(frame, base)?.cast_row(frame, TypedValue::fields(*row))?;
            return cast(frame, TypedValue::new(row, base), to, type_mod);
        }
        value => value,
    };

    // The cast's built-in functions must be able to look up both types, which may be user-defined.
    kernel::register_type(from);
    kernel::register_type(to);
    let expression = cast_expression(frame, (from, to, type_mod))?;
    expression.eval(&mut RowEnvironment::new(&[], std::slice::from_ref(&value), &runtime))
}

/// Returns the expression that casts `$1` as `key` says, from the cache if it is there.
fn cast_expression(frame: &CallFrame<'_>, key: CastKey) -> Result<Scalar> {
    let view = frame.analysis_context();
    let (from, to, type_mod) = key;
    if let Some(cast) = view.types.cast_expressions.borrow().get(&key) {
        return Ok(cast.clone());
    }

    let session = frame.session_snapshot();
    let cast = Scalar::new(frame.analyzer(&view, &session).procedural_cast(from, to, type_mod)?);
    view.types.cast_expressions.borrow_mut().insert(key, cast.clone());
    Ok(cast)
}
