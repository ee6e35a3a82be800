//! Compiles sqlparser's expressions to [`Scalar`]s. This module decides which expressions are supported, and the SQL
//! analyser (crate `pg`) decides their types. Pure logic, without I/O.

use std::fmt::Display;

use catalog::{
    CatalogSnapshot, Sequence, TableDescriptor,
    error::{SqlError, SqlState, sql_error},
    oids,
    types::{ColumnType, Datum, Decimal, FormatSettings, NO_TYPE_MOD, PgType, Text, opaque},
};
use pg::CastContext;
use sqlparser::ast::{
    BinaryOperator, CaseWhen, CastKind, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident,
    UnaryOperator, Value,
};
use syntax::identifier::folded;

use super::{Env, Function, Scalar, type_names};

/// Maximum nesting depth of an expression in this compiler. A statement with a deeper one runs in the executor.
const MAX_DEPTH: usize = 64;
/// The highest `n` in a parameter `$n`. The wire protocol counts parameters in 16 bits.
const MAX_PARAMS: usize = u16::MAX as usize;

/// Why an expression was not compiled.
#[derive(Debug)]
pub enum CompileError {
    /// This compiler does not support the expression, but the executor may.
    Unknown,
    /// The expression is invalid, with this error.
    Error(SqlError),
}

impl CompileError {
    /// Converts to an SQL error, for callers that cannot fall back to the executor. An unsupported expression gives
    /// 0A000, with `what` as the name of the feature.
    pub fn into_error(self, what: impl Display) -> SqlError {
        match self {
            CompileError::Error(error) => error,
            CompileError::Unknown => SqlError::unsupported(what.to_string()),
        }
    }
}

impl From<SqlError> for CompileError {
    fn from(error: SqlError) -> Self {
        CompileError::Error(error)
    }
}

/// A compiled expression and its type.
#[derive(Clone, Debug)]
pub struct TypedScalar {
    /// The compiled expression.
    pub scalar: Scalar,
    /// The expression's type; `Unknown` for a string literal or NULL that has no type yet.
    pub column_type: ColumnType,
}

/// A statement's parameter types, declared or inferred, and the settings for parsing its literals.
#[derive(Clone, Debug, Default)]
pub struct StatementInputs {
    types: Vec<PgType>,
    /// The session settings, such as TimeZone, for parsing literals. If `None`, literals that depend on them are parsed
    /// at each execution instead.
    settings: Option<FormatSettings>,
}

impl StatementInputs {
    /// Creates the inputs from the parameter types that the client has declared. An `Unknown` type is inferred later.
    pub fn new(declared: &[PgType], settings: Option<FormatSettings>) -> Self {
        StatementInputs { types: declared.to_vec(), settings }
    }
    /// Returns a parameter's type as inferred so far.
    fn get(&mut self, at: usize) -> PgType {
        if self.types.len() <= at {
            self.types.resize(at + 1, PgType::Unknown);
        }
        self.types[at]
    }
    /// Returns the final parameter types. Fails if a type could not be inferred; the statement then goes to the
    /// analyser, which reports the error.
    pub fn finish(self) -> Result<Vec<PgType>, CompileError> {
        if self.types.contains(&PgType::Unknown) { Err(CompileError::Unknown) } else { Ok(self.types) }
    }
}

