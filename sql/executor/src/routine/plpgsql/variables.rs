//! Reads and assigns variables, their fields and their elements (manual, 43.5.1).

use std::rc::Rc;

use pg::{
    Array, ArrayDim, Error, Result, SqlState, Value,
    eval::{RowEnvironment, Scalar, copy_of, overwrite},
    oid, pg_bail, pg_error,
    tree::{self, Expr, ExprKind},
};
use plpgsql::{
    Destination, ExtraCheck, Host, Item, Level, Report, Sql, SqlMode, Step, Subscript, Target, TypeClass, VariableId,
};

use super::{
    FunctionCall,
    query::{ARRAY_CAT_OID, ParameterizedQuery, is_oid_alias_type, with_sql_error_context},
    syntax::plpgsql_report_to_error,
    types::{RowShape, TypedValue, cast, parse_literal_as_type},
};
use crate::routine::data_type;

const NOT_A_ROW_MESSAGE: &str = "cannot assign non-composite value to a record variable";

fn is_hstore(type_oid: u32) -> bool {
    pg::types::is_of_extension(type_oid) && pg::catalog::type_of(type_oid).is_some_and(|row| row.name == "hstore")
}

/// A row of a query.
pub(super) struct QueryResultRow {
    pub shape: Rc<RowShape>,
    pub values: Vec<Value>,
}

fn type_mismatch_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, message)
}

/// Converts a value to an array element, where NULL is `None`.
fn to_array_element(value: Value) -> Option<Value> {
    Some(value).filter(|value| !value.is_null())
}

/// Appends `elements` to an array of one dimension. Returns `false`, and leaves both as they are, if the array has
/// another form or would end beyond the highest subscript. Fails with 53200 if there is no memory for it to grow.
fn append_elements(array: &mut Array<Value>, elements: &mut Vec<Option<Value>>) -> Result<bool> {
    let [ArrayDim { len, lower }] = &mut array.dims[..] else { return Ok(false) };
    let new_len = i32::try_from(elements.len()).ok().and_then(|count| len.checked_add(count));
    let Some(new_len) = new_len.filter(|new_len| lower.checked_add(*new_len).is_some()) else { return Ok(false) };

    if new_len as usize > array.values.capacity() {
        pg::interrupt::allocate((new_len as usize).max(2 * array.values.len()) * size_of::<Value>())?;
    }
    *len = new_len;
    array.values.append(elements);
    Ok(true)
}

/// Returns the position in `array.values` of the element at `subscripts`; `None` if the array has no such element.
fn element_offset(array: &Array<Value>, subscripts: &[i32]) -> Option<usize> {
    if array.dims.len() != subscripts.len() {
        return None;
    }
    array.dims.iter().zip(subscripts).try_fold(0, |offset, (dimension, subscript)| {
        let step = subscript.checked_sub(dimension.lower).filter(|step| (0..dimension.len).contains(step))?;
        Some(offset * dimension.len as usize + step as usize)
    })
}

impl FunctionCall<'_, '_> {
    /// Returns the type and the type modifier of a variable's current value.
    pub(super) fn variable_type(&self, id: VariableId) -> (u32, i32) {
        let declared = self.function.program.variables[id].data_type;
        match (declared.class, &self.variable_row_shapes[id]) {
            (TypeClass::Record | TypeClass::Any, Some(shape)) => (shape.oid, -1),
            (TypeClass::Composite, _) => (declared.oid, -1),
            _ => (declared.oid, declared.modifier),
        }
    }

    /// Returns a copy of a variable's value. Fails like [`copy_of`].
    pub(super) fn variable_value(&self, id: VariableId) -> Result<TypedValue> {
        let (oid, type_mod) = self.variable_type(id);
        Ok(TypedValue { value: copy_of(&self.variable_values[id])?, oid, type_mod })
    }

    /// Returns the shape of a variable that has fields. Fails with 55000 for a record that has no value yet.
    pub(super) fn variable_row_shape(&self, id: VariableId) -> Result<&Rc<RowShape>> {
        self.variable_row_shapes[id].as_ref().ok_or_else(|| {
            let message = format!("record \"{}\" is not assigned yet", self.function.program.variables[id].name);
            Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail("The tuple structure of a not-yet-assigned record is indeterminate.")
        })
    }

