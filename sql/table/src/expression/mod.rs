//! Compiles the expressions that descriptors store as text: defaults, checks, generated columns, and index keys and
//! predicates. Pure logic, without I/O.
//!
//! Each expression is analysed on its own. It reads its row from an array of values (registers), indexed by the
//! position of the column in the table.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, LazyLock},
};

use analyzer::{
    Analyzer, Coercion, Place,
    table::{called_function, volatility},
};
use catalog::{
    CatalogSnapshot, ColumnDescriptor, ReferencedRoutines, TableDescriptor,
    binding::Clause,
    descriptor::CheckDescriptor,
    error::{SqlError, SqlResult},
    name::quoted,
    types::{ColumnType, Datum, FormatSettings, PgType, values},
};
use pg::{
    NoHost, Runtime, SessionSnapshot, Value,
    binding::TextKind,
    catalog::{Attribute, Catalog, Relation, StoredSql},
    collation::Collator,
    eval::{self, ColumnId, RowEnvironment, Scalar},
    oid, pg_bail,
    tree::{self, Expr, ExprKind, Volatility},
};

pub mod virtual_columns;

/// `pg_attribute.attnum` of `tableoid`.
const TABLE_OID: i16 = -6;
/// The oids of `nextval`, `currval`, both `setval` and `lastval`.
const SEQUENCE_FUNCTIONS: [u32; 5] = [1574, 1575, 1576, 1765, 2559];

/// The format settings to use outside a session.
pub static DEFAULT_SETTINGS: LazyLock<FormatSettings> = LazyLock::new(FormatSettings::default);
static DEFAULT_FACTS: LazyLock<SessionSnapshot> = LazyLock::new(SessionSnapshot::default);

/// Evaluates stored expressions, such as defaults and checks, whose values may depend on session state.
pub trait Evaluator {
    /// Evaluates an expression over a row. `registers` holds the row's values, indexed by column position.
    fn evaluate(&self, expression: &Expression, registers: &[Value]) -> SqlResult<Value>;
}

/// An evaluator that can be held across an `await`.
pub type SharedEvaluator<'a> = &'a (dyn Evaluator + Sync);

/// Evaluates expressions outside a session, knowing only the user, the time and the output formats. A function that
/// needs a real session fails with 0A000.
impl Evaluator for FormatSettings {
    fn evaluate(&self, expression: &Expression, registers: &[Value]) -> SqlResult<Value> {
        let mut session_snapshot = values::session_snapshot(self, self.now_us);
        if !session_snapshot.user.has_search_path {
            session_snapshot.schemas.clone_from(&expression.body_path);
        }
        expression.compute(registers, &Runtime::new(&session_snapshot, &expression.catalog, &NoHost))
    }
}

impl Evaluator for Runtime<'_> {
    fn evaluate(&self, expression: &Expression, registers: &[Value]) -> SqlResult<Value> {
        expression.compute(registers, self)
    }
}

impl<E: Evaluator + ?Sized> Evaluator for &E {
    fn evaluate(&self, expression: &Expression, registers: &[Value]) -> SqlResult<Value> {
        (**self).evaluate(expression, registers)
    }
}

/// A compiled SQL expression. It reads the columns of one table row, or no columns at all, as a default does.
pub struct Expression {
    scalar: Scalar,
    /// A catalog with the types and functions that the expression uses.
    catalog: Arc<dyn Catalog>,
    /// The columns that the expression reads, by ascending position.
    input_columns: Vec<(usize, ColumnType)>,
    result_type: ColumnType,
    /// The order of the values, unless it is that of their bytes.
    collator: Option<Collator>,
    has_collation_conflict: bool,
    /// The search path for resolving names in the bodies of called functions, when the expression is evaluated outside
    /// a session.
    body_path: Vec<String>,
    volatility: Volatility,
    calls_users: bool,
    /// Whether the expression can be evaluated without an [`Evaluator`].
    is_self_contained: bool,
    /// The id of the table whose row the expression reads, if there is one.
    table_id: Option<u32>,
    is_of_index: bool,
}

impl fmt::Debug for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.scalar.fmt(f)
    }
}

