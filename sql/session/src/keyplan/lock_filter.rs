//! Translates the filter of a key plan for a leader, which then locks only the rows that pass it. Pure logic, without
//! I/O.

use catalog::{TableDescriptor, types::Datum};
use pg::operators::Strategy;
use proto::wire::RowFilter;
use scalar::{Env, Scalar};
use table::read::row_filter::{ColumnTest, Condition, encode_filter};

/// Returns `filter` with its constants evaluated in `env`, or `None` if a leader cannot decide all of it.
pub(super) fn lock_filter(table: &TableDescriptor, filter: &Scalar, env: &Env<'_>) -> Option<RowFilter> {
    encode_filter(table, &conditions(filter, env)?)
}

fn conditions(filter: &Scalar, env: &Env<'_>) -> Option<Vec<Condition>> {
    let equals = |truth: bool| ColumnTest::Compare(Strategy::Equal, vec![Datum::Bool(truth)]);
    let (operand, test) = match filter {
        Scalar::And(left, right) => return Some([conditions(left, env)?, conditions(right, env)?].concat()),
        Scalar::Call(operator, operands) => comparison(operator.name(), operands, env)?,
        Scalar::IsNull(operand) => (&**operand, ColumnTest::IsNull(true)),
        Scalar::Not(negated) => match &**negated {
            Scalar::IsNull(operand) => (&**operand, ColumnTest::IsNull(false)),
            operand => (operand, equals(false)),
        },
        operand => (operand, equals(true)),
    };

    let Scalar::Column(column) = operand else { return None };
    Some(vec![Condition { column: *column, test }])
}

/// If an operator compares an operand with a constant, returns that operand and its test.
fn comparison<'s>(operator: &str, operands: &'s [Scalar], env: &Env<'_>) -> Option<(&'s Scalar, ColumnTest)> {
    let strategy = match operator {
        "<" => Strategy::Less,
        "<=" => Strategy::LessOrEqual,
        "=" => Strategy::Equal,
        ">=" => Strategy::GreaterOrEqual,
        ">" => Strategy::Greater,
        "<>" => Strategy::NotEqual,
        _ => return None,
    };
    let (operand, strategy, constant) = match operands {
        [left, right] if right.is_constant() => (left, strategy, right),
        [left, right] if left.is_constant() => (right, strategy.commuted(), left),
        _ => return None,
    };

    // The statement reports an error of the constant itself, if a row needs the value.
    Some((operand, ColumnTest::Compare(strategy, vec![constant.eval(env).ok()?])))
}