    /// Returns the shape of a variable and the position of a field in it. Fails like
    /// [`FunctionCall::variable_row_shape`], and with 42703 for an unknown field.
    pub(super) fn find_record_field(&self, id: VariableId, name: &str) -> Result<(&Rc<RowShape>, usize)> {
        let variable = &self.function.program.variables[id].name;
        let shape = self.variable_row_shape(id)?;
        match shape.fields.iter().position(|field| field.name == name) {
            Some(position) => Ok((shape, position)),
            None => Err(pg_error!(UNDEFINED_COLUMN, "record \"{variable}\" has no field \"{name}\"")),
        }
    }

    /// Assigns a whole variable.
    #[inline]
    pub(super) fn assign_variable(&mut self, id: VariableId, typed: TypedValue) -> Result<()> {
        let variable = &self.function.program.variables[id];
        let declared = variable.data_type;
        if declared.class != TypeClass::Scalar || variable.is_not_null {
            return self.assign_composite_or_not_null_variable(id, typed);
        }
        overwrite(&mut self.variable_values[id], cast(self.frame, typed, declared.oid, declared.modifier)?);
        Ok(())
    }

    /// Assigns a whole variable that has a shape, or is declared NOT NULL.
    #[inline(never)]
    fn assign_composite_or_not_null_variable(&mut self, id: VariableId, typed: TypedValue) -> Result<()> {
        let frame = self.frame;
        let function = self.function;
        let variable = &function.program.variables[id];
        let declared = variable.data_type;

        let (value, shape) = match (declared.class, typed.value) {
            (TypeClass::Scalar, value) => {
                (cast(frame, TypedValue { value, ..typed }, declared.oid, declared.modifier)?, None)
            }
            (TypeClass::Composite, value) => {
                let shape = RowShape::of_type(frame, declared.oid)?;
                (cast(frame, TypedValue { value, ..typed }, declared.oid, -1)?, Some(shape))
            }
            (TypeClass::Any, value) => {
                // Such a variable takes any value. Its shape only records the value's type.
                let current_shape = self.variable_row_shapes[id].clone().filter(|shape| shape.oid == typed.oid);
                (value, current_shape.or_else(|| Some(RowShape::new(typed.oid, Vec::new()))))
            }
            (TypeClass::Record, Value::Null) => (Value::Null, None),
            (TypeClass::Record, Value::Record(row)) => {
                let shape = RowShape::of_row(frame, typed.oid, &row)?;
                (shape.make_row(row.values), Some(shape))
            }
            // A record that holds a named row type can take another value by a cast to that type.
            (TypeClass::Record, value)
                if let Some(shape) =
                    self.variable_row_shapes[id].clone().filter(|candidate| candidate.oid != oid::RECORD) =>
            {
                (cast(frame, TypedValue { value, ..typed }, shape.oid, -1)?, Some(shape))
            }
            (TypeClass::Record, _) => return Err(type_mismatch_error(NOT_A_ROW_MESSAGE)),
        };

        if variable.is_not_null && value.is_null() {
            let message = format!("null value cannot be assigned to variable \"{}\" declared NOT NULL", variable.name);
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }

        self.variable_values[id] = value;
        self.variable_row_shapes[id] = shape;
        Ok(())
    }

    /// Assigns a variable or a part of it. A field or an element is changed in place, unless a domain must check the
    /// whole value first. After an error the variable is unchanged.
    #[inline]
    pub(super) fn assign_target(&mut self, target: &Target, new: TypedValue) -> Result<()> {
        if target.path.is_empty() {
            self.assign_variable(target.variable, new)
        } else {
            self.assign_field_or_subscript(target, new)
        }
    }

