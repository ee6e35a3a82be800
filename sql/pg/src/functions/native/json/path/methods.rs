//! The item methods of a path (manual, table 9.52), except those for dates and times.

use std::borrow::Cow;

use rupg_common::{Error, Result, SqlState};
use rupg_func::{SqlJsonItem, type_error};
use rupg_types::{Numeric, NumericSign, PathItem, PathOp, Value, oid};

use super::{
    LATER_METHODS,
    datetime::datetime_type,
    executor::{Executor, Flow, Scope, Sink, Stop},
    item::{Item, Scalar},
};
use crate::{
    functions::native::json::{document::Kind, memory::Output, print::number_text},
    interrupt, kernel,
    parse::parsed::not_yet,
};

/// Returns the message for a method whose item is not `wanted`.
pub(super) fn wrong_item(method: PathOp, wanted: &str) -> String {
    format!("jsonpath item method .{}() can only be applied to {wanted}", method.name())
}

impl<'a> Executor<'a> {
    /// Runs a method other than `.keyvalue()`.
    pub fn method(
        &self,
        method: PathOp,
        arguments: &[PathItem],
        item: &Item<'a>,
        scope: &Scope<'_, 'a>,
    ) -> Flow<Option<Item<'a>>> {
        let conversion = Conversion { method, scope };
        let result = match method {
            PathOp::Size => {
                return match item.container(Kind::Array) {
                    Some(array) => Ok(Some(Item::integer(array.len() as i64))),
                    None if self.is_lax() => Ok(Some(Item::integer(1))),
                    None => scope
                        .mismatch(SqlState::SQL_JSON_ARRAY_NOT_FOUND, &wrong_item(method, "an array"))
                        .map(|()| None),
                };
            }
            PathOp::Type => SqlJsonItem::String(type_name(item)?.to_owned()),
            PathOp::Abs | PathOp::Floor | PathOp::Ceiling => SqlJsonItem::Numeric(conversion.round(item.scalar()?)?),
            PathOp::Double => SqlJsonItem::Numeric(conversion.double(item.scalar()?)?),
            PathOp::Integer | PathOp::Bigint => SqlJsonItem::Numeric(conversion.integer(item.scalar()?)?),
            PathOp::Number | PathOp::Decimal => {
                let parse = |text: &str| kernel::input(oid::NUMERIC, text, -1, self.session);
                SqlJsonItem::Numeric(conversion.decimal(item.scalar()?, arguments, parse)?)
            }
            PathOp::Boolean => SqlJsonItem::Bool(conversion.boolean(item.scalar()?)?),
            PathOp::StringFunc => SqlJsonItem::String(conversion.string(item.scalar()?)?),
            _ if LATER_METHODS.contains(&method) => {
                return Err(not_yet(&format!("jsonpath item method .{}()", method.name())).into());
            }
            _ => self.parse_datetime(method, arguments, item, scope)?,
        };
        Ok(Some(Item::computed(result)))
    }

    /// Runs `.keyvalue()`, and `rest` on each of its objects.
    pub fn key_values(
        &self,
        rest: &'a [PathItem],
        item: &Item<'a>,
        scope: &Scope<'_, 'a>,
        sink: &mut Sink<'a>,
    ) -> Flow {
        let (Item::Part(source, _), Some(object)) = (item, item.container(Kind::Object)) else {
            return Err(scope.fail(SqlState::SQL_JSON_OBJECT_NOT_FOUND, wrong_item(PathOp::KeyValue, "an object")));
        };

        let id = source.object_id(object)?.to_string();
        for (key, value) in object.fields() {
            let mut pair = Output::default();
            let parts = [r#"{"id": "#, &id, r#", "key": "#, key.text(), r#", "value": "#, value.text(), "}"];
            parts.into_iter().try_for_each(|part| pair.push(part))?;

            let number = self.next_source.replace(self.next_source.get() + 1);
            self.run(rest, &Item::parse(pair.finish(), number)?, scope, sink)?;
        }
        Ok(())
    }
}

