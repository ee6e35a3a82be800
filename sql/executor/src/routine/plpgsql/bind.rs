//! Variable substitution (manual, 41.11.1): the analyser asks for the names of a statement that may be variables, and
//! gets a parameter for each.

use std::{cell::RefCell, rc::Rc};

use analyzer::{Precedence, Variables};
use catalog::access::SYSTEM_COLUMNS;
use pg::{
    Error, Result, SqlState, Value,
    eval::{Operand, Scalar},
    parsed::not_yet,
    tree::{Expr, ExprKind},
    trigger_functions::SystemColumns,
};
use plpgsql::{Scope, TypeClass, VariableConflict, VariableId};

use super::{FunctionCall, types::RowShape};
use crate::routine::data_type;

/// The position that stands for a system column of a trigger's row OLD or NEW.
const SYSTEM_COLUMN_POSITION_MARKER: usize = usize::MAX;

/// The variable, or the field of one, that a parameter stands for.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct VariableParameter {
    pub variable: VariableId,
    /// The field's position at the time of analysis, and its name.
    pub field: Option<(usize, String)>,
    pub oid: u32,
    pub type_mod: i32,
    /// The oid of the collation, or 0 for that of the type.
    collation: u32,
    /// If the parameter is an element of the variable: the simple expression that reads it.
    pub element_read: Option<Scalar>,
    /// Whether the statement needs only elements of this parameter, and so gets NULL for it.
    pub is_unused: bool,
}

impl VariableParameter {
    fn new(variable: VariableId, field: Option<(usize, String)>, oid: u32, type_mod: i32, collation: u32) -> Self {
        VariableParameter { variable, field, oid, type_mod, collation, element_read: None, is_unused: false }
    }
}

/// The parameters that stand for the variables of a statement, and what their types depend on.
#[derive(Default)]
pub(super) struct VariableParamMap {
    pub parameters: Vec<VariableParameter>,
    /// The shapes that the variables had which are parameters as a whole, unless they are scalars.
    variable_row_shapes: Vec<(VariableId, Option<Rc<RowShape>>)>,
}

impl VariableParamMap {
    /// Returns whether the analysed statement suits the current types of the variables.
    #[inline]
    pub(super) fn matches_variable_types(&self, call: &FunctionCall<'_, '_>) -> bool {
        self.variable_row_shapes.iter().all(|(id, shape)| call.variable_row_shapes[*id] == *shape)
    }

    /// Adds the parameter that `read` computes from the one at the 0-based position `container`. Returns its position.
    pub(super) fn add_subscript_parameter(&mut self, container: usize, read: Scalar) -> usize {
        let Expr { ty, typmod, collation, .. } = *read.expr();
        let parameter = VariableParameter::new(self.parameters[container].variable, None, ty, typmod, collation);
        let parameter = VariableParameter { element_read: Some(read), ..parameter };

        // Equal expressions must stay equal, such as a target and its key in GROUP BY.
        if let Some(position) = self.parameters.iter().position(|other| *other == parameter) {
            return position;
        }
        self.parameters.push(parameter);
        self.parameters.len() - 1
    }