/// Analyses one stored expression of `table` in `catalog`. Returns the catalog with the table, and the tree as written.
fn analyze(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    clause: Clause<'_>,
    text: &str,
) -> SqlResult<(Arc<dyn Catalog>, Expr)> {
    let (catalog, mut exprs) = catalog.analyze_clause(table, clause, text, &SessionSnapshot::without_path())?;
    Ok((catalog, exprs.pop().ok_or_else(|| SqlError::syntax("syntax error at end of input"))?))
}

/// Returns a check for [`pg::interrupt::checked`] that ends a computation once it is no longer short and small.
fn folding_allowance() -> impl FnMut(usize) -> pg::Result<()> {
    const MAX_CHECKS: usize = 16;
    const MAX_BYTES: usize = 1 << 20;

    let mut checks = 0;
    move |bytes| {
        checks += 1;
        if checks > MAX_CHECKS || bytes > MAX_BYTES {
            pg_bail!(QUERY_CANCELED, "a constant takes too long to compute");
        }
        Ok(())
    }
}

fn assignment(column: &ColumnDescriptor) -> Clause<'_> {
    Clause { column: &column.name, ..Clause::of_kind(column.assignment()) }
}

fn result_type(expr: &Expr) -> SqlResult<ColumnType> {
    let pg_type = PgType::from_oid(if expr.ty == oid::UNKNOWN { oid::TEXT } else { expr.ty });
    let pg_type = pg_type
        .ok_or_else(|| SqlError::unsupported(format!("a stored expression of type {}", pg::types::shown(expr.ty))))?;
    Ok(ColumnType { pg_type, type_mod: expr.typmod })
}

impl Expression {
    /// Compiles a tree as it is written, which may read the row of `table` and has the type of `column`.
    fn new(
        (catalog, written): (Arc<dyn Catalog>, Expr),
        callable: &ReferencedRoutines,
        table: Option<&TableDescriptor>,
        column: Option<&ColumnDescriptor>,
    ) -> SqlResult<Self> {
        let session = SessionSnapshot::without_path();
        let _current = Runtime::for_analysis(&session, &catalog);

        let result_type = column.map_or_else(|| result_type(&written), |column| Ok(column.column_type))?;
        let declared = volatility(&*catalog, &written)?;
        let collation = catalog.collation(written.collation);
        let has_collation_conflict =
            written.collation == 0 && catalog.type_of(written.ty).is_some_and(|row| row.collation != 0);

        let mut expr = Analyzer::new(&catalog, &session).finish_expression(written)?;
        if let Some(table) = table.filter(|table| table.has_virtual_columns()) {
            virtual_columns::expand(&mut expr, table)?;
        }

        let volatility = match declared {
            pg::catalog::Volatility::Volatile => Volatility::Volatile,
            _ if is_immutable(&expr) => Volatility::Immutable,
            _ => Volatility::Stable,
        };
        let is_of_user = |function: u32| pg::oids::is_user_defined(function) && !pg::extensions::is_native(function);
        let calls_users = expr.find_local(&|part| called_function(part).is_some_and(is_of_user)).is_some();
        let checks_domain = expr.find_local(&|part| matches!(part.kind, ExprKind::CoerceToDomain(..))).is_some();

        let mut bound = Ok(());
        let mut reads = BTreeMap::new();
        expr.each_mut(0, &mut |part, _| {
            bind_column(part, table, &mut reads).map_err(|error| bound = Err(error)).unwrap_or(true)
        });
        bound?;

        let is_constant = volatility == Volatility::Immutable && declared == pg::catalog::Volatility::Immutable;
        let mut expression = Expression {
            scalar: Scalar::new(expr),
            catalog: Arc::clone(&catalog),
            input_columns: reads.into_iter().collect(),
            result_type,
            collator: collation.and_then(|collation| collation.rules.collator),
            has_collation_conflict,
            body_path: callable.body_path(),
            volatility,
            calls_users,
            is_self_contained: is_constant && !calls_users && !checks_domain,
            table_id: table.map(|table| table.id),
            is_of_index: false,
        };

        if expression.is_self_contained {
            expression.scalar = Scalar::new(expression.fold_constants(pg::fold::expression));
        }
        Ok(expression)
    }