/// Compiles the expressions of one statement.
pub struct Compiler<'a> {
    /// The table whose columns may be named, and its alias.
    table: Option<(&'a TableDescriptor, String)>,
    /// The parameter types so far, and the settings for literals.
    pub params: StatementInputs,
    /// The catalog for looking up sequences, and the sequence of each `nextval` call compiled for the current row.
    /// `None` if `nextval` is not allowed. The value of call number i is later passed in as input column i.
    nextval_sequences: Option<(&'a CatalogSnapshot, Vec<Sequence>)>,
    depth: usize,
}

type CompileResult = Result<TypedScalar, CompileError>;

fn typed(scalar: Scalar, column_type: impl Into<ColumnType>) -> TypedScalar {
    TypedScalar { scalar, column_type: column_type.into() }
}

/// Returns whether a literal's value may depend on TimeZone, DateStyle, IntervalStyle or the clock. A date that starts
/// with a four-digit year is the same under all settings.
fn depends_on_session(literal: &str, pg_type: PgType) -> bool {
    match pg_type {
        PgType::Date | PgType::Timestamp => literal.bytes().take_while(u8::is_ascii_digit).count() != 4,
        other => other == PgType::TimestampTz || !other.is_known(),
    }
}

fn is_comparison(expr: &Expr) -> bool {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    matches!(expr, Expr::BinaryOp { op: Eq | NotEq | Lt | LtEq | Gt | GtEq, .. })
}

impl<'a> Compiler<'a> {
    /// Creates a compiler for expressions without columns.
    pub fn new(params: StatementInputs) -> Self {
        Compiler { table: None, params, nextval_sequences: None, depth: 0 }
    }
    /// Creates a compiler for expressions that may call `nextval` but cannot refer to columns.
    pub fn drawing(catalog: &'a CatalogSnapshot, params: StatementInputs) -> Self {
        Compiler { table: None, params, nextval_sequences: Some((catalog, Vec::new())), depth: 0 }
    }
    /// Returns the sequence of each `nextval` call compiled so far, and starts a new list for the next row.
    pub fn take_draws(&mut self) -> Vec<Sequence> {
        self.nextval_sequences.as_mut().map(|(_, draws)| std::mem::take(draws)).unwrap_or_default()
    }
    /// Compiles a `nextval` call on the sequence with this id. The caller fetches the value and passes it in as a
    /// column.
    pub fn draw(&mut self, sequence: u32) -> CompileResult {
        let Some((catalog, draws)) = &mut self.nextval_sequences else { return Err(CompileError::Unknown) };
        let Some(sequence) = catalog.sequence(sequence) else {
            return Err(SqlError::undefined_table(&sequence.to_string()).into());
        };
        draws.push(Sequence::clone(sequence));
        Ok(typed(Scalar::Column(draws.len() - 1), PgType::Int8))
    }
    /// Creates a compiler for expressions over rows of `table`, which the statement calls `alias`.
    pub fn over(table: &'a TableDescriptor, alias: Option<String>, params: StatementInputs) -> Self {
        let alias = alias.unwrap_or_else(|| table.name.clone());
        Compiler { table: Some((table, alias)), params, nextval_sequences: None, depth: 0 }
    }

    /// Compiles an operand. Fails with `CompileError::Unknown` if its type needs the executor: a type that `Datum`
    /// holds only as opaque bytes, or an OID alias type such as `regclass`.
    fn compile_operand(&mut self, expr: &Expr) -> CompileResult {
        let typed = self.expr(expr)?;
        let pg_type = typed.column_type.pg_type;
        if pg_type.is_known() && !pg_type.is_named() { Ok(typed) } else { Err(CompileError::Unknown) }
    }

    /// Compiles an expression of any type.
    pub fn expr(&mut self, expr: &Expr) -> CompileResult {
        if self.depth == MAX_DEPTH {
            return Err(CompileError::Unknown);
        }
        self.depth += 1;
        let compiled = self.compile_node(expr);
        self.depth -= 1;
        compiled
    }

    fn compile_node(&mut self, expr: &Expr) -> CompileResult {
        match expr {
            Expr::Nested(inner) => self.expr(inner),
            Expr::Value(value) => self.compile_value(&value.value),
            Expr::Identifier(name) => self.compile_column(None, name),
            Expr::CompoundIdentifier(parts) => match parts.as_slice() {
                [table, name] => self.compile_column(Some(table), name),
                _ => Err(CompileError::Unknown),
            },
            Expr::UnaryOp { op, expr } => self.compile_unary(op, expr),
            // sqlparser accepts `a < b < c`, which is a syntax error in PostgreSQL.
            Expr::BinaryOp { left, .. } if is_comparison(expr) && is_comparison(left) => Err(CompileError::Unknown),
            Expr::BinaryOp { left, op, right } => self.compile_binary(left, op, right),
            Expr::IsNull(input) => Ok(typed(self.compile_is_null(input)?, PgType::Bool)),
            Expr::IsNotNull(input) => Ok(typed(Scalar::Not(Box::new(self.compile_is_null(input)?)), PgType::Bool)),
            Expr::Between { expr, negated: false, low, high } => {
                let above = self.compile_binary(expr, &BinaryOperator::GtEq, low)?;
                let below = self.compile_binary(expr, &BinaryOperator::LtEq, high)?;
                Ok(typed(Scalar::And(Box::new(above.scalar), Box::new(below.scalar)), PgType::Bool))
            }
            Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, format: None } => {
                let to = type_names::column_type(data_type).map_err(|_| CompileError::Unknown)?;
                self.compile_cast(expr, to)
            }
            Expr::Function(function) => self.compile_function(function),
            // If a CASE fails to compile, leave it to the executor rather than report the error. The error may be in a
            // branch that constant folding removes.
            Expr::Case { operand: None, conditions, else_result: Some(otherwise), .. } => {
                self.compile_case(conditions, otherwise).map_err(|_| CompileError::Unknown)
            }
            _ => Err(CompileError::Unknown),
        }
    }

    /// Compiles a CASE WHEN whose branches all have the same type, so that no common type has to be resolved.
    fn compile_case(&mut self, conditions: &[CaseWhen], otherwise: &Expr) -> CompileResult {
        let mut branches = Vec::with_capacity(conditions.len());
        for CaseWhen { condition, result } in conditions {
            let condition = self.compile_operand(condition)?;
            branches.push((*self.coerce_to_boolean(condition)?, self.compile_operand(result)?));
        }
        let TypedScalar { mut scalar, column_type } = self.compile_operand(otherwise)?;
        let is_uniform = branches.iter().all(|(_, result)| result.column_type == column_type);
        if !is_uniform || column_type.pg_type == PgType::Unknown || branches.len() > MAX_DEPTH - self.depth {
            return Err(CompileError::Unknown);
        }
        for (condition, result) in branches.into_iter().rev() {
            scalar = Scalar::Case(Box::new([condition, result.scalar, scalar]));
        }
        // PostgreSQL evaluates constant operations such as `1 / $1` during planning, so they can fail even in a CASE
        // branch that is not taken. Leave such a CASE to the executor, which behaves the same way.
        let has_constant_call = scalar.any(&mut |part| matches!(part, Scalar::Call(..)) && part.is_constant());
        if has_constant_call || self.nextval_sequences.is_some() {
            Err(CompileError::Unknown)
        } else {
            Ok(typed(scalar, column_type))
        }
    }

    /// Compiles IS NULL. Refuses an untyped parameter, because IS NULL does not determine its type.
    fn compile_is_null(&mut self, input: &Expr) -> Result<Scalar, CompileError> {
        let TypedScalar { scalar, column_type } = self.expr(input)?;
        let is_untyped = matches!(scalar, Scalar::Param(_)) && column_type.pg_type == PgType::Unknown;
        if is_untyped { Err(CompileError::Unknown) } else { Ok(Scalar::IsNull(Box::new(scalar))) }
    }

    /// Compiles an item of a select list. An untyped one becomes text.
    pub fn result(&mut self, expr: &Expr) -> CompileResult {
        self.compile_as(expr, PgType::Text)
    }

    /// Compiles an expression for assignment to a column of type `to`. Fails with 42804 if that needs an explicit cast.
    pub fn assigned(&mut self, expr: &Expr, to: ColumnType, column: &str) -> Result<Scalar, CompileError> {
        let input = self.compile_as(expr, to.pg_type)?;
        assignment(input, to, column)
    }

    /// Compiles an expression where type `to` is expected. An untyped parameter or literal gets that type.
    fn compile_as(&mut self, expr: &Expr, to: PgType) -> CompileResult {
        // Leave OID alias types (such as `regclass`) and domains to the executor. Only it can look up object names and
        // check all domain constraints.
        if to.is_named() || pg::types::is_domain(to.oid()) {
            return Err(CompileError::Unknown);
        }
        let input = self.expr(expr)?;
        self.coerce_unknown(input, to)
    }

    /// Gives the type `to` to an untyped parameter or literal.
    fn coerce_unknown(&mut self, input: TypedScalar, to: PgType) -> CompileResult {
        if input.column_type.pg_type != PgType::Unknown || to == PgType::Unknown {
            return Ok(input);
        }
        Ok(match input.scalar {
            Scalar::Param(at) => {
                self.params.get(at);
                self.params.types[at] = to;
                typed(Scalar::Param(at), to)
            }
            Scalar::Literal(Datum::Text(text)) if let Some(settings) = &self.params.settings => {
                let value = catalog::types::text::parse_plain(&text, to, settings)?;
                // The plan may be cached, so a literal such as `'now'` is left to the analyser.
                if let Some(shift) = analyzer::clock_probe_shift(to.row().category as u8) {
                    let later = FormatSettings { now_us: settings.now_us + shift, ..settings.clone() };
                    if catalog::types::text::parse_plain(&text, to, &later)? != value {
                        return Err(CompileError::Unknown);
                    }
                }
                typed(Scalar::Literal(value), to)
            }
            Scalar::Literal(Datum::Text(text)) if !depends_on_session(text.as_str(), to) => {
                let value = catalog::types::text::parse_plain(&text, to, &FormatSettings::default())?;
                typed(Scalar::Literal(value), to)
            }
            Scalar::Literal(Datum::Null) => typed(Scalar::Literal(Datum::Null), to),
            Scalar::Literal(Datum::Text(text)) => {
                // The value depends on the session, so it is parsed at run time. But if it is invalid under all
                // settings, report that now, while its position in the statement is known.
                if let Err(error) = catalog::types::text::parse_plain(&text, to, &FormatSettings::default())
                    && ![SqlState::FEATURE_NOT_SUPPORTED, SqlState("22008")].contains(&error.sqlstate)
                {
                    return Err(error.into());
                }
                typed(Scalar::Input(text, to), to)
            }
            _ => return Err(CompileError::Unknown),
        })
    }

    fn compile_cast(&mut self, expr: &Expr, to: ColumnType) -> CompileResult {
        if !to.is_known() || to.pg_type.is_named() {
            return Err(CompileError::Unknown);
        }
        let input = self.compile_operand(expr)?;
        cast(self.coerce_unknown(input, to.pg_type)?, to, CastContext::Explicit)
    }

    fn compile_value(&mut self, value: &Value) -> CompileResult {
        Ok(match value {
            Value::Number(digits, _) => compile_number(digits)?,
            Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => {
                typed(Scalar::Literal(Datum::text(text.as_str())), PgType::Unknown)
            }
            Value::DollarQuotedString(text) => {
                typed(Scalar::Literal(Datum::text(text.value.as_str())), PgType::Unknown)
            }
            Value::Boolean(truth) => typed(Scalar::Literal(Datum::Bool(*truth)), PgType::Bool),
            Value::Null => typed(Scalar::Literal(Datum::Null), PgType::Unknown),
            Value::Placeholder(name) => {
                let at = param_index(name)?;
                let pg_type = self.params.get(at);
                typed(Scalar::Param(at), pg_type)
            }
            _ => return Err(CompileError::Unknown),
        })
    }

    fn compile_column(&mut self, qualifier: Option<&Ident>, name: &Ident) -> CompileResult {
        let Some((table, alias)) = &self.table else { return Err(CompileError::Unknown) };
        if qualifier.is_some_and(|qualifier| folded(qualifier) != *alias) {
            return Err(CompileError::Unknown);
        }
        let at = table.position(&folded(name)).ok_or(CompileError::Unknown)?;
        Ok(typed(Scalar::Column(at), table.columns[at].column_type))
    }

    fn compile_unary(&mut self, op: &UnaryOperator, expr: &Expr) -> CompileResult {
        // The sign belongs to the literal: -2147483648 is an integer.
        if let (UnaryOperator::Minus, Expr::Value(value)) = (op, expr)
            && let Value::Number(digits, _) = &value.value
        {
            return compile_number(&format!("-{digits}"));
        }
        let input = self.compile_operand(expr)?;
        match op {
            UnaryOperator::Not => Ok(typed(Scalar::Not(self.coerce_to_boolean(input)?), PgType::Bool)),
            UnaryOperator::Plus if input.column_type.pg_type.is_number() => self.compile_operator("+", vec![input]),
            UnaryOperator::Minus if input.column_type.pg_type.is_number() => self.compile_operator("-", vec![input]),
            _ => Err(CompileError::Unknown),
        }
    }

    fn coerce_to_boolean(&mut self, input: TypedScalar) -> Result<Box<Scalar>, CompileError> {
        let input = self.coerce_unknown(input, PgType::Bool)?;
        if input.column_type.pg_type == PgType::Bool { Ok(Box::new(input.scalar)) } else { Err(CompileError::Unknown) }
    }

    fn compile_binary(&mut self, left: &Expr, op: &BinaryOperator, right: &Expr) -> CompileResult {
        use sqlparser::ast::BinaryOperator as B;
        let left = self.compile_operand(left)?;
        let right = self.compile_operand(right)?;
        // If one operand is NULL, PostgreSQL's constant folding may skip the other operand and so never raise its
        // errors. Leave such an expression to the executor.
        let drops = |null: &TypedScalar, other: &TypedScalar| {
            matches!(null.scalar, Scalar::Literal(Datum::Null))
                && !matches!(other.scalar, Scalar::Literal(_) | Scalar::Column(_) | Scalar::Param(_))
        };
        if drops(&left, &right) || drops(&right, &left) {
            return Err(CompileError::Unknown);
        }
        let types = [left.column_type.pg_type, right.column_type.pg_type];
        let all = |test: fn(PgType) -> bool| types.iter().all(|pg_type| *pg_type == PgType::Unknown || test(*pg_type));
        let are_numbers = all(PgType::is_number);
        let are_alike = are_numbers
            || types[0] == types[1]
            || types.contains(&PgType::Unknown)
            || all(|pg_type| pg_type.is_text() && pg_type != PgType::Bpchar);
        let (name, is_admitted) = match op {
            B::And => {
                return Ok(typed(
                    Scalar::And(self.coerce_to_boolean(left)?, self.coerce_to_boolean(right)?),
                    PgType::Bool,
                ));
            }
            B::Or => {
                return Ok(typed(
                    Scalar::Or(self.coerce_to_boolean(left)?, self.coerce_to_boolean(right)?),
                    PgType::Bool,
                ));
            }
            B::Plus => ("+", are_numbers),
            B::Minus => ("-", are_numbers),
            B::Multiply => ("*", are_numbers),
            B::Divide => ("/", are_numbers),
            B::Modulo => ("%", are_numbers),
            B::Eq => ("=", are_alike),
            B::NotEq => ("<>", are_alike),
            B::Lt => ("<", are_alike),
            B::LtEq => ("<=", are_alike),
            B::Gt => (">", are_alike),
            B::GtEq => (">=", are_alike),
            _ => return Err(CompileError::Unknown),
        };
        let is_admitted =
            is_admitted && (!all(PgType::is_text) || self.compares_bytes(name, &left.scalar, &right.scalar));
        if is_admitted { self.compile_operator(name, vec![left, right]) } else { Err(CompileError::Unknown) }
    }

    /// Returns true if it is certain that no collation affects this comparison of two texts.
    fn compares_bytes(&self, operator: &str, left: &Scalar, right: &Scalar) -> bool {
        let is_equality = matches!(operator, "=" | "<>");
        let Some((table, _)) = &self.table else { return is_equality };
        match (left, right) {
            (Scalar::Column(at), other) | (other, Scalar::Column(at)) if other.is_constant() => {
                table.columns[*at].collator.is_none_or(|collator| is_equality && collator.is_deterministic())
            }
            _ => {
                table.columns.iter().all(|column| table.declared_collation(column).is_none())
                    && (is_equality || table.family.callable.default_collation().collator.is_none())
            }
        }
    }

    fn compile_operator(&mut self, name: &'static str, operands: Vec<TypedScalar>) -> CompileResult {
        let types = Vec::from_iter(operands.iter().map(|operand| operand.column_type.pg_type));
        let operator = Function::operator(name, &types).ok_or(CompileError::Unknown)?;
        let argument = |(operand, to): (TypedScalar, &ColumnType)| {
            Ok(cast(self.coerce_unknown(operand, to.pg_type)?, *to, CastContext::Implicit)?.scalar)
        };
        let arguments = operands.into_iter().zip(&operator.takes).map(argument).collect::<Result<_, CompileError>>()?;
        build_call(operator, arguments)
    }

    fn compile_function(&mut self, function: &sqlparser::ast::Function) -> CompileResult {
        let [part] = function.name.0.as_slice() else { return Err(CompileError::Unknown) };
        let name = part.as_ident().map(folded).ok_or(CompileError::Unknown)?;
        if let (Some((catalog, _)), Some(sequence)) = (&self.nextval_sequences, nextval_sequence_name(function)) {
            let id = oids::relation(catalog, &sequence)?;
            // If the relation is not a sequence, leave the error to the executor.
            let id = catalog.sequence(id).ok_or(CompileError::Unknown)?.id;
            return self.draw(id);
        }
        let bare = match &function.args {
            FunctionArguments::None => true,
            FunctionArguments::List(list) => list.args.is_empty() && list.clauses.is_empty(),
            FunctionArguments::Subquery(_) => false,
        };
        if !bare || function.over.is_some() || function.filter.is_some() {
            return Err(CompileError::Unknown);
        }
        let as_type = |to: PgType| cast(typed(Scalar::Now, PgType::TimestampTz), to.plain(), CastContext::Explicit);
        let is_keyword = matches!(function.args, FunctionArguments::None);
        match (name.as_str(), is_keyword) {
            ("now" | "transaction_timestamp", false) | ("current_timestamp", true) => {
                Ok(typed(Scalar::Now, PgType::TimestampTz))
            }
            ("localtimestamp", true) => as_type(PgType::Timestamp),
            ("current_date", true) => as_type(PgType::Date),
            _ => Err(CompileError::Unknown),
        }
    }
}

