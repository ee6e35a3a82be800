//! `jsonpath`: its input, and the functions that run a path on a `jsonb` value (manual, 9.16.2).
//!
//! ```text
//!   lexer, parser   the text of a path ──► rupg's tree of it, of bounded height
//!   exact_text      the way back, for stored values
//!   executor        accessors and arithmetic; predicates, methods and datetime add the other steps
//!   item            what the steps pass on
//! ```
//!
//! A path can take exponential time, so each step checks for interrupts. It recurses once for each step of the path,
//! under a [`StackGuard`](crate::StackGuard), but not for the levels of the document.

mod datetime;
mod exact_text;
mod executor;
mod item;
mod lexer;
mod methods;
mod parser;
mod predicates;

use std::cell::OnceCell;

use rupg_common::{Error, Result};
use rupg_func::{Call, PathVar, Session, SqlJsonItem};
use rupg_types::{JsonPath, PathItem, PathOp, Value};

pub(super) use self::parser::MAX_TOKENS;
pub(crate) use self::{
    datetime::datetime_type,
    exact_text::{exact_text, with_exact_texts},
    parser::parse,
};
use self::{
    executor::{Executor, Sink, Variables},
    item::{Item, Scalar},
};
use super::{
    document::{Document, Kind},
    invalid_error,
    memory::Output,
    read::ROW_BYTES,
    text_argument,
};
use crate::size::path_items;
use crate::{
    functions::{jsonb_index::JsonbText, native::patterns::like_regex},
    interrupt,
};

/// The item methods of PostgreSQL 18.
const METHODS: [PathOp; 19] = {
    use PathOp::*;
    [
        Abs,
        Bigint,
        Boolean,
        Ceiling,
        Date,
        Datetime,
        Decimal,
        Double,
        Floor,
        Integer,
        KeyValue,
        Number,
        Size,
        StringFunc,
        Time,
        TimeTz,
        Timestamp,
        TimestampTz,
        Type,
    ]
};

/// The item methods of PostgreSQL 19. An earlier release let a cast store them, so they are parsed, but never run.
const LATER_METHODS: [PathOp; 8] = {
    use PathOp::*;
    [Btrim, Initcap, Lower, Ltrim, Replace, Rtrim, SplitPart, Upper]
};

/// Checks a path that a client has sent. Fails with 2201B for an invalid pattern of `like_regex`, and with 42601 for
/// a method that PostgreSQL 18 lacks.
pub(crate) fn check(path: &JsonPath) -> Result<()> {
    path_items(path).try_for_each(|item| match item {
        PathItem::LikeRegex { pattern, flags, .. } => like_regex::check(pattern, *flags),
        PathItem::Method(method, _) if LATER_METHODS.contains(method) => Err(lexer::syntax_error("syntax error", "(")),
        _ => interrupt::step(1),
    })
}

fn path_of(value: Option<&Value>) -> Result<&JsonPath> {
    if let Some(Value::JsonPath(path)) = value { Ok(path) } else { Err(Error::internal("a path is no jsonpath")) }
}

/// A call of a function that takes a target, a path, variables and `silent`, or of an operator, which is silent.
struct PathCall<'a> {
    executor: Executor<'a>,
    is_silent: bool,
}

impl<'a> PathCall<'a> {
    /// `others` are the arguments after the target.
    fn new(target: Document<'a>, others: &'a [Value], uses_time_zone: bool, session: &'a dyn Session) -> Result<Self> {
        let variables = match others.get(1).and_then(Value::as_str) {
            Some(text) => {
                let fields = Item::parse(text, 1)?;
                if fields.container(Kind::Object).is_none() {
                    return Err(invalid_error("\"vars\" argument is not an object")
                        .with_detail("Jsonpath parameters should be encoded as key-value pairs of \"vars\" object."));
                }
                Variables::Fields(fields)
            }
            None => Variables::Passing(Vec::new()),
        };

        let executor = Executor::new(target, path_of(others.first())?, variables, uses_time_zone, session);
        Ok(PathCall { executor, is_silent: others.get(2) != Some(&Value::Bool(false)) })
    }

    /// Returns the first `max_kept` items, also of a path that fails silently after them.
    fn items(&self, max_kept: usize) -> Result<Vec<Item<'a>>> {
        let mut sink = Sink::keeping(max_kept);
        self.executor.execute(self.is_silent, &mut sink)?;
        Ok(sink.items)
    }
}