fn type_name(item: &Item<'_>) -> Result<&'static str> {
    Ok(match item.scalar()? {
        Scalar::Null => "null",
        Scalar::Bool(_) => "boolean",
        Scalar::Number(_) => "number",
        Scalar::String(_) => "string",
        Scalar::Datetime(value, _) => datetime_type(value).long_name,
        Scalar::Container if item.container(Kind::Array).is_some() => "array",
        Scalar::Container => "object",
    })
}

/// A call of a method that converts a scalar.
struct Conversion<'c, 'a> {
    method: PathOp,
    scope: &'c Scope<'c, 'a>,
}

impl Conversion<'_, '_> {
    fn fail(&self, message: String) -> Stop {
        self.scope.fail(SqlState::NON_NUMERIC_SQL_JSON_ITEM, message)
    }

    fn invalid(&self, text: &str, type_name: &str) -> Stop {
        let name = self.method.name();
        self.fail(format!("argument \"{text}\" of jsonpath item method .{name}() is invalid for type {type_name}"))
    }

    fn not_finite(&self) -> Stop {
        self.fail(format!("NaN or Infinity is not allowed for jsonpath item method .{}()", self.method.name()))
    }

    /// Returns the text of a string or a number.
    fn text<'v>(&self, value: &'v Scalar<'_>) -> Flow<Cow<'v, str>> {
        match value {
            Scalar::String(text) => {
                interrupt::step(text.len())?;
                Ok(Cow::Borrowed(text))
            }
            Scalar::Number(number) => Ok(Cow::Owned(number_text(number)?)),
            _ => Err(self.fail(wrong_item(self.method, "a string or numeric value"))),
        }
    }

    /// `.abs()`, `.floor()` and `.ceiling()`.
    fn round(&self, value: Scalar<'_>) -> Flow<Numeric> {
        let Scalar::Number(number) = value else { return Err(self.fail(wrong_item(self.method, "a numeric value"))) };
        if self.method == PathOp::Abs {
            return Ok(number.abs());
        }
        Ok(number.whole(self.method == PathOp::Ceiling).map_err(type_error)?)
    }

    /// A number is only checked, and keeps its digits.
    fn double(&self, value: Scalar<'_>) -> Flow<Numeric> {
        let text = self.text(&value)?;
        let float = rupg_types::float8_in(&text).map_err(|_| self.invalid(&text, "double precision"))?;
        match value {
            _ if !float.is_finite() => Err(self.not_finite()),
            Scalar::Number(number) => Ok(number.into_owned()),
            _ => Ok(Numeric::from_f64(float)),
        }
    }

    /// `.integer()` and `.bigint()`. A number is rounded, but a string must be an integer.
    fn integer(&self, value: Scalar<'_>) -> Flow<Numeric> {
        let text = self.text(&value)?;
        let integer = match &value {
            Scalar::Number(number) => number.to_decimal(0).and_then(|integer| i64::try_from(integer).ok()),
            _ => rupg_types::int8_in(&text).ok(),
        };
        match integer.filter(|integer| self.method == PathOp::Bigint || i32::try_from(*integer).is_ok()) {
            Some(integer) => Ok(Numeric::from_integer(integer.into())),
            None => Err(self.invalid(&text, self.method.name())),
        }
    }

    /// `.number()` and `.decimal()`. `parse` is the input function of `numeric`.
    fn decimal(
        &self,
        value: Scalar<'_>,
        arguments: &[PathItem],
        parse: impl Fn(&str) -> Result<Value>,
    ) -> Flow<Numeric> {
        let text = self.text(&value)?;
        let number = match parse(&text) {
            Ok(Value::Numeric(number)) => number,
            Err(error) if error.state().class() != "22" => return Err(error.into()),
            _ => return Err(self.invalid(&text, "numeric")),
        };
        if !matches!(number.sign(), NumericSign::Positive | NumericSign::Negative) {
            return Err(self.not_finite());
        }

        let Some(precision) = arguments.first() else { return Ok(number) };
        let precision = self.modifier("precision", precision)?;
        let scale = arguments.get(1).map_or(Ok(0), |scale| self.modifier("scale", scale))?;
        for (name, modifier, least) in [("precision", precision, 1), ("scale", scale, -1000)] {
            if !(least..=1000).contains(&modifier) {
                let message = format!("NUMERIC {name} {modifier} must be between {least} and 1000");
                return Err(self.scope.fail(SqlState::INVALID_PARAMETER_VALUE, message));
            }
        }

        // A type modifier of `numeric` has the precision in its upper half and the scale in 11 bits, plus four.
        number.with_typmod((precision << 16) + (scale & 0x7ff) + 4).map_err(|_| self.invalid(&text, "numeric"))
    }

    fn modifier(&self, name: &str, argument: &PathItem) -> Flow<i32> {
        let PathItem::Numeric(number) = argument else { return Err(Error::internal("a modifier is no number").into()) };
        number.to_decimal(0).and_then(|integer| i32::try_from(integer).ok()).ok_or_else(|| {
            self.fail(format!("{name} of jsonpath item method .decimal() is out of range for type integer"))
        })
    }

    fn boolean(&self, value: Scalar<'_>) -> Flow<bool> {
        let truth = match &value {
            Scalar::Bool(truth) => Some(*truth),
            Scalar::Number(number) => rupg_types::int4_in(&number_text(number)?).ok().map(|integer| integer != 0),
            // Unlike the input function, the method allows no white space.
            Scalar::String(text) => rupg_types::bool_in(text).ok().filter(|_| !text.contains(char::is_whitespace)),
            _ => return Err(self.fail(wrong_item(self.method, "a boolean, string, or numeric value"))),
        };
        match truth {
            Some(truth) => Ok(truth),
            None => Err(self.invalid(&self.text(&value)?, "boolean")),
        }
    }

    fn string(&self, value: Scalar<'_>) -> Flow<String> {
        match value {
            Scalar::String(text) => Ok(text.into_owned()),
            Scalar::Number(number) => Ok(number_text(&number)?),
            Scalar::Bool(truth) => Ok(truth.to_string()),
            Scalar::Datetime(_, text) => Ok(text.to_owned()),
            Scalar::Null | Scalar::Container => {
                Err(self.fail(wrong_item(self.method, "a boolean, string, numeric, or datetime value")))
            }
        }
    }
}