/// Applies the assignment cast to `column`'s type `to`. Fails with 42804 if only an explicit cast exists.
pub fn assignment(input: TypedScalar, to: ColumnType, column: &str) -> Result<Scalar, CompileError> {
    let from = input.column_type.pg_type;
    if from != to.pg_type && (from.is_named() || !from.is_known() || !to.pg_type.is_known()) {
        return Err(CompileError::Unknown);
    }
    if input.column_type == to {
        return Ok(input.scalar);
    }
    let converted = cast(input, to.pg_type.plain(), CastContext::Assignment).map_err(|refusal| match refusal {
        CompileError::Unknown => {
            let to = to.pg_type.sql_name();
            let from = from.sql_name();
            let message = format!("column \"{column}\" is of type {to} but expression is of type {from}");
            let error = SqlError::new(SqlState::DATATYPE_MISMATCH, message);
            CompileError::Error(error.with_hint("You will need to rewrite or cast the expression."))
        }
        error => error,
    })?;
    Ok(match converted.scalar {
        scalar if to.type_mod == NO_TYPE_MOD => scalar,
        Scalar::Literal(value) => Scalar::Literal(to.fit(value)?),
        scalar => Scalar::Fit(Box::new(scalar), to),
    })
}

/// Casts an expression to the type `to`. Fails with `CompileError::Unknown` if `context` allows no such cast.
fn cast(input: TypedScalar, to: ColumnType, context: CastContext) -> CompileResult {
    let from = input.column_type;
    let is_varying = |candidate: ColumnType| matches!(candidate.pg_type, PgType::Text | PgType::Varchar);
    // A `character(n)` value is held without its trailing blanks. An explicit or assignment cast must add them back. An
    // implicit cast need not, because operators ignore them.
    let gets_blanks = from.pg_type == PgType::Bpchar && context != CastContext::Implicit;
    let is_alike = (from.pg_type == to.pg_type && !gets_blanks) || (is_varying(from) && is_varying(to));
    if from == to || (is_alike && to.type_mod == NO_TYPE_MOD) {
        return Ok(typed(input.scalar, to));
    }
    build_call(Function::cast(from, to, context).ok_or(CompileError::Unknown)?, vec![input.scalar])
}