    /// Assigns a field, an element or a slice of a variable. A single field or element is changed in place.
    #[inline(never)]
    fn assign_field_or_subscript(&mut self, target: &Target, new: TypedValue) -> Result<()> {
        let id = target.variable;
        let (variable_type, type_mod) = self.variable_type(target.variable);
        let (is_domain, element_type) = self.function.is_domain_and_element_oid(variable_type);

        match &target.path[..] {
            [Step::Field(name)] if !is_domain && self.function.program.variables[id].data_type.is_row() => {
                let (shape, position) =
                    self.find_record_field(id, name).map(|(shape, position)| (Rc::clone(shape), position))?;
                let value = cast(self.frame, new, shape.fields[position].oid, shape.fields[position].type_mod)?;
                // Assigning a field of a NULL row first makes it a row of NULLs.
                if self.variable_values[id].is_null() {
                    self.variable_values[id] = shape.make_row(shape.null_values());
                }
                if let Value::Record(row) = &mut self.variable_values[id]
                    && let Some(field) = row.values.get_mut(position)
                {
                    *field = value;
                }
                Ok(())
            }
            [Step::Subscripts(subscripts)]
                if !is_domain
                    && element_type != 0
                    && let [Subscript { upper: Some(index), is_slice: false, .. }] = &subscripts[..] =>
            {
                let index = self.eval_subscript(index)?;
                let value = cast(self.frame, new, element_type, type_mod)?;
                self.assign_array_element(id, &[index], value)
            }
            [Step::Subscripts(subscripts), rest @ ..]
                if !is_domain && element_type != 0 && subscripts.iter().all(|subscript| !subscript.is_slice) =>
            {
                let indexes = subscripts.iter().filter_map(|subscript| subscript.upper.as_ref());
                let indexes = indexes.map(|index| self.eval_subscript(index)).collect::<Result<Vec<_>>>()?;
                let old = match &self.variable_values[id] {
                    Value::Array(array) => element_offset(array, &indexes).and_then(|at| array.values[at].clone()),
                    _ => None,
                };

                let old = TypedValue { value: old.unwrap_or(Value::Null), oid: element_type, type_mod };
                let value = self.replace_at_path(old, None, rest, new)?;
                self.assign_array_element(id, &indexes, value)
            }
            path => {
                // An unassigned record or an unknown field is reported with the variable's name.
                if let Some(Step::Field(name)) = path.first()
                    && (self.variable_row_shapes[id].is_some() || variable_type == oid::RECORD)
                {
                    self.find_record_field(id, name)?;
                }
                let value =
                    self.replace_at_path(self.variable_value(id)?, self.variable_row_shapes[id].clone(), path, new)?;
                self.variable_values[id] = value;
                Ok(())
            }
        }
    }

    /// Assigns the element at `subscripts` of the array in a variable, in place.
    fn assign_array_element(&mut self, id: VariableId, subscripts: &[i32], value: Value) -> Result<()> {
        let element = to_array_element(value);
        let Value::Array(array) = &mut self.variable_values[id] else {
            self.variable_values[id] = Value::Array(Box::new(Array::empty().set_element(subscripts, element)?));
            return Ok(());
        };

        match element_offset(array, subscripts) {
            Some(offset) => array.values[offset] = element,
            None => pg::eval::assign_element(array, subscripts, element)?,
        }
        Ok(())
    }

    /// Appends the array `tail` to the array in a variable, in place if both have one dimension.
    fn extend_array_variable(&mut self, id: VariableId, mut tail: Value) -> Result<()> {
        if let Value::Array(array) = &mut self.variable_values[id]
            && let Value::Array(tail) = &mut tail
            && tail.dims.len() <= 1
            && append_elements(array, &mut tail.values)?
        {
            return Ok(());
        }

        let (array_type, _) = self.variable_type(id);
        let operands = [self.variable_values[id].clone(), tail];
        let operands = Vec::from(operands.map(|value| Expr::new(ExprKind::Const(value), array_type)));
        let concatenation = Scalar::new(Expr::call(ARRAY_CAT_OID, operands, array_type));
        let array = concatenation.eval(&mut RowEnvironment::new(&[], &[], &self.frame.expression_runtime()))?;
        self.variable_values[id] = array;
        Ok(())
    }