    /// Compiles a column's DEFAULT, including the assignment cast to the column's type. The text `DEFAULT` stands for
    /// the default of that type.
    pub fn default(text: &str, column: &ColumnDescriptor, callable: &ReferencedRoutines) -> SqlResult<Self> {
        Self::default_in(&callable.catalog(), text, column, callable)
    }

    /// Like [`Self::default`], for a default that may look up any sequence of `catalog` by name when it is evaluated.
    pub fn default_in(
        catalog: &CatalogSnapshot,
        text: &str,
        column: &ColumnDescriptor,
        callable: &ReferencedRoutines,
    ) -> SqlResult<Self> {
        let catalog = catalog.shared();
        let session = SessionSnapshot::without_path();

        let ty = column.column_type.pg_type.oid();
        let typmod = column.column_type.type_mod;
        let default = (text != "DEFAULT").then(|| StoredSql::expression(text));
        let attribute = Attribute::new(&column.name, 1, ty, typmod, catalog.type_of(ty).map_or(0, |row| row.collation));
        let table = Relation { columns: vec![Attribute { default, ..attribute }], ..Relation::default() };

        let mut analyzer = Analyzer::new(&catalog, &session);
        let value = match analyzer.column_default(&table, 1)? {
            Some(value) => value,
            None => analyzer
                .coerce(Expr::null(oid::UNKNOWN), ty, typmod, Coercion::Assignment, None)?
                .unwrap_or(Expr::null(ty)),
        };
        Self::new((Arc::clone(&catalog), value), callable, None, Some(column))
    }

    /// Compiles a CHECK condition over a table's rows. Fails with 42804 if it is not boolean.
    pub fn check(text: &str, table: &TableDescriptor) -> SqlResult<Self> {
        let callable = &table.family.callable;
        Self::new(analyze(&callable.catalog(), table, Clause::new(Place::Check), text)?, callable, Some(table), None)
    }

    /// Compiles an expression of any type over a table's rows.
    pub fn computed(text: &str, table: &TableDescriptor) -> SqlResult<Self> {
        let callable = &table.family.callable;
        let clause = Clause::of_kind(TextKind::Expression);
        Self::new(analyze(&callable.catalog(), table, clause, text)?, callable, Some(table), None)
    }

