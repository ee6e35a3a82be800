//! The values of a running function's variables.

use std::ops::{Index, IndexMut};

use pg::{
    Value,
    eval::{JsonbIndex, Operand, Registers},
};
use plpgsql::VariableId;

/// The values of the variables. A large argument stays with the caller until the function changes its parameter.
pub(super) struct VariableValues<'a> {
    owned_values: Registers,
    /// The borrowed arguments, by the variable of their parameter. It ends after the last one.
    borrowed_arguments: Vec<Option<Operand<'a>>>,
}

impl<'a> VariableValues<'a> {
    /// Creates `count` variables that are NULL.
    pub(super) fn new(count: usize) -> Self {
        VariableValues { owned_values: Registers::new(count), borrowed_arguments: Vec::new() }
    }

    /// Gives a parameter its argument.
    pub(super) fn set_argument(&mut self, id: VariableId, argument: Operand<'a>) {
        if !matches!(argument.value, Value::Text(_) | Value::Bytea(_) | Value::Array(_)) {
            self[id] = argument.value.clone();
            return;
        }

        if self.borrowed_arguments.len() <= id {
            self.borrowed_arguments.resize(id + 1, None);
        }
        self.borrowed_arguments[id] = Some(argument);
    }

    #[inline]
    pub(super) fn get(&self, id: VariableId) -> Option<&Value> {
        match self.borrowed_arguments.get(id) {
            Some(Some(argument)) => Some(argument.value),
            _ => self.owned_values.get(id),
        }
    }

    /// Returns the index of a variable's value. The caller's index of an argument lasts from call to call.
    pub(super) fn jsonb_lookup_index(&self, id: VariableId) -> Option<&JsonbIndex> {
        let caller_index = self.borrowed_arguments.get(id).and_then(|argument| argument.as_ref()?.index);
        caller_index.or_else(|| self.owned_values.jsonb_index(id))
    }
}

impl Index<VariableId> for VariableValues<'_> {
    type Output = Value;

    #[inline]
    fn index(&self, id: VariableId) -> &Value {
        match self.borrowed_arguments.get(id) {
            Some(Some(argument)) => argument.value,
            _ => &self.owned_values[id],
        }
    }
}

impl IndexMut<VariableId> for VariableValues<'_> {
    #[inline]
    fn index_mut(&mut self, id: VariableId) -> &mut Value {
        if let Some(argument) = self.borrowed_arguments.get_mut(id).and_then(Option::take) {
            self.owned_values[id] = argument.value.clone();
        }
        &mut self.owned_values[id]
    }
}
