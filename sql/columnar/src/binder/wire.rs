//! The wire format of the functions that the binder calls, for plans that run on other nodes. No I/O.
//!
//! A worker has no catalog and no session. So an interpreted expression is encoded only if it uses nothing but built-in
//! functions of plain values, and of the few settings that travel with it.

use std::sync::Arc;

use arrow::compute::SortOptions;
use catalog::types::{ColumnType, PgType};
use datafusion::{
    functions_aggregate::{
        average::avg_udaf,
        bool_and_or::{bool_and_udaf, bool_or_udaf},
        count::count_udaf,
        first_last::first_value_udaf,
        min_max::{max_udaf, min_udaf},
        sum::sum_udaf,
    },
    logical_expr::{AggregateUDF, Operator, ScalarUDF},
};
use pg::{
    DateOrder, DateStyle, IntervalStyle, SessionSnapshot,
    catalog::MemoryCatalog,
    eval::{self, ColumnId},
    tree::{self, BoolOp, Case, CastForm, Expr, ExprKind, Func, FuncForm, Volatility},
};
use serde::{Deserialize, Serialize};

use super::{
    function::{Kernel, PgFunction, RowFormat},
    interpreter::Interpreter,
};
use crate::kernel::{Arithmetic, Percentile, Summand, memo::MemoKey};

const OPERATORS: [Operator; 5] =
    [Operator::Plus, Operator::Minus, Operator::Multiply, Operator::Divide, Operator::Modulo];
const BOOL_OPS: [BoolOp; 3] = [BoolOp::And, BoolOp::Or, BoolOp::Not];
const DATE_STYLES: [DateStyle; 4] = [DateStyle::Iso, DateStyle::Sql, DateStyle::Postgres, DateStyle::German];
const DATE_ORDERS: [DateOrder; 3] = [DateOrder::Mdy, DateOrder::Dmy, DateOrder::Ymd];
const INTERVAL_STYLES: [IntervalStyle; 4] =
    [IntervalStyle::Postgres, IntervalStyle::PostgresVerbose, IntervalStyle::SqlStandard, IntervalStyle::Iso8601];
/// The kernels without parameters. Like the values of the lists above, they are encoded by their position.
const PLAIN_KERNELS: [Kernel; 11] = [
    Kernel::WideDecimal,
    Kernel::Scale,
    Kernel::WideSum,
    Kernel::Same,
    Kernel::OnlyRow,
    Kernel::Convert,
    Kernel::Key,
    Kernel::NullSafe,
    Kernel::FloatKey,
    Kernel::ExactFloatKey,
    Kernel::FloatOfKey,
];

/// A column type as its oid and type modifier.
type TypeMessage = (u32, i32);

#[derive(Serialize, Deserialize)]
enum FunctionMessage {
    Summand,
    Arithmetic(usize),
    Kernel { name: String, kernel: KernelMessage, arguments: Vec<TypeMessage>, result: TypeMessage },
}

#[derive(Serialize, Deserialize)]
enum KernelMessage {
    Plain(usize),
    Distance,
    JsonbField(String),
    /// Each field's Arrow type, whether it descends, and whether NULL comes first; for `Unpack` also its position.
    Rows(Vec<(String, bool, bool)>, Option<usize>),
    Interpret(ExprMessage, Option<MemoKey>, SettingsMessage),
}

/// The settings that stable functions of dates and times, and conversions through text, read.
#[derive(Serialize, Deserialize)]
struct SettingsMessage {
    zone: String,
    /// The date style, the date order and the interval style.
    styles: [usize; 3],
    extra_float_digits: i32,
    bytea_escape: bool,
    transaction_start: i64,
}

/// A node of an expression. Its operands are in the order of [`Expr::children`].
#[derive(Serialize, Deserialize)]
struct ExprMessage {
    kind: KindMessage,
    result: TypeMessage,
    collations: (u32, u32),
    operands: Vec<ExprMessage>,
}

#[derive(Serialize, Deserialize)]
enum KindMessage {
    Const(Vec<u8>),
    Column(u32),
    Func { oid: u32, variadic: bool },
    Relabel,
    CoerceViaIo,
    Bool(usize),
    NullTest(bool),
    Case { has_operand: bool },
    CaseTest,
    Coalesce,
    MinMax { greatest: bool, less: u32 },
    NullIf { operator: u32, equal: u32 },
    ScalarArrayOp { operator: u32, func: u32, any: bool },
}