    /// Compiles a stored expression over a table's rows, which may use any object of `catalog`.
    pub fn in_catalog(sql: &StoredSql, table: &TableDescriptor, catalog: &CatalogSnapshot) -> SqlResult<Self> {
        let (shared, relation) = catalog.with_table(table)?;
        let session = SessionSnapshot::without_path();
        let analyze = |analyzer: &mut Analyzer<'_>| {
            analyzer.table_expression(&relation, sql.node()?, Place::ColumnTransform, None)
        };
        let written = Analyzer::new(&shared, &session).stored(sql, analyze)?;
        Self::new((shared, written), &catalog.callable([sql.text()].into_iter()), Some(table), None)
    }

    /// Returns the type of an expression over a table's rows, and whether it calls a function that is not IMMUTABLE.
    /// The expression may call user-defined functions.
    pub fn described(text: &str, table: &TableDescriptor, catalog: &CatalogSnapshot) -> SqlResult<(ColumnType, bool)> {
        let (catalog, expr) = analyze(catalog, table, Clause::of_kind(TextKind::Expression), text)?;
        Ok((result_type(&expr)?, volatility(&*catalog, &expr)? != pg::catalog::Volatility::Immutable))
    }

    /// Returns the expression's result type.
    pub fn gives(&self) -> ColumnType {
        self.result_type
    }

    /// Returns the collator of the expression's values. `None` if they are not texts, or are in byte order.
    pub fn collator(&self) -> Option<Collator> {
        self.collator
    }

    /// Returns true if the expression combines different collations, so that its values have none.
    pub fn has_collation_conflict(&self) -> bool {
        self.has_collation_conflict
    }

    /// Compiles an expression over a table's rows, with the assignment cast to `column`. Fails with 42804 if there is
    /// no such cast.
    pub fn assigned(text: &str, table: &TableDescriptor, column: &ColumnDescriptor) -> SqlResult<Self> {
        let callable = &table.family.callable;
        Self::new(analyze(&callable.catalog(), table, assignment(column), text)?, callable, Some(table), Some(column))
    }

    /// Compiles the cast of a row's only value from the type `from` to the type `to`. Returns `None` if the context
    /// allows no such cast.
    pub(crate) fn cast(
        catalog: &CatalogSnapshot,
        from: ColumnType,
        to: ColumnType,
        context: Coercion,
    ) -> SqlResult<Option<Self>> {
        Self::cast_stored_as(catalog, from, to, context, to)
    }

    /// Like [`Self::cast`] with an explicit cast, but without the modifier and the domain constraints of `to`.
    pub(crate) fn cast_to_base(catalog: &CatalogSnapshot, from: ColumnType, to: ColumnType) -> SqlResult<Option<Self>> {
        Self::cast_stored_as(catalog, from, to.pg_type.below_domains().plain(), Coercion::Explicit, to)
    }

    /// Compiles a cast whose result has the form in which a column of the type `stored_type` holds it.
    fn cast_stored_as(
        catalog: &CatalogSnapshot,
        from: ColumnType,
        to: ColumnType,
        context: Coercion,
        stored_type: ColumnType,
    ) -> SqlResult<Option<Self>> {
        let shared = catalog.shared();
        let session = SessionSnapshot::without_path();
        let _current = Runtime::for_analysis(&session, &shared);

        let variable = ExprKind::Var(tree::Var { relation: 0, attnum: 1, levels_up: 0 });
        let operand = Expr::new(variable, from.pg_type.oid()).with_typmod(from.type_mod);
        let cast = Analyzer::new(&shared, &session).coerce(operand, to.pg_type.oid(), to.type_mod, context, None)?;
        let Some(cast) = cast else { return Ok(None) };

        let table = TableDescriptor::new(
            TableDescriptor::UNSTORED_ID,
            "cast",
            vec![ColumnDescriptor::new(1, "operand", from)],
            Vec::new(),
        );
        let result = ColumnDescriptor::new(1, "result", stored_type);
        Self::new((Arc::clone(&shared), cast), &table.family.callable, Some(&table), Some(&result)).map(Some)
    }

    /// Returns the expression after constant folding with `fold`, a function of [`pg::fold`]. If folding fails, returns
    /// the original expression, so that the error is raised at evaluation instead.
    pub(crate) fn fold_constants(
        &self,
        fold: impl Fn(Expr, Option<&[Value]>, &Runtime<'_>) -> pg::Result<Expr>,
    ) -> Expr {
        let expr = self.scalar.expr();
        let session_snapshot = SessionSnapshot { schemas: self.body_path.clone(), ..SessionSnapshot::default() };
        let attempt = || fold(expr.clone(), None, &Runtime::new(&session_snapshot, &self.catalog, &NoHost));

        // Other statements get the result from a cache, and an index matches no query without it. So after an
        // interrupt, constants of a usual cost are still folded.
        let folded = match pg::interrupt::watched(attempt) {
            (Err(_), true) => pg::interrupt::checked(folding_allowance(), || pg::interrupt::abortable(attempt)),
            (folded, _) => folded,
        };
        folded.unwrap_or_else(|_| expr.clone())
    }

    /// Returns a catalog with the types, functions and relations that the expression refers to.
    pub fn catalog(&self) -> &Arc<dyn Catalog> {
        &self.catalog
    }

    /// Returns the id of the table whose row the expression reads; `None` for a default.
    pub fn table_id(&self) -> Option<u32> {
        self.table_id
    }

    /// Marks the expression as a key or the predicate of an index.
    #[must_use]
    pub(crate) fn into_index_expression(self) -> Self {
        Expression { is_of_index: true, ..self }
    }

    /// Whether the expression is a key or the predicate of an index.
    pub fn is_of_index(&self) -> bool {
        self.is_of_index
    }

    /// Whether the expression calls a user-defined function.
    pub fn calls_users(&self) -> bool {
        self.calls_users
    }

    /// Whether the expression may read or advance a sequence, itself or through a user-defined function.
    pub fn may_use_sequences(&self) -> bool {
        let is_sequence_function = |function: u32| SEQUENCE_FUNCTIONS.contains(&pg::overrides::original_oid(function));
        let is_sequence_call = |part: &Expr| called_function(part).is_some_and(is_sequence_function);
        self.is_volatile() && (self.calls_users || self.scalar.expr().find_local(&is_sequence_call).is_some())
    }

    /// Whether the expression is VOLATILE: its value may differ at each evaluation.
    pub fn is_volatile(&self) -> bool {
        self.volatility == Volatility::Volatile
    }

    /// Whether the expression's value depends only on the row, according to the declared volatility of its functions.
    pub fn is_immutable(&self) -> bool {
        self.volatility == Volatility::Immutable
    }

    /// Returns the positions of the columns that the expression reads. A virtual column counts as those that it reads.
    pub fn columns(&self) -> impl Iterator<Item = usize> {
        self.input_columns.iter().map(|(at, _)| *at)
    }

    /// Returns the column's position if the expression is a plain column reference.
    pub fn as_column(&self) -> Option<usize> {
        eval::as_column(self.scalar.expr())
            .map(|column| column.index())
            .filter(|at| self.input_columns == [(*at, self.result_type)])
    }

    /// Evaluates the expression for a row, whose values are in the descriptor's column order.
    pub fn eval(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<Datum> {
        if let Some(at) = self.as_column() {
            return Ok(row[at].clone());
        }

        let mut registers = Vec::with_capacity(self.input_columns.last().map_or(0, |(at, _)| at + 1));
        for (at, column_type) in &self.input_columns {
            registers.resize_with(*at, || Value::Null);
            registers.push(values::value(&row[*at], *column_type)?);
        }

        let value = if self.is_self_contained {
            self.compute(&registers, &Runtime::for_execution(&DEFAULT_FACTS, &self.catalog, &NoHost))?
        } else {
            evaluator.evaluate(self, &registers)?
        };
        values::datum(value, self.result_type)
    }

    /// Returns a function that does what [`Expression::eval`] does. It sets up the evaluation only once for many rows.
    fn for_many_rows<'a>(&'a self, evaluator: &'a dyn Evaluator) -> impl FnMut(&[Datum]) -> SqlResult<Datum> {
        let runtime = self.is_self_contained.then(|| Runtime::for_execution(&DEFAULT_FACTS, &self.catalog, &NoHost));
        let mut registers = vec![Value::Null; self.input_columns.last().map_or(0, |(at, _)| at + 1)];
        move |row| {
            let Some(runtime) = &runtime else { return self.eval(row, evaluator) };
            for (at, column_type) in &self.input_columns {
                registers[*at] = values::value(&row[*at], *column_type)?;
            }
            values::datum(self.scalar.eval(&mut RowEnvironment::new(&registers, &[], runtime))?, self.result_type)
        }
    }

    fn compute(&self, registers: &[Value], runtime: &Runtime<'_>) -> SqlResult<Value> {
        Ok(self.scalar.eval(&mut RowEnvironment::new(registers, &[], runtime))?)
    }
}