/// Builds an operator or cast call, and evaluates it at once if it is constant. As in PostgreSQL, an error such as
/// division by zero is then raised even if no row needs the value.
fn build_call(function: Function, arguments: Vec<Scalar>) -> CompileResult {
    let is_constant =
        function.is_immutable() && arguments.iter().all(|argument| matches!(argument, Scalar::Literal(_)));
    let gives = function.gives;
    let scalar = Scalar::Call(Box::new(function), arguments);
    Ok(typed(if is_constant { Scalar::Literal(scalar.eval(&Env::of_row(&[]))?) } else { scalar }, gives))
}

/// Returns the zero-based index of the parameter `$n`. Fails with 42P02 if `n` is out of range, and with
/// `CompileError::Unknown` for any other form of placeholder.
fn param_index(name: &str) -> Result<usize, CompileError> {
    let number = name.strip_prefix('$').ok_or(CompileError::Unknown)?;
    match number.parse::<usize>() {
        Ok(at) if (1..=MAX_PARAMS).contains(&at) => Ok(at - 1),
        Ok(_) => Err(sql_error!(UNDEFINED_PARAMETER, "there is no parameter {name}").into()),
        Err(_) => Err(CompileError::Unknown),
    }
}

/// Compiles a numeric literal. As in PostgreSQL, its type is the first of integer, bigint and numeric that can hold it.
fn compile_number(digits: &str) -> CompileResult {
    // Leave `1_000`, `0x1F`, `0o17` and `0b11` to the analyser.
    if !digits.bytes().all(|byte| byte.is_ascii_digit() || b".eE+-".contains(&byte)) {
        return Err(CompileError::Unknown);
    }
    if let Ok(value) = digits.parse::<i32>() {
        return Ok(typed(Scalar::Literal(Datum::Int4(value)), PgType::Int4));
    }
    if let Ok(value) = digits.parse::<i64>() {
        return Ok(typed(Scalar::Literal(Datum::Int8(value)), PgType::Int8));
    }
    match Decimal::parse(digits) {
        Ok(value) => Ok(typed(Scalar::Literal(Datum::Numeric(value)), PgType::Numeric)),
        // Too many digits for `Decimal`, so keep the number in PostgreSQL's binary form.
        Err(_) => {
            let digits = Text::from(digits);
            let value = opaque::parse(&digits, PgType::Numeric.plain(), &FormatSettings::default())?;
            Ok(typed(Scalar::Literal(value), PgType::Numeric))
        }
    }
}

/// The sequence's name in `nextval('name')` or `nextval('name'::regclass)`.
fn nextval_sequence_name(function: &sqlparser::ast::Function) -> Option<String> {
    let name = function.name.0.last()?.as_ident().map(folded)?;
    let FunctionArguments::List(list) = &function.args else { return None };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))] = list.args.as_slice() else { return None };
    if name != "nextval" || function.over.is_some() {
        return None;
    }
    sequence_literal(argument)
}

fn sequence_literal(argument: &Expr) -> Option<String> {
    match argument {
        Expr::Cast { expr, data_type: DataType::Regclass | DataType::Text, .. } | Expr::Nested(expr) => {
            sequence_literal(expr)
        }
        Expr::Value(value) => match &value.value {
            Value::SingleQuotedString(text) => Some(text.clone()),
            _ => None,
        },
        _ => None,
    }
}