fn position<T: PartialEq>(list: &[T], value: &T) -> Option<usize> {
    list.iter().position(|candidate| candidate == value)
}

/// Returns the category (`pg_type.typcategory`) of a type or of its elements, if their meaning needs no catalog.
fn plain_category(oid: u32) -> Option<char> {
    let pg_type = PgType::from_oid(oid).filter(|_| !pg::oids::is_user_defined(oid))?;
    let element = pg_type.element().unwrap_or(pg_type);
    let category = element.row().category;

    let others = [PgType::Bytea, PgType::Uuid, PgType::Json, PgType::Unknown];
    let is_plain = matches!(category, 'B' | 'D' | 'I' | 'S' | 'T' | 'V')
        || element.is_number()
        || others.contains(&element)
        || element.oid() == pg::oid::JSONB;
    is_plain.then_some(category)
}

/// Returns whether a worker can call the function `oid` in `call`.
fn is_portable(oid: u32, call: &Expr) -> bool {
    let Some(function) = tree::function(oid) else { return false };
    if function.asks || pg::oids::is_user_defined(oid) {
        return false;
    }
    // A function that is written in SQL has no C symbol, and needs the analyser.
    if function.body.is_empty() || !function.body.chars().all(|letter| letter.is_alphanumeric() || letter == '_') {
        return false;
    }

    let is_time = |expr: &Expr| matches!(plain_category(expr.ty), Some('D' | 'T'));
    match function.volatility {
        Volatility::Immutable => true,
        Volatility::Stable => is_time(call) || call.children().into_iter().any(is_time) || is_text_join(function.body),
        Volatility::Volatile => false,
    }
}

/// Returns whether a function is stable only because it writes its arguments as text.
fn is_text_join(body: &str) -> bool {
    matches!(body, "text_concat" | "text_concat_ws" | "text_format")
}

fn encode_expr(expr: &Expr) -> Option<ExprMessage> {
    plain_category(expr.ty)?;
    let portable = |oid: &u32| Some(*oid).filter(|oid| is_portable(*oid, expr));
    let kind = match &expr.kind {
        ExprKind::Const(value) => {
            let mut bytes = Vec::new();
            eval::serialize(value, &mut bytes);
            KindMessage::Const(bytes)
        }
        ExprKind::Var(_) => KindMessage::Column(eval::as_column(expr)?.0),
        ExprKind::Func(call) => KindMessage::Func { oid: portable(&call.oid)?, variadic: call.variadic },
        ExprKind::Relabel(..) => KindMessage::Relabel,
        ExprKind::CoerceViaIo(..) => KindMessage::CoerceViaIo,
        ExprKind::Bool(operator, _) => KindMessage::Bool(position(&BOOL_OPS, operator)?),
        ExprKind::NullTest(_, is_null) => KindMessage::NullTest(*is_null),
        ExprKind::Case(case) => KindMessage::Case { has_operand: case.arg.is_some() },
        ExprKind::CaseTest => KindMessage::CaseTest,
        ExprKind::Coalesce(_) => KindMessage::Coalesce,
        ExprKind::MinMax { greatest, less, .. } => KindMessage::MinMax { greatest: *greatest, less: portable(less)? },
        ExprKind::NullIf { operator, equal, .. } => {
            KindMessage::NullIf { operator: *operator, equal: portable(equal)? }
        }
        ExprKind::ScalarArrayOp { operator, func, any, .. } => {
            KindMessage::ScalarArrayOp { operator: *operator, func: portable(func)?, any: *any }
        }
        _ => return None,
    };

    let operands = expr.children().into_iter().map(encode_expr).collect::<Option<_>>()?;
    Some(ExprMessage {
        kind,
        result: (expr.ty, expr.typmod),
        collations: (expr.collation, expr.input_collation),
        operands,
    })
}