/// If `expr` is a column reference, rewrites it to read that column from the input row, adds the column to `reads`, and
/// returns true. Fails with 0A000 if `expr` is a subquery, an aggregate or a window function.
fn bind_column(
    expr: &mut Expr,
    table: Option<&TableDescriptor>,
    reads: &mut BTreeMap<usize, ColumnType>,
) -> SqlResult<bool> {
    let mut register = |(at, column): (usize, &ColumnDescriptor), type_oid: u32| {
        reads.insert(at, column.column_type);
        eval::column(ColumnId(at as u32), type_oid, column.column_type.type_mod)
    };

    match (&expr.kind, table) {
        (ExprKind::Var(var), Some(table)) if var.attnum == TABLE_OID => {
            expr.kind = ExprKind::Const(Value::Oid(table.id))
        }
        (ExprKind::Var(var), Some(table)) if var.attnum == 0 => {
            let fields = table.visible().map(|column| register(column, column.1.column_type.pg_type.oid())).collect();
            *expr = eval::named_row(table.visible().map(|(_, column)| column.name.clone()).collect(), fields, expr.ty);
        }
        (ExprKind::Var(var), Some(table)) => {
            let column = usize::try_from(var.attnum - 1).ok().and_then(|at| table.visible().nth(at));
            let column = column.ok_or_else(|| SqlError::unsupported("a system column in an expression of a table"))?;
            *expr = register(column, expr.ty);
        }
        (ExprKind::SubLink(_) | ExprKind::Agg(_) | ExprKind::Window(_), _) => {
            return Err(SqlError::unsupported(
                "a subquery, an aggregate or a window function in an expression of a table",
            ));
        }
        _ => return Ok(false),
    }
    Ok(true)
}