    /// Lends the field that the parameter at a 0-based position stands for, if that is as it was at the analysis.
    #[inline]
    pub(super) fn borrow_field_if_same_type<'c>(
        &self,
        position: usize,
        call: &'c FunctionCall<'_, '_>,
    ) -> Option<Operand<'c>> {
        let parameter = self.parameters.get(position)?;
        let (field_index, name) = parameter.field.as_ref()?;
        let field = call.variable_row_shapes[parameter.variable].as_ref()?.fields.get(*field_index)?;
        if field.oid != parameter.oid || field.name != *name {
            return None;
        }

        let Value::Record(row) = &call.variable_values[parameter.variable] else { return None };
        let index = call.variable_values.jsonb_lookup_index(parameter.variable);
        Some(Operand { value: row.values.get(*field_index)?, index })
    }

    /// Returns the current value of the parameter at a 0-based position. A field is found by its name. Fails with 42703
    /// if its record has lost it, and with 42804 if its type has changed since the analysis.
    #[inline]
    pub(super) fn parameter_value(&self, position: usize, call: &FunctionCall<'_, '_>) -> Result<Value> {
        let VariableParameter { variable, field, oid: analysed_oid, element_read, .. } = &self.parameters[position];
        if let Some(read) = element_read {
            return call.eval_bound_expression(read, self);
        }
        let Some((field_index, name)) = field else { return pg::eval::copy_of(&call.variable_values[*variable]) };

        // The field is usually where it was at the analysis. Otherwise it is looked up by name.
        let unchanged_shape = call.variable_row_shapes[*variable]
            .as_ref()
            .filter(|candidate| candidate.fields.get(*field_index).is_some_and(|field| field.name == *name));
        let (shape, field_index) = match unchanged_shape {
            Some(shape) => (shape, *field_index),
            None if *field_index == SYSTEM_COLUMN_POSITION_MARKER => return call.system_column_value(*variable, name),
            None => call.find_record_field(*variable, name)?,
        };

        if shape.fields[field_index].oid != *analysed_oid {
            let [now, before] = [shape.fields[field_index].oid, *analysed_oid].map(data_type::name);
            let number = position + 1;
            let message =
                format!("type of parameter {number} ({now}) does not match that when preparing the plan ({before})");
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }

        match &call.variable_values[*variable] {
            Value::Record(row) => row.values.get(field_index).map_or(Ok(Value::Null), pg::eval::copy_of),
            _ => Ok(Value::Null),
        }
    }

    /// Returns the current values of all parameters. Fails like [`VariableBinding::parameter_value`].
    pub(super) fn parameter_values(&self, call: &FunctionCall<'_, '_>) -> Result<Vec<Value>> {
        let value = |(position, parameter): (usize, &VariableParameter)| {
            if parameter.is_unused { Ok(Value::Null) } else { self.parameter_value(position, call) }
        };
        self.parameters.iter().enumerate().map(value).collect()
    }
}

/// The variables that one statement can see.
pub(super) struct VariableBinder<'c, 'a, 'b> {
    function_call: &'c FunctionCall<'a, 'b>,
    scope: Scope,
    pub binding: RefCell<VariableParamMap>,
}

impl<'c, 'a, 'b> VariableBinder<'c, 'a, 'b> {
    pub(super) fn new(call: &'c FunctionCall<'a, 'b>, scope: Scope) -> Self {
        VariableBinder { function_call: call, scope, binding: RefCell::default() }
    }

    /// Returns the reference to a variable or a field. Each gets one parameter, however often it is used.
    fn parameter_expr_for(&self, parameter: VariableParameter) -> Expr {
        let mut binding = self.binding.borrow_mut();
        let id = parameter.variable;
        // The analysis depends on the shape of a row that is used as a whole, so that is remembered.
        let is_row = self.function_call.function.program.variables[id].data_type.class != TypeClass::Scalar;
        if is_row
            && parameter.field.is_none()
            && binding.variable_row_shapes.iter().all(|(other_id, _)| *other_id != id)
        {
            binding.variable_row_shapes.push((id, self.function_call.variable_row_shapes[id].clone()));
        }

        let index = binding.parameters.iter().position(|other| *other == parameter).unwrap_or(binding.parameters.len());
        let expr = Expr::new(ExprKind::Param(index + 1), parameter.oid);
        let expr = expr.with_typmod(parameter.type_mod).with_collation(parameter.collation);
        if index == binding.parameters.len() {
            binding.parameters.push(parameter);
        }
        expr
    }
}