    /// Runs an assignment. `a := array_append(a, x)` and `a := a || x` extend the array in place.
    pub(super) fn run_assignment(&mut self, target: &Target, expression: &Sql) -> Result<()> {
        let id = target.variable;
        let declared = self.function.program.variables[target.variable].data_type;
        // A wrong field is reported before the expression runs.
        if let Some(Step::Field(name)) = target.path.first()
            && declared.is_row()
        {
            self.find_record_field(id, name)
                .map_err(|error| error.with_context(expression.mode.describe(&expression.text)))?;
        }

        if declared.class == TypeClass::Composite && expression.mode != SqlMode::Assignment {
            // Only an assignment statement casts other values to a row, and a declaration does not.
            return match self.value_of_expression(expression)? {
                row @ TypedValue { value: Value::Null | Value::Record(_), .. } => self.assign_variable(id, row),
                _ => Err(type_mismatch_error(NOT_A_ROW_MESSAGE)),
            };
        }

        if let Some(source) = expression.variable {
            return self.assign_target(target, self.variable_value(source)?);
        }

        let bound = self.analysed_expression(expression)?;
        // The shortcut for integer arithmetic.
        if target.path.is_empty()
            && declared.class == TypeClass::Scalar
            && let Some(value) = self.try_eval_as_integer(&bound, declared.oid)
        {
            overwrite(&mut self.variable_values[id], value);
            return Ok(());
        }

        // The shortcut for appending to the assigned array itself.
        if let Some((array_variable, appended)) = &bound.append
            && *array_variable == id
            && target.path.is_empty()
            && declared.modifier < 0
            && let Value::Array(array) = &self.variable_values[id]
            && let [ArrayDim { len, lower }] = array.dims[..]
            && let Some(index) = lower.checked_add(len)
        {
            let value = self.eval_simple_expression(appended, &bound)?;
            if appended.expr().ty == self.variable_type(id).0 {
                return self.extend_array_variable(id, value);
            }
            return self.assign_array_element(id, &[index], value);
        }

        let value = match bound.literal {
            Some(_) => self.value_of_literal(target, expression, &bound)?,
            None => self.value_of_query(expression, &bound)?,
        };
        self.assign_target(target, value)
    }

    /// Returns the value of an assignment's string constant. As in PostgreSQL it is read only once, so `'now'` stays
    /// the time of the first assignment.
    #[inline(never)]
    fn value_of_literal(&self, target: &Target, sql: &Sql, bound: &ParameterizedQuery) -> Result<TypedValue> {
        let declared = self.function.program.variables[target.variable].data_type;
        let target_type = match &target.path[..] {
            [] if declared.class == TypeClass::Scalar => Some((declared.oid, declared.modifier)),
            [Step::Field(name)] if declared.is_row() => {
                let (shape, position) = self.find_record_field(target.variable, name)?;
                Some((shape.fields[position].oid, shape.fields[position].type_mod))
            }
            _ => None,
        };

        let Some(((text, cached_value), target_type)) = bound.literal.as_ref().zip(target_type) else {
            return self.value_of_query(sql, bound);
        };
        if let Some(value) = cached_value.get() {
            return Ok(value.clone());
        }

        let locate = |error: Error| {
            let position = error.position().map(|_| sql.offset_in_text(0));
            error.with_position(position)
        };
        let value = with_sql_error_context(sql.mode, &sql.text, || {
            parse_literal_as_type(self.frame, text, target_type).map_err(locate)
        })?;
        // The name of an object is read each time, because the object may be dropped and created again.
        Ok(if is_oid_alias_type(target_type.0) { value } else { cached_value.get_or_init(|| value).clone() })
    }

    fn eval_subscript(&self, expression: &Sql) -> Result<i32> {
        match cast(self.frame, self.value_of_expression(expression)?, oid::INT4, -1)? {
            Value::Int4(index) => Ok(index),
            _ => Err(pg_error!(NULL_VALUE_NOT_ALLOWED, "array subscript in assignment must not be null")),
        }
    }