fn decode_expr(ExprMessage { kind, result: (ty, typmod), collations, operands }: ExprMessage) -> Option<Expr> {
    let mut args = operands.into_iter().map(decode_expr).collect::<Option<Vec<_>>>()?;
    let kind = match kind {
        KindMessage::Const(bytes) => ExprKind::Const(eval::deserialize(&mut &bytes[..]).ok()?),
        KindMessage::Column(at) => eval::column(ColumnId(at), ty, typmod).kind,
        KindMessage::Func { oid, variadic } => {
            ExprKind::Func(Func { oid, args, form: FuncForm::Call, variadic, retset: false })
        }
        KindMessage::Relabel => ExprKind::Relabel(args.pop()?.into(), CastForm::Explicit),
        KindMessage::CoerceViaIo => ExprKind::CoerceViaIo(args.pop()?.into(), CastForm::Explicit),
        KindMessage::Bool(operator) => ExprKind::Bool(*BOOL_OPS.get(operator)?, args),
        KindMessage::NullTest(is_null) => ExprKind::NullTest(args.pop()?.into(), is_null),
        KindMessage::Case { has_operand } => {
            let default = args.pop()?.into();
            let mut rest = args.into_iter();
            let arg = if has_operand { rest.next().map(Box::new) } else { None };
            ExprKind::Case(Case { arg, whens: std::iter::from_fn(|| rest.next().zip(rest.next())).collect(), default })
        }
        KindMessage::CaseTest => ExprKind::CaseTest,
        KindMessage::Coalesce => ExprKind::Coalesce(args),
        KindMessage::MinMax { greatest, less } => ExprKind::MinMax { greatest, less, args },
        KindMessage::NullIf { operator, equal } => ExprKind::NullIf { operator, equal, args },
        KindMessage::ScalarArrayOp { operator, func, any } => ExprKind::ScalarArrayOp { operator, func, any, args },
    };

    Some(Expr { kind, ty, typmod, collation: collations.0, input_collation: collations.1, location: None })
}

fn encode_settings(session: &SessionSnapshot) -> Option<SettingsMessage> {
    let SessionSnapshot { date_format, extra_float_digits, bytea_escape, transaction_start, .. } = *session;
    let style = position(&DATE_STYLES, &date_format.style)?;
    let order = position(&DATE_ORDERS, &date_format.order)?;
    let zone = session.zone.name().to_owned();
    let styles = [style, order, position(&INTERVAL_STYLES, &session.interval_style)?];
    Some(SettingsMessage { zone, styles, extra_float_digits, bytea_escape, transaction_start })
}

fn decode_settings(message: SettingsMessage) -> Option<SessionSnapshot> {
    let SettingsMessage { zone, styles: [style, order, interval], extra_float_digits, bytea_escape, transaction_start } =
        message;
    Some(SessionSnapshot {
        zone: pg::Zone::named(&zone)?,
        date_format: pg::DateFormat { style: *DATE_STYLES.get(style)?, order: *DATE_ORDERS.get(order)? },
        interval_style: *INTERVAL_STYLES.get(interval)?,
        extra_float_digits,
        bytea_escape,
        transaction_start,
        ..SessionSnapshot::default()
    })
}

fn encode_kernel(function: &PgFunction) -> Option<KernelMessage> {
    let rows = |format: &RowFormat, at| {
        let field =
            |(data_type, order): &(_, SortOptions)| (format!("{data_type}"), order.descending, order.nulls_first);
        KernelMessage::Rows(format.fields.iter().map(field).collect(), at)
    };

    Some(match &function.kernel {
        Kernel::Interpret(interpreter) => {
            let settings = encode_settings(&interpreter.session_snapshot)?;
            KernelMessage::Interpret(encode_expr(interpreter.scalar.expr())?, interpreter.memo, settings)
        }
        Kernel::Distance(_) => KernelMessage::Distance,
        Kernel::JsonbField(key) => KernelMessage::JsonbField(key.clone()),
        Kernel::Pack(format) => rows(format, None),
        Kernel::Unpack(format, at) => rows(format, Some(*at)),
        // The order of an enum, for one, is in the catalog.
        Kernel::Key | Kernel::Convert if plain_category(function.result_type.pg_type.oid()).is_none() => return None,
        plain => {
            let is_same = |candidate| std::mem::discriminant(&candidate) == std::mem::discriminant(plain);
            KernelMessage::Plain(PLAIN_KERNELS.into_iter().position(is_same)?)
        }
    })
}