fn is_immutable(expr: &Expr) -> bool {
    // The types whose text form does not depend on any session setting.
    const FIXED: [u32; 10] = [
        oid::TEXT,
        oid::VARCHAR,
        oid::BOOL,
        oid::INT2,
        oid::INT4,
        oid::INT8,
        oid::NUMERIC,
        oid::UUID,
        oid::JSON,
        oid::JSONB,
    ];

    let is_declared =
        |function: u32| tree::function(function).is_some_and(|function| function.volatility == Volatility::Immutable);
    let is_own_immutable = match &expr.kind {
        ExprKind::Func(call) => is_declared(call.oid),
        ExprKind::ScalarArrayOp { func, .. } => is_declared(*func),
        ExprKind::CoerceViaIo(inner, ..) => FIXED.contains(&inner.ty) && FIXED.contains(&expr.ty),
        ExprKind::Var(var) => var.attnum > 0,
        ExprKind::SqlValue(_) => false,
        _ => !eval::is_mutable_json(expr),
    };
    is_own_immutable && expr.children().into_iter().all(is_immutable)
}

/// A compiled CHECK constraint.
#[derive(Clone, Debug)]
pub struct Check {
    /// The constraint's name.
    pub name: String,
    condition: Arc<SqlResult<Expression>>,
}

impl Check {
    /// Compiles a CHECK constraint of `table`. If the condition does not compile, checking any row fails with that
    /// error.
    pub fn new(table: &TableDescriptor, check: &CheckDescriptor) -> Self {
        Check { name: check.name.clone(), condition: Arc::new(Expression::check(&check.expr, table)) }
    }

    /// Compiles the NOT NULL constraint of the virtual column at position `at`, which only its expression can meet.
    pub fn not_null(table: &TableDescriptor, at: usize) -> Self {
        let name = table.columns[at].name.clone();
        let condition = Expression::check(&format!("{} IS DISTINCT FROM NULL", quoted(&name)), table);
        Check { name, condition: Arc::new(condition) }
    }

    /// Whether the row satisfies the constraint: the condition is true or NULL.
    pub fn holds(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<bool> {
        let condition = (*self.condition).as_ref().map_err(SqlError::clone)?;
        Ok(condition.eval(row, evaluator)? != Datum::Bool(false))
    }

    /// Returns a function that does what [`Check::holds`] does, but is faster for many rows.
    pub fn for_many_rows<'a>(&'a self, evaluator: &'a dyn Evaluator) -> impl FnMut(&[Datum]) -> SqlResult<bool> {
        let mut condition = (*self.condition).as_ref().map(|condition| condition.for_many_rows(evaluator));
        move |row| match &mut condition {
            Ok(condition) => Ok(!matches!(condition(row)?, Datum::Bool(false))),
            Err(error) => Err(SqlError::clone(error)),
        }
    }

    /// Returns the positions of the columns that the condition reads.
    pub fn columns(&self) -> Vec<usize> {
        self.condition.iter().flat_map(Expression::columns).collect()
    }

    /// Whether the condition calls a volatile user-defined function, which must see the statement's earlier writes.
    pub fn sees_writes(&self) -> bool {
        (*self.condition).as_ref().is_ok_and(|condition| condition.calls_users() && condition.is_volatile())
    }
}