    /// Returns `old` with the part at `path` replaced by `new`. `shape` has the fields of `old`, if they are known.
    fn replace_at_path(
        &self,
        old: TypedValue,
        shape: Option<Rc<RowShape>>,
        path: &[Step],
        new: TypedValue,
    ) -> Result<Value> {
        let TypedValue { value, oid: old_type, type_mod } = old;
        let Some((step, rest)) = path.split_first() else { return cast(self.frame, new, old_type, type_mod) };
        let (base, base_mod) = data_type::base_type_and_typmod(old_type, type_mod);

        let value = match step {
            Step::Field(name) => {
                let refuse = |reason: &str| format!("cannot assign to field \"{name}\" because {reason}");
                let shape = match shape {
                    Some(shape) => shape,
                    None if data_type::is_composite(base) => RowShape::of_type(self.frame, base)?,
                    None => {
                        return Err(type_mismatch_error(refuse(&format!(
                            "type {} is not composite",
                            data_type::name(old_type)
                        ))));
                    }
                };
                let Some(position) = shape.fields.iter().position(|field| field.name == *name) else {
                    let reason = format!("there is no such column in data type {}", data_type::name(old_type));
                    return Err(Error::new(SqlState::UNDEFINED_COLUMN, refuse(&reason)));
                };

                let mut values = if let Value::Record(row) = value { row.values } else { Vec::new() };
                values.resize(shape.fields.len(), Value::Null);
                let value = std::mem::replace(&mut values[position], Value::Null);
                let field =
                    TypedValue { value, oid: shape.fields[position].oid, type_mod: shape.fields[position].type_mod };
                values[position] = self.replace_at_path(field, None, rest, new)?;
                shape.make_row(values)
            }
            Step::Subscripts(subscripts) if rest.is_empty() && (base == oid::JSONB || is_hstore(base)) => {
                self.replace_in_jsonb_or_hstore(value, base, subscripts, new)?
            }
            Step::Subscripts(subscripts) => {
                self.replace_in_array(TypedValue { value, oid: base, type_mod: base_mod }, subscripts, rest, new)?
            }
        };

        // The cast back to the original type checks the constraints of a domain.
        cast(self.frame, TypedValue { value, oid: base, type_mod: base_mod }, old_type, type_mod)
    }

    /// Returns the array `old` with the element or slice at `subscripts` replaced. `rest` is the path within that part.
    fn replace_in_array(
        &self,
        old: TypedValue,
        subscripts: &[Subscript],
        rest: &[Step],
        new: TypedValue,
    ) -> Result<Value> {
        let element_type = pg::catalog::type_of(old.oid).map_or(0, |row| row.element);
        if element_type == 0 {
            let name = data_type::name(old.oid);
            return Err(type_mismatch_error(format!(
                "cannot subscript type {name} because it does not support subscripting"
            )));
        }

        let constant = |value: Value, type_oid: u32| Expr::new(ExprKind::Const(value), type_oid);
        let eval_bound = |bound: &Option<Sql>| -> Result<Option<Expr>> {
            let index = bound.as_ref().map(|bound| self.eval_subscript(bound)).transpose()?;
            Ok(index.map(|index| constant(Value::Int4(index), oid::INT4)))
        };
        let mut lower = Vec::new();
        let mut upper = Vec::new();
        for subscript in subscripts {
            // As in PostgreSQL, a plain subscript `n` among slices means `1:n`.
            if subscript.is_slice {
                lower.push(eval_bound(&subscript.lower)?);
            } else {
                lower.push(Some(constant(Value::Int4(1), oid::INT4)));
            }
            upper.push(eval_bound(&subscript.upper)?);
        }

        let is_slice = subscripts.iter().any(|subscript| subscript.is_slice);
        let container = constant(old.value, old.oid);
        let part_type = if is_slice { old.oid } else { element_type };
        // Build the SQL subscript expression over constants, so that SQL's own rules for arrays apply.
        let mut access = tree::Subscript { container, upper, lower: is_slice.then_some(lower), assign: None };
        let evaluate = |access: tree::Subscript, type_oid: u32| {
            let expression = Scalar::new(Expr::new(ExprKind::Subscript(Box::new(access)), type_oid));
            expression.eval(&mut RowEnvironment::new(&[], &[], &self.frame.expression_runtime()))
        };

        // The old part is needed only if the path goes on inside of it.
        let value = if rest.is_empty() { Value::Null } else { evaluate(access.clone(), part_type)? };
        let value =
            self.replace_at_path(TypedValue { value, oid: part_type, type_mod: old.type_mod }, None, rest, new)?;
        access.assign = Some(constant(value, part_type));
        evaluate(access, old.oid)
    }