/// `jsonb_path_exists` and `@?`. Here and below, `USES_TIME_ZONE` selects the form whose name ends in `_tz`.
pub(super) fn exists<const USES_TIME_ZONE: bool>(
    target: JsonbText<'_>,
    others: &[Value],
    session: &dyn Session,
) -> Result<Value> {
    target.with_document(|target| {
        let PathCall { executor, is_silent } = PathCall::new(target, others, USES_TIME_ZONE, session)?;
        Ok(executor.finds_item(is_silent)?.map_or(Value::Null, Value::Bool))
    })
}

/// `jsonb_path_match` and `@@`.
pub(super) fn matches<const USES_TIME_ZONE: bool>(
    target: JsonbText<'_>,
    others: &[Value],
    session: &dyn Session,
) -> Result<Value> {
    target.with_document(|target| {
        let call = PathCall::new(target, others, USES_TIME_ZONE, session)?;
        let items = call.items(2)?;
        let only = if let [only] = &items[..] { Some(only.scalar()?) } else { None };
        match only {
            Some(Scalar::Bool(truth)) => Ok(Value::Bool(truth)),
            Some(Scalar::Null) => Ok(Value::Null),
            _ if call.is_silent => Ok(Value::Null),
            _ => Err(pg_error!(SINGLETON_SQL_JSON_ITEM_REQUIRED, "single boolean result is expected")),
        }
    })
}

pub(super) fn query<const USES_TIME_ZONE: bool>(call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Vec<Value>>> {
    let target = Document::parse(text_argument(arguments, 0)?)?;
    let items = PathCall::new(target, &arguments[1..], USES_TIME_ZONE, call.session)?.items(usize::MAX)?;
    interrupt::allocate(items.len() * ROW_BYTES)?;
    items.into_iter().map(|item| interrupt::step(1).and_then(|()| Ok(vec![item.to_jsonb()?]))).collect()
}

pub(super) fn query_array<const USES_TIME_ZONE: bool>(
    target: JsonbText<'_>,
    others: &[Value],
    session: &dyn Session,
) -> Result<Value> {
    target.with_document(|target| {
        let items = PathCall::new(target, others, USES_TIME_ZONE, session)?.items(usize::MAX)?;

        let mut out = Output::default();
        out.push("[")?;
        for (at, item) in items.iter().enumerate() {
            out.push(if at > 0 { ", " } else { "" })?;
            item.write(&mut out)?;
        }
        out.push("]")?;
        Ok(Value::Text(out.finish()))
    })
}

pub(super) fn query_first<const USES_TIME_ZONE: bool>(
    target: JsonbText<'_>,
    others: &[Value],
    session: &dyn Session,
) -> Result<Value> {
    target.with_document(|target| {
        let items = PathCall::new(target, others, USES_TIME_ZONE, session)?.items(1)?;
        items.first().map_or(Ok(Value::Null), Item::to_jsonb)
    })
}

/// A path with its arguments, as JSON_EXISTS, JSON_VALUE, JSON_QUERY and JSON_TABLE run it.
pub(crate) struct SqlJsonPath<'a> {
    pub path: &'a Value,
    pub passing: &'a [PathVar],
    /// A path that does not fit the document gives `None`, and not an error.
    pub is_silent: bool,
    pub session: &'a dyn Session,
}

impl SqlJsonPath<'_> {
    fn executor<'e>(&'e self, target: Document<'e>) -> Result<Executor<'e>> {
        let variables = Variables::Passing(self.passing.iter().map(|argument| (argument, OnceCell::new())).collect());
        Ok(Executor::new(target, path_of(Some(self.path))?, variables, true, self.session))
    }

    /// Returns whether the path finds an item.
    pub fn exists(&self, target: JsonbText<'_>) -> Result<Option<bool>> {
        target.with_document(|target| self.executor(target)?.finds_item(self.is_silent))
    }

    /// Returns the first `max_kept` items that the path finds.
    pub fn items(&self, target: JsonbText<'_>, max_kept: usize) -> Result<Option<Vec<SqlJsonItem>>> {
        target.with_document(|target| {
            let mut sink = Sink::keeping(max_kept);
            if !self.executor(target)?.execute(self.is_silent, &mut sink)? {
                return Ok(None);
            }
            interrupt::allocate(sink.items.len() * size_of::<SqlJsonItem>())?;
            sink.items.iter().map(Item::to_sql_json).collect::<Result<_>>().map(Some)
        })
    }
}