fn decode_kernel(message: KernelMessage, name: &str) -> Option<Kernel> {
    Some(match message {
        KernelMessage::Plain(at) => PLAIN_KERNELS.into_iter().nth(at)?,
        KernelMessage::Distance => Kernel::Distance(pg::extensions::distance(name)?),
        KernelMessage::JsonbField(key) => Kernel::JsonbField(key),
        KernelMessage::Rows(fields, at) => {
            let field = |(name, descending, nulls_first): (String, _, _)| {
                Some((name.parse().ok()?, SortOptions { descending, nulls_first }))
            };
            let format = RowFormat::new(fields.into_iter().map(field).collect::<Option<_>>()?).ok()?;
            match at {
                Some(at) => Kernel::Unpack(format, at),
                None => Kernel::Pack(format),
            }
        }
        KernelMessage::Interpret(expr, memo, settings) => {
            let expr = decode_expr(expr)?;
            let settings = Arc::new(decode_settings(settings)?);
            Kernel::Interpret(Arc::new(Interpreter::new(expr, memo, MemoryCatalog::builtin(), settings)))
        }
    })
}

/// Encodes a scalar function; `None` if another node cannot compute it.
pub fn encode_scalar(function: &ScalarUDF) -> Option<Vec<u8>> {
    let inner = function.inner();
    let encode_type = |column: &ColumnType| (column.pg_type.oid(), column.type_mod);
    let message = if let Some(function) = inner.downcast_ref::<PgFunction>() {
        let arguments = function.argument_types.iter().map(encode_type).collect();
        let result = encode_type(&function.result_type);
        FunctionMessage::Kernel { name: function.name.clone(), kernel: encode_kernel(function)?, arguments, result }
    } else if let Some(arithmetic) = inner.downcast_ref::<Arithmetic>() {
        FunctionMessage::Arithmetic(position(&OPERATORS, &arithmetic.operator())?)
    } else if inner.is::<Summand>() {
        FunctionMessage::Summand
    } else {
        return None;
    };
    serde_json::to_vec(&message).ok()
}

/// Decodes the result of [`encode_scalar`]; `None` if it is malformed.
pub fn decode_scalar(bytes: &[u8]) -> Option<Arc<ScalarUDF>> {
    let decode_type = |(oid, type_mod)| Some(ColumnType { pg_type: PgType::from_oid(oid)?, type_mod });
    Some(Arc::new(match serde_json::from_slice(bytes).ok()? {
        FunctionMessage::Summand => Summand::function(),
        FunctionMessage::Arithmetic(at) => Arithmetic::function(*OPERATORS.get(at)?),
        FunctionMessage::Kernel { name, kernel, arguments, result } => {
            let arguments = arguments.into_iter().map(decode_type).collect::<Option<_>>()?;
            PgFunction::udf(&name, decode_kernel(kernel, &name)?, arguments, decode_type(result)?)
        }
    }))
}

/// Encodes an aggregate function; `None` if the binder does not call it. DataFusion's own are known by their names.
pub fn encode_aggregate(function: &AggregateUDF) -> Option<Vec<u8>> {
    match function.inner().downcast_ref::<Percentile>() {
        Some(percentile) => serde_json::to_vec(&percentile.parameters()).ok(),
        None => decode_aggregate(function.name(), &[]).map(|_| Vec::new()),
    }
}

/// Decodes the result of [`encode_aggregate`]; `None` if it is malformed.
pub fn decode_aggregate(name: &str, bytes: &[u8]) -> Option<Arc<AggregateUDF>> {
    if bytes.is_empty() {
        let functions =
            [count_udaf, sum_udaf, min_udaf, max_udaf, avg_udaf, bool_and_udaf, bool_or_udaf, first_value_udaf];
        return functions.into_iter().map(|function| function()).find(|function| function.name() == name);
    }
    let (fraction, interpolates, descending) = serde_json::from_slice(bytes).ok()?;
    Some(Percentile::function(f64::from_bits(fraction), interpolates, descending))
}
