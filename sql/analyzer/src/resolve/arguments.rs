//! The arguments of a resolved call: their casts, the defaults of those that are left out, and the output columns.

use pg::{
    Result,
    catalog::{Argument, Function, FunctionKind},
    oid, pg_error,
    tree::{Expr, ExprKind, Func, FuncForm},
};

use super::{
    coerce::Coercion,
    function::{Candidate, parameters},
    polymorphism::is_polymorphic,
};
use crate::{
    analyzer::{Analyzer, ExpressionScope},
    place::Place,
};

/// Returns the type by which a default takes part in the resolution of polymorphic types.
fn type_of_default(default: &Expr) -> u32 {
    if is_polymorphic(default.ty) { oid::UNKNOWN } else { default.ty }
}

impl Analyzer<'_> {
    /// Casts each argument to its declared type.
    pub(crate) fn convert_arguments(&mut self, mut args: Vec<Expr>, declared: &[u32]) -> Result<Vec<Expr>> {
        for (argument, ty) in args.iter_mut().zip(declared).filter(|(argument, ty)| argument.ty != **ty) {
            if let ExprKind::NamedArg(named) = &mut argument.kind {
                named.arg = self.convert_implicitly(named.arg.take(), *ty)?;
                argument.ty = named.arg.ty;
                argument.typmod = named.arg.typmod;
            } else {
                *argument = self.convert_implicitly(argument.take(), *ty)?;
            }
        }
        Ok(args)
    }

    /// Analyses the default of a parameter.
    pub fn argument_default(&mut self, parameter: &Argument) -> Result<Expr> {
        let missing = || pg_error!(UNDEFINED_FUNCTION, "a function's argument has no default");
        let sql = parameter.default.as_ref().ok_or_else(missing)?;
        let mut default = self.stored(sql, |this| {
            let value = this.standalone(sql.node()?, Place::FunctionDefault, ExpressionScope::Empty, None)?;
            let mut value = this.coerce(value, parameter.ty, -1, Coercion::Assignment, None)?.ok_or_else(missing)?;
            this.assign_collations(&mut value).map(|()| value)
        })?;

        default.each_mut(0, &mut |part, _| {
            part.location = None;
            false
        });
        Ok(default)
    }

    /// Analyses the defaults of a function's last input arguments.
    pub fn default_arguments(&mut self, function: &Function) -> Result<Vec<Expr>> {
        let optional = function.inputs().filter(|parameter| parameter.default.is_some());
        optional.map(|parameter| self.argument_default(parameter)).collect()
    }

    /// Resolves the polymorphic types of a chosen function, in which its defaults take part. Returns its result type.
    pub(crate) fn resolve_call_types(
        &mut self,
        chosen: &mut Candidate,
        actual: &[u32],
        has_outputs: bool,
    ) -> Result<u32> {
        let function = &chosen.function;
        if !function.input_types.iter().any(|ty| is_polymorphic(*ty)) {
            return Ok(function.result);
        }

        let mut all = actual.to_vec();
        for (at, parameter) in parameters(function, has_outputs).into_iter().enumerate() {
            if is_polymorphic(parameter.ty) && !chosen.positions.contains(&at) {
                all.push(type_of_default(&self.argument_default(parameter)?));
                chosen.types.push(parameter.ty);
            }
        }

        let result = self.resolve_polymorphic(&all, &mut chosen.types, function.result);
        chosen.types.truncate(actual.len());
        result
    }

    /// Puts arguments in the order of a function's parameters, and adds the defaults of the missing ones.
    pub(crate) fn complete_arguments(
        &mut self,
        function: &Function,
        args: Vec<Expr>,
        has_outputs: bool,
    ) -> Result<Vec<Expr>> {
        let parameters = parameters(function, has_outputs);
        let mut slots = vec![None; parameters.len().max(args.len())];
        for (at, argument) in args.into_iter().enumerate() {
            match argument.kind {
                ExprKind::NamedArg(named) if named.number < slots.len() => slots[named.number] = Some(named.arg),
                _ => slots[at] = Some(argument),
            }
        }

        let mut has_open_default = false;
        for (slot, parameter) in slots.iter_mut().zip(&parameters).filter(|(slot, _)| slot.is_none()) {
            let mut default = self.argument_default(parameter)?;
            default.ty = type_of_default(&default);
            has_open_default |= is_polymorphic(parameter.ty);
            *slot = Some(default);
        }

        let mut args = Vec::from_iter(slots.into_iter().flatten());
        if has_open_default {
            let mut declared = Vec::from_iter(parameters.iter().map(|parameter| parameter.ty));
            self.resolve_polymorphic(
                &Vec::from_iter(args.iter().map(|argument| argument.ty)),
                &mut declared,
                oid::VOID,
            )?;
            args = self.convert_arguments(args, &declared)?;
            args.iter_mut().try_for_each(|argument| self.assign_collations(argument))?;
        }
        Ok(args)
    }

    /// If `expr` is a call with named or missing arguments, gives it all arguments in the order of the parameters.
    pub(crate) fn fill_arguments(&mut self, expr: &mut Expr) -> Result<()> {
        let (function, args) = match &mut expr.kind {
            ExprKind::Func(Func { oid, args, form: FuncForm::Call | FuncForm::SqlSyntax, .. }) => (*oid, args),
            ExprKind::Window(call) => (call.oid, &mut call.args),
            _ => return Ok(()),
        };

        let Ok(function) = self.function_by_oid(function) else { return Ok(()) };
        let has_names = args.iter().any(|argument| matches!(argument.kind, ExprKind::NamedArg(_)));
        if has_names || args.len() < function.input_types.len() {
            *args = self.complete_arguments(&function, std::mem::take(args), false)?;
        }
        Ok(())
    }

    /// Returns the names and types of a function's output parameters, for input arguments of the types `actual`.
    pub fn resolve_outputs(&self, function: &Function, actual: &[u32]) -> Result<Vec<(String, u32)>> {
        let column = |(number, output): (usize, &Argument)| {
            let name = if output.name.is_empty() { format!("column{number}") } else { output.name.clone() };
            if is_polymorphic(output.ty) {
                Ok((name, self.resolve_polymorphic(actual, &mut function.input_types.clone(), output.ty)?))
            } else {
                Ok((name, output.ty))
            }
        };
        (1..).zip(function.outputs()).map(column).collect()
    }

    /// If `call` is that of a function whose output parameters make up a row, returns their names and types.
    pub(crate) fn output_columns(&self, call: &Expr) -> Result<Option<Vec<(String, u32)>>> {
        let ExprKind::Func(Func { oid, args, .. }) = &call.kind else { return Ok(None) };
        let function = self.function_by_oid(*oid)?;
        let min_outputs = if function.kind == FunctionKind::Procedure { 1 } else { 2 };
        if function.outputs().count() < min_outputs {
            return Ok(None);
        }

        let mut actual = vec![oid::UNKNOWN; function.input_types.len()];
        for (at, argument) in args.iter().enumerate() {
            let at = if let ExprKind::NamedArg(named) = &argument.kind { named.number } else { at };
            if let Some(ty) = actual.get_mut(at) {
                *ty = argument.ty;
            }
        }

        for (ty, parameter) in actual.iter_mut().zip(function.inputs()) {
            if *ty == oid::UNKNOWN && is_polymorphic(parameter.ty) && parameter.default.is_some() {
                *ty = type_of_default(&Analyzer::new(self.catalog, self.session).argument_default(parameter)?);
            }
        }
        self.resolve_outputs(&function, &actual).map(Some)
    }
}