impl Variables for VariableBinder<'_, '_, '_> {
    fn precedence(&self) -> Precedence {
        match self.function_call.function.program.options.variable_conflict {
            VariableConflict::Error => Precedence::Neither,
            VariableConflict::UseVariable => Precedence::Variable,
            VariableConflict::UseColumn => Precedence::Column,
        }
    }

    fn named(&self, names: &[&str], is_row: bool, is_required: bool) -> Result<Option<Expr>> {
        let parts = Vec::from_iter(names.iter().copied().chain(is_row.then_some("*")));
        let Some((variable, used_names)) = self.function_call.function.program.lookup(self.scope, &parts) else {
            return Ok(None);
        };

        // What follows the variable's name can only be one field.
        let field = match names.get(used_names..) {
            Some([]) => None,
            Some([name]) if !is_row => Some(*name),
            _ => return Ok(None),
        };

        match self.function_call.variable_as_parameter(variable, field) {
            Err(_) if !is_required => Ok(None),
            parameter => Ok(Some(self.parameter_expr_for(parameter?))),
        }
    }

    fn numbered(&self, number: usize) -> Result<Option<Expr>> {
        let is_row = false;
        let is_required = true;
        self.named(&[&format!("${number}")], is_row, is_required)
    }

    fn fields(&self, parameter: usize) -> Result<Option<Vec<(String, Expr)>>> {
        // Only a parameter that stands for a whole variable can be expanded into its fields. Parameters count from 1.
        let row_parameter = self
            .binding
            .borrow()
            .parameters
            .get(parameter - 1)
            .filter(|row_parameter| row_parameter.field.is_none())
            .cloned();
        let Some(VariableParameter { variable, .. }) = row_parameter else { return Ok(None) };

        // Each field becomes a parameter of its own.
        let field_reference = |(field_index, name): (usize, &String)| {
            let shape = self.function_call.variable_row_shape(variable)?;
            let field = Some((field_index, name.clone()));
            let oid = shape.fields[field_index].oid;
            let type_mod = shape.fields[field_index].type_mod;
            let collation = shape.collation(field_index);
            Ok((
                name.clone(),
                self.parameter_expr_for(VariableParameter::new(variable, field, oid, type_mod, collation)),
            ))
        };

        let names = self.function_call.variable_row_shape(variable)?.fields.iter().map(|field| &field.name);
        names.enumerate().map(field_reference).collect::<Result<_>>().map(Some)
    }

    fn parameter_types(&self) -> Vec<u32> {
        self.binding.borrow().parameters.iter().map(|parameter| parameter.oid).collect()
    }
}

impl FunctionCall<'_, '_> {
    /// Returns a system column of OLD or NEW, which is NULL if the trigger has no such row.
    #[cold]
    fn system_column_value(&self, variable: VariableId, name: &str) -> Result<Value> {
        let columns = self.new_old_system_columns.get(variable).filter(|_| !self.variable_values[variable].is_null());
        columns.map_or(Ok(Value::Null), |columns| columns.get(name))
    }

    /// Describes a variable, or a field of it, as a parameter.
    fn variable_as_parameter(&self, variable: VariableId, field: Option<&str>) -> Result<VariableParameter> {
        let Some(name) = field else {
            let (oid, type_mod) = self.variable_type(variable);
            let collation = self.function.variable_collation(variable);
            return Ok(VariableParameter::new(variable, None, oid, type_mod, collation));
        };

        let (shape, field_index) = match self.find_record_field(variable, name) {
            // Only NEW and OLD of a trigger have system columns.
            Err(error) if error.state() == SqlState::UNDEFINED_COLUMN && SYSTEM_COLUMNS.contains(&name) => {
                let column_type = SystemColumns::type_of(name).filter(|_| variable < self.new_old_system_columns.len());
                let oid = column_type.ok_or_else(|| not_yet(&format!("{name} as a field of a record")))?;
                let field = Some((SYSTEM_COLUMN_POSITION_MARKER, name.to_owned()));
                return Ok(VariableParameter::new(variable, field, oid, -1, 0));
            }
            result => result?,
        };

        let field = &shape.fields[field_index];
        let collation = shape.collation(field_index);
        Ok(VariableParameter::new(variable, Some((field_index, name.to_owned())), field.oid, field.type_mod, collation))
    }
}