    /// Assigns an element of a `jsonb` or `hstore` value (manual, 8.14.5). A NULL value counts as an empty one.
    fn replace_in_jsonb_or_hstore(
        &self,
        old: Value,
        container: u32,
        subscripts: &[Subscript],
        new: TypedValue,
    ) -> Result<Value> {
        let is_json = container == oid::JSONB;
        if !is_json && !matches!(subscripts, [Subscript { is_slice: false, .. }]) {
            pg_bail!(FEATURE_NOT_SUPPORTED, "hstore allows only one subscript");
        }

        let constant = |value, type_oid| Expr::constant(value, type_oid, -1, None);
        let mut upper = Vec::new();
        for subscript in subscripts {
            let Subscript { upper: Some(key), is_slice: false, .. } = subscript else {
                return Err(type_mismatch_error("jsonb subscript does not support slices"));
            };
            let key = self.value_of_expression(key)?;
            // In `jsonb` an integer subscript selects an array element. Any other is a key.
            let key_type = if is_json && key.value.as_i64().is_some() { oid::INT4 } else { oid::TEXT };
            upper.push(Some(constant(cast(self.frame, key, key_type, -1)?, key_type)));
        }

        let part_type = if is_json { oid::JSONB } else { oid::TEXT };
        let assign = Some(constant(cast(self.frame, new, part_type, -1)?, part_type));
        let access = tree::Subscript { container: constant(old, container), upper, lower: None, assign };
        let assignment = Scalar::new(Expr::new(ExprKind::Subscript(Box::new(access)), container));
        assignment.eval(&mut RowEnvironment::new(&[], &[], &self.frame.expression_runtime()))
    }

    /// Assigns a row whose columns are `shape`.
    pub(super) fn assign_row_values(
        &mut self,
        destination: &Destination,
        shape: &Rc<RowShape>,
        values: impl IntoIterator<Item = Value>,
    ) -> Result<()> {
        let id = match destination {
            Destination::List(targets) => {
                self.check_multi_assignment(shape.fields.len(), targets.len())?;
                return self.assign_target_list(targets, shape.typed_values(values));
            }
            Destination::Row(id) => *id,
        };

        let declared = self.function.program.variables[id].data_type;
        if declared.class == TypeClass::Composite {
            let declared_shape = RowShape::of_type(self.frame, declared.oid)?;
            self.check_multi_assignment(shape.fields.len(), declared_shape.fields.len())?;
            let row = declared_shape.cast_row(self.frame, shape.typed_values(values))?;
            // The variable's type is a domain, whose constraints `assign_variable` checks.
            if declared_shape.oid != declared.oid {
                return self.assign_variable(id, TypedValue::new(row, declared_shape.oid));
            }
            self.variable_values[id] = row;
            self.variable_row_shapes[id] = Some(declared_shape);
            return Ok(());
        }

        // A record takes the row's shape. If it has that shape already, as in a loop, its row is reused.
        match &mut self.variable_values[id] {
            Value::Record(row) if self.variable_row_shapes[id].as_ref() == Some(shape) => {
                for (field, value) in row.values.iter_mut().zip(values) {
                    overwrite(field, value);
                }
            }
            variable => {
                *variable = shape.make_row(values.into_iter().collect());
                self.variable_row_shapes[id] = Some(Rc::clone(shape));
            }
        }
        Ok(())
    }

    /// Applies the extra check `strict_multi_assignment` to an assignment of `columns` values to `targets` variables.
    fn check_multi_assignment(&self, columns: usize, targets: usize) -> Result<()> {
        const STRICT_MULTI_ASSIGNMENT_CHECK: &str = "strict_multi_assignment";
        if columns == targets {
            return Ok(());
        }
        let Some(check) = self.extra_check(STRICT_MULTI_ASSIGNMENT_CHECK) else { return Ok(()) };

        let setting = if check == ExtraCheck::Error { "extra_errors" } else { "extra_warnings" };
        let message = "number of source and target fields in assignment does not match";
        let report = Report::new(SqlState::DATATYPE_MISMATCH.as_str(), message)
            .with(Item::Detail, format!("{STRICT_MULTI_ASSIGNMENT_CHECK} check of {setting} is active."))
            .with(Item::Hint, "Make sure the query returns the exact list of columns.");
        if check == ExtraCheck::Error {
            return Err(plpgsql_report_to_error(report));
        }

        let report = report.with(Item::Stack, plpgsql::call_stack());
        // As in PostgreSQL, there is a warning for each target without a value, or one for all surplus values.
        for _ in 0..targets.saturating_sub(columns).max(1) {
            self.notify(Level::Warning, report.clone())?;
        }
        Ok(())
    }

