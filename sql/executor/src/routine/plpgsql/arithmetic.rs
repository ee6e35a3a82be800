//! A shortcut for the simple expressions that only compute with integers and booleans, such as the counters and the
//! conditions of loops. It works on machine integers, with 0 and 1 for booleans.
//!
//! The shortcut has no effects and no errors. For NULL, an overflow or a division by zero it yields nothing, and the
//! expression is then evaluated in the ordinary way.

use pg::{
    ArrayDim, Value,
    catalog::builtin,
    eval, oid,
    tree::{BoolOp, Expr, ExprKind, Func, FuncForm, Subscript},
};
use plpgsql::VariableId;

use super::{FunctionCall, bind::VariableParamMap};

#[derive(Clone, Copy)]
pub(super) enum IntegerOperator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    And,
    Or,
    /// A comparison, with its results for less, equal and greater.
    Compare([bool; 3]),
}

/// An expression over integers and booleans.
pub(super) enum IntegerExpr {
    Constant(i64),
    Variable(VariableId),
    /// The field that the parameter at this 0-based position stands for.
    Field(usize),
    /// An element of the array in a variable.
    Element(VariableId, Box<IntegerExpr>),
    /// An operator, its operands, and the oid of its result's type.
    Operation(IntegerOperator, Box<[IntegerExpr; 2]>, u32),
}

fn is_integer(type_oid: u32) -> bool {
    matches!(type_oid, oid::INT2 | oid::INT4 | oid::INT8)
}

#[inline]
fn as_integer(value: &Value) -> Option<i64> {
    match value {
        Value::Int4(number) => Some(i64::from(*number)),
        Value::Int8(number) => Some(*number),
        Value::Int2(number) => Some(i64::from(*number)),
        Value::Bool(truth) => Some(i64::from(*truth)),
        _ => None,
    }
}

impl IntegerOperator {
    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "+" => IntegerOperator::Add,
            "-" => IntegerOperator::Subtract,
            "*" => IntegerOperator::Multiply,
            "/" => IntegerOperator::Divide,
            "%" => IntegerOperator::Remainder,
            "=" | "<>" | "<" | "<=" | ">" | ">=" => {
                // A comparison's name lists the orders for which it is true; `<>` is less or greater.
                IntegerOperator::Compare(['<', '=', '>'].map(|sign| name.contains(sign)))
            }
            _ => return None,
        })
    }

    #[inline]
    fn apply(self, left: i64, right: i64) -> Option<i64> {
        match self {
            IntegerOperator::Add => left.checked_add(right),
            IntegerOperator::Subtract => left.checked_sub(right),
            IntegerOperator::Multiply => left.checked_mul(right),
            IntegerOperator::Divide => left.checked_div(right),
            IntegerOperator::Remainder => left.checked_rem(right),
            IntegerOperator::And => Some(left & right),
            IntegerOperator::Or => Some(left | right),
            // `Ordering` is -1, 0 or 1.
            IntegerOperator::Compare(results) => Some(i64::from(results[(left.cmp(&right) as i8 + 1) as usize])),
        }
    }
}

impl IntegerExpr {
    /// Translates a simple expression whose registers are the variables, and whose subplans are fields. Returns `None`
    /// if it has other types or operations.
    pub(super) fn from_expr(expr: &Expr) -> Option<Self> {
        if !is_integer(expr.ty) && expr.ty != oid::BOOL {
            return None;
        }

        let operation = |operator, left, right| IntegerExpr::Operation(operator, Box::new([left, right]), expr.ty);
        match &expr.kind {
            ExprKind::Const(value) => as_integer(value).map(IntegerExpr::Constant),
            ExprKind::Var(_) => eval::as_column(expr).map(|register| IntegerExpr::Variable(register.index())),
            ExprKind::SubColumn(position) => Some(IntegerExpr::Field(*position)),
            ExprKind::Subscript(subscript) => IntegerExpr::from_subscript(subscript),
            ExprKind::Func(call) => {
                IntegerExpr::from_call(call).map(|(operator, [left, right])| operation(operator, left, right))
            }
            ExprKind::Bool(operator, operands) => {
                let mut operands = operands.iter().map(IntegerExpr::from_expr).collect::<Option<Vec<_>>>()?.into_iter();
                let connective = match operator {
                    BoolOp::And => IntegerOperator::And,
                    BoolOp::Or => IntegerOperator::Or,
                    BoolOp::Not => {
                        // NOT x is 1 - x.
                        return Some(operation(IntegerOperator::Subtract, IntegerExpr::Constant(1), operands.next()?));
                    }
                };
                operands.reduce(|left, right| operation(connective, left, right))
            }
            _ => None,
        }
    }

