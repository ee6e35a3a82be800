//! Follows the values of `xmin` through the variables of a function, as [`pg::xmin_flow`] does within a statement.
//!
//! A statement is analysed when it first runs. If a column of its result is tainted, the variable that receives it is
//! marked for as long as the function stays parsed, and the statements that read the variable inherit the taint. So a
//! variable of any type may hold a version, and running the function costs nothing more.

use std::{collections::BTreeMap, rc::Rc};

use pg::{
    Result,
    xmin_flow::{Taint, check_leaving},
};
use plpgsql::{Receiver, Sql, TypeClass, VariableId};

use super::{FunctionCall, bind::VariableParameter, types::RowShape};

/// A variable, or its field with this name.
type Holder = (VariableId, Option<String>);

/// What the variables of a function may hold, as far as its analysed statements tell.
pub(super) type VariableTaints = BTreeMap<Holder, Taint>;

/// A column of a result.
#[derive(Clone)]
struct Column {
    /// The name of the column, or of the field that holds it. `None` for the whole value of a variable.
    field: Option<String>,
    position: usize,
    type_oid: u32,
    taint: Taint,
}

impl FunctionCall<'_, '_> {
    /// Returns the taint of the variable or the field that a parameter stands for.
    pub(super) fn parameter_taint(&self, parameter: &VariableParameter) -> Taint {
        let field = parameter.field.as_ref().map(|(_, name)| name.clone());
        if field.as_deref() == Some("xmin") && parameter.variable < self.new_old_system_columns.len() {
            return Taint::Xmin;
        }

        let taints = self.function.variable_taints.borrow();
        taints.get(&(parameter.variable, field)).copied().unwrap_or_else(|| Taint::of_type(parameter.oid))
    }

    /// Marks the variables that receive the result of `sql`, whose columns have `taints`. Fails with 0A000 if a version
    /// would leave the function as a number.
    pub(super) fn follow_result(&self, sql: &Sql, shape: &RowShape, taints: &[Taint]) -> Result<()> {
        for (position, (column, taint)) in shape.fields.iter().zip(taints).enumerate() {
            // A clean `xid` is marked too, because its type alone would taint it.
            if *taint == Taint::Clean && Taint::of_type(column.oid) == Taint::Clean {
                continue;
            }

            let flows = self.function.program.flows();
            let column = Column { field: Some(column.name.clone()), position, type_oid: column.oid, taint: *taint };
            for (_, receiver) in flows.iter().filter(|(source, _)| source.id == sql.id) {
                self.receive(&flows, *receiver, &column)?;
            }
        }
        Ok(())
    }

    fn receive(&self, flows: &[(&Sql, Receiver<'_>)], receiver: Receiver<'_>, column: &Column) -> Result<()> {
        let (variable, field) = match receiver {
            Receiver::Outside => return check_leaving(column.taint, column.type_oid),
            Receiver::Result if self.function.returns_composite => return check_leaving(column.taint, column.type_oid),
            Receiver::Result => return check_leaving(column.taint, self.function.result_type),
            Receiver::Variable(variable, field) => (variable, field.map(str::to_owned)),
            Receiver::Targets(targets) => {
                let Some(target) = targets.get(column.position) else { return Ok(()) };
                (target.variable, target.field().map(str::to_owned))
            }
            Receiver::Row(variable) => match self.declared_shape(variable)? {
                Some(shape) => (variable, shape.fields.get(column.position).map(|field| field.name.clone())),
                None => (variable, column.field.clone()),
            },
        };
        self.mark(flows, (variable, field), column)
    }

    /// Returns the fields of a variable that has a composite type.
    fn declared_shape(&self, variable: VariableId) -> Result<Option<Rc<RowShape>>> {
        let declared = self.function.program.variables[variable].data_type;
        (declared.class == TypeClass::Composite).then(|| RowShape::of_type(self.frame, declared.oid)).transpose()
    }

    /// Marks `holder` as having received `column`, and follows the copies of its variable.
    fn mark(&self, flows: &[(&Sql, Receiver<'_>)], holder: Holder, column: &Column) -> Result<()> {
        let (variable, field) = holder.clone();
        let declared = self.function.program.variables[variable].data_type;
        let shape = self.declared_shape(variable)?;
        let declared_field = shape.iter().flat_map(|shape| &shape.fields).find(|of| Some(&of.name) == field.as_ref());
        let type_oid = match declared.class {
            TypeClass::Scalar => declared.oid,
            _ => declared_field.map_or(column.type_oid, |declared_field| declared_field.oid),
        };
        let held = Column { field, type_oid, ..column.clone() };

        let previous = self.function.variable_taints.borrow().get(&holder).copied();
        if previous >= Some(held.taint) {
            return Ok(());
        }
        self.function.variable_taints.borrow_mut().insert(holder.clone(), held.taint);

        // In a loop, a statement that reads the variable may have been analysed already.
        if held.taint != Taint::Clean {
            self.function.queries.iter().for_each(|forms| drop(forms.take()));
        }

        // A refusal must recur at the next call, so it leaves no mark.
        let result = self.follow_copies(flows, variable, &held);
        if result.is_err() {
            self.function.variable_taints.borrow_mut().remove(&holder);
        }
        result
    }

    /// Follows a variable where it is passed on without an analysed statement: as an output, or by its bare name.
    fn follow_copies(&self, flows: &[(&Sql, Receiver<'_>)], variable: VariableId, held: &Column) -> Result<()> {
        if self.function.outputs.contains(&variable) || variable < self.new_old_system_columns.len() {
            check_leaving(held.taint, held.type_oid)?;
        }

        for (_, receiver) in flows.iter().filter(|(source, _)| source.variable == Some(variable)) {
            match (*receiver, &held.field) {
                (Receiver::Variable(copy, None), Some(_)) => self.mark(flows, (copy, held.field.clone()), held)?,
                (_, Some(_)) => check_leaving(held.taint, held.type_oid)?,
                (_, None) => self.receive(flows, *receiver, &Column { position: 0, ..held.clone() })?,
            }
        }
        Ok(())
    }
}