    /// Assigns `values` to `targets` in order. Missing values are NULL, and extra ones are ignored.
    fn assign_target_list(&mut self, targets: &[Target], mut values: impl Iterator<Item = TypedValue>) -> Result<()> {
        for target in targets {
            self.assign_target(target, values.next().unwrap_or(TypedValue::NULL))?;
        }
        Ok(())
    }

    /// Assigns the loop variables of FOREACH.
    pub(super) fn assign_foreach_element(&mut self, destination: &Destination, element: TypedValue) -> Result<()> {
        match (destination, element) {
            (Destination::Row(id), element) => self.assign_variable(*id, element),
            (Destination::List(targets), element) if targets.len() == 1 => self.assign_target(&targets[0], element),
            (Destination::List(targets), TypedValue { value: Value::Null, .. }) => {
                self.assign_target_list(targets, std::iter::empty())
            }
            (Destination::List(targets), TypedValue { value: Value::Record(row), .. }) => {
                self.assign_target_list(targets, TypedValue::fields(*row))
            }
            _ => Err(type_mismatch_error("cannot assign non-composite value to a row variable")),
        }
    }

    /// Splits the array of FOREACH into elements, or into slices of `slice` dimensions (manual, 43.6.7).
    pub(super) fn split_foreach_array(
        &self,
        typed: TypedValue,
        slice: usize,
        destination: &Destination,
    ) -> Result<Vec<TypedValue>> {
        let (base_oid, type_mod) = data_type::base_type_and_typmod(typed.oid, typed.type_mod);
        let array = match typed.value {
            Value::Array(array) => *array,
            Value::Null => {
                pg_bail!(NULL_VALUE_NOT_ALLOWED, "FOREACH expression must not be null");
            }
            _ => {
                return Err(type_mismatch_error(format!(
                    "FOREACH expression must yield an array, not type {}",
                    data_type::name(base_oid)
                )));
            }
        };

        let Some(outer_dimensions) = array.dims.len().checked_sub(slice) else {
            let message = format!("slice dimension ({slice}) is out of the valid range 0..{}", array.dims.len());
            return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
        };

        // Find the loop variable's type: it must be an array exactly if slices are requested.
        let variable_type = match destination {
            Destination::List(targets) => match &targets[..] {
                [Target { variable, path }] => match path.first() {
                    Some(Step::Field(name)) => {
                        self.find_record_field(*variable, name).map(|(shape, position)| shape.fields[position].oid)?
                    }
                    _ => self.variable_type(*variable).0,
                },
                _ => oid::RECORD,
            },
            Destination::Row(_) => oid::RECORD,
        };

        // An element type of 0 means that the loop variable is no array.
        match (slice, data_type::array_element_type(variable_type)) {
            (0, 0) => {
                let oid = data_type::array_element_type(base_oid);
                Ok(array
                    .values
                    .into_iter()
                    .map(|element| TypedValue { value: element.unwrap_or(Value::Null), oid, type_mod })
                    .collect())
            }
            (0, _) => Err(type_mismatch_error("FOREACH loop variable must not be of an array type")),
            (_, 0) => Err(type_mismatch_error("FOREACH ... SLICE loop variable must be of an array type")),
            _ => {
                let dims = &array.dims[outer_dimensions..];
                let length = dims.iter().map(|dimension| dimension.len as usize).product::<usize>();
                let part = |values: &[Option<Value>]| Array { dims: dims.to_vec(), values: values.to_vec() };
                let parts = array.values.chunks(length.max(1)).map(|values| Value::Array(Box::new(part(values))));
                Ok(parts.map(|value| TypedValue { value, oid: base_oid, type_mod }).collect())
            }
        }
    }
}