    /// Translates the read of one element of an array variable.
    fn from_subscript(subscript: &Subscript) -> Option<Self> {
        let ([Some(index)], None, None) = (&subscript.upper[..], &subscript.lower, &subscript.assign) else {
            return None;
        };
        let variable = eval::as_column(&subscript.container)?.index();
        Some(IntegerExpr::Element(variable, Box::new(IntegerExpr::from_expr(index)?)))
    }

    /// Translates a built-in operator on two integers. A cast between integer types becomes an addition of 0.
    fn from_call(call: &Func) -> Option<(IntegerOperator, [IntegerExpr; 2])> {
        if call.oid >= pg::oids::FIRST_USER || !call.args.iter().all(|argument| is_integer(argument.ty)) {
            return None;
        }

        match &call.args[..] {
            [only] if matches!(builtin::function(call.oid)?.name.as_str(), "int2" | "int4" | "int8") => {
                Some((IntegerOperator::Add, [IntegerExpr::from_expr(only)?, IntegerExpr::Constant(0)]))
            }
            [left, right] => {
                let FuncForm::Operator(operator) = call.form else { return None };
                let operator = builtin::operator(operator)?;
                Some((
                    IntegerOperator::from_name(&operator.name)?,
                    [IntegerExpr::from_expr(left)?, IntegerExpr::from_expr(right)?],
                ))
            }
            _ => None,
        }
    }

    /// Returns the expression's value for the current variables, unless it is NULL or an error.
    #[inline]
    pub(super) fn evaluate(&self, call: &FunctionCall<'_, '_>, binding: &VariableParamMap) -> Option<i64> {
        match self {
            IntegerExpr::Constant(constant) => Some(*constant),
            IntegerExpr::Variable(id) => as_integer(call.variable_values.get(*id)?),
            _ => self.evaluate_compound(call, binding),
        }
    }

    /// The recursive cases of [`Self::evaluate`], kept apart so that its simple cases can be inlined.
    fn evaluate_compound(&self, call: &FunctionCall<'_, '_>, binding: &VariableParamMap) -> Option<i64> {
        match self {
            IntegerExpr::Operation(operator, operands, result_type) => {
                let result =
                    operator.apply(operands[0].evaluate(call, binding)?, operands[1].evaluate(call, binding)?)?;
                // A result beyond the range of its SQL type is an overflow.
                match *result_type {
                    oid::INT4 => i32::try_from(result).ok().map(i64::from),
                    oid::INT2 => i16::try_from(result).ok().map(i64::from),
                    _ => Some(result),
                }
            }
            IntegerExpr::Element(id, index) => {
                let Value::Array(array) = call.variable_values.get(*id)? else { return None };
                let [ArrayDim { lower, .. }] = array.dims[..] else { return None };
                let offset = index.evaluate(call, binding)?.checked_sub(i64::from(lower))?;
                as_integer(array.values.get(usize::try_from(offset).ok()?)?.as_ref()?)
            }
            IntegerExpr::Field(position) => as_integer(&binding.parameter_value(*position, call).ok()?),
            IntegerExpr::Constant(_) | IntegerExpr::Variable(_) => self.evaluate(call, binding),
        }
    }
}
