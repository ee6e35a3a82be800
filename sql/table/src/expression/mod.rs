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

use catalog::{
    CatalogSnapshot, ColumnDescriptor, ReferencedRoutines, TableDescriptor,
    analyzer_catalog::{self, new_column},
    descriptor::CheckDescriptor,
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
    types::{ColumnType, Datum, FormatSettings, PgType, values},
};
use pg::{
    AnalyzerCatalog, Host, NoHost, Runtime, SessionSnapshot, Statement, Value,
    collation::Collator,
    eval::{self, ColumnId, RowEnvironment, Scalar},
    oid,
    tree::{self, Expr, ExprKind, Volatility},
};

pub mod virtual_columns;

/// The name of a dummy table. Analysing an INSERT of an expression into this table makes the SQL analyser add the
/// assignment cast to the expression.
const ASSIGNED: &str = "assigned to";

/// The id of the dummy table `ASSIGNED`. No user table has this id.
const ASSIGNED_ID: u32 = 499_999_999;

/// `pg_attribute.attnum` of `tableoid`.
const TABLE_OID: i16 = -6;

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
        expression.compute(registers, &session_snapshot, &NoHost)
    }
}

impl Evaluator for Runtime<'_> {
    fn evaluate(&self, expression: &Expression, registers: &[Value]) -> SqlResult<Value> {
        expression.compute(registers, self.session_snapshot, self.host())
    }
}

impl<E: Evaluator + ?Sized> Evaluator for &E {
    fn evaluate(&self, expression: &Expression, registers: &[Value]) -> SqlResult<Value> {
        (**self).evaluate(expression, registers)
    }
}

/// Runs `work`, which evaluates several expressions for each of many rows. Outside a running statement, each change
/// between two expressions would register their types with the thread again.
pub async fn with_retained_types<T>(work: impl Future<Output = SqlResult<T>>) -> SqlResult<T> {
    let (names, mut work) = (Arc::new(ReferencedRoutines::default().names()?), std::pin::pin!(work));
    std::future::poll_fn(|context| {
        let _statement = Runtime::new(&DEFAULT_FACTS, &names, &NoHost);
        work.as_mut().poll(context)
    })
    .await
}

/// A compiled SQL expression. It reads the columns of one table row, or no columns at all, as a default does.
pub struct Expression {
    scalar: Scalar,
    analyzer_catalog: Arc<AnalyzerCatalog>,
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
}

impl fmt::Debug for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.scalar.fmt(f)
    }
}

/// Analyses a statement that was built around a stored expression, such as a default or a check. The names in that
/// expression were already resolved when it was defined.
fn analyze_statement(sql: &str, mut names: AnalyzerCatalog) -> SqlResult<Statement> {
    let parsed = pg::parse(sql)?.pop().ok_or_else(|| SqlError::syntax("syntax error at end of input"))?;
    names.add_aliases(sql)?;
    let session = pg::SessionSnapshot::without_path().with_markers(sql);
    Ok(Statement::with_needed_types(&parsed, Arc::new(names), &[], false, &session)?)
}

fn build_select(text: &str, table: &TableDescriptor) -> String {
    format!("SELECT ({text}) FROM {}.{}", quoted(&table.schema), quoted(&table.name))
}

/// Builds the statement that assigns an expression over the rows of `table` to the column of [`ASSIGNED`].
pub(crate) fn build_assignment(text: &str, table: &TableDescriptor) -> String {
    format!("INSERT INTO public.{} {}", quoted(ASSIGNED), build_select(text, table))
}

/// Analyses `sql`, which may read `table` and write `column` of [`ASSIGNED`].
pub(crate) fn analyze_over_row(
    sql: &str,
    callable: &ReferencedRoutines,
    table: Option<&TableDescriptor>,
    column: Option<&ColumnDescriptor>,
) -> SqlResult<Statement> {
    let mut names = callable.names()?;
    if let Some(table) = table {
        let columns = Vec::from_iter(table.visible().map(|(_, column)| new_column(column)));
        names.add_table(table.id, (&table.schema, &table.name), &columns, &[])?;
        analyzer_catalog::add_collations(&mut names, table);
    }
    if let Some(column) = column {
        names.add_table(ASSIGNED_ID, ("public", ASSIGNED), &[new_column(column)], &[])?;
    }
    callable.add_relations(&mut names)?;
    analyze_statement(sql, names)
}

fn result_type(statement: &Statement) -> SqlResult<ColumnType> {
    let (oid, type_mod) = statement.columns().first().map(|column| (column.oid, column.type_mod)).unwrap_or_default();
    let pg_type = PgType::from_oid(oid)
        .ok_or_else(|| SqlError::unsupported(format!("a stored expression of type {}", pg::types::shown(oid))))?;
    Ok(ColumnType { pg_type, type_mod })
}

impl Expression {
    /// Compiles `sql`, which computes one value from a row of `table`. With `column`, it writes that column of
    /// [`ASSIGNED`], so that the value gets the assignment cast to the column's type.
    fn new(
        sql: &str,
        callable: &ReferencedRoutines,
        table: Option<&TableDescriptor>,
        column: Option<&ColumnDescriptor>,
    ) -> SqlResult<Self> {
        let statement = analyze_over_row(sql, callable, table, column)?;
        let output_type = column.map_or_else(|| result_type(&statement), |column| Ok(column.column_type))?;
        let (mut expr, mut reads) = (single_target_expr(&statement)?, BTreeMap::new());
        if let Some(table) = table.filter(|table| table.has_virtual_columns()) {
            virtual_columns::expand(&mut expr, table)?;
        }
        statement.recall_functions();
        let volatility = match statement.is_volatile() {
            true => Volatility::Volatile,
            false if is_immutable(&expr) => Volatility::Immutable,
            false => Volatility::Stable,
        };
        let volatility = volatility.max(tree::default_argument_volatility(&expr));
        let checks_domain =
            expr.find(0, &mut |part, _| matches!(part.kind, ExprKind::CoerceToDomain(..)).then_some(())).is_some();
        let calls_users = statement.calls_users();
        let mut bound = Ok(());
        expr.each_mut(0, &mut |part, _| {
            bind_column(part, table, &mut reads).map_err(|error| bound = Err(error)).unwrap_or(true)
        });
        bound?;
        let mut expression = Expression {
            scalar: Scalar::new(expr),
            analyzer_catalog: Arc::clone(statement.names()),
            input_columns: reads.into_iter().collect(),
            result_type: output_type,
            collator: statement.collation(0).and_then(|collation| collation.collator),
            has_collation_conflict: statement.has_collation_conflict(0),
            body_path: callable.body_path(),
            volatility,
            calls_users,
            is_self_contained: volatility == Volatility::Immutable
                && !statement.is_mutable()
                && !calls_users
                && !checks_domain,
        };
        if expression.is_self_contained {
            expression.scalar = Scalar::new(expression.fold_constants(pg::fold::expression));
        }
        Ok(expression)
    }

    /// Compiles a column's DEFAULT, including the assignment cast to the column's type.
    pub fn default(text: &str, column: &ColumnDescriptor, callable: &ReferencedRoutines) -> SqlResult<Self> {
        let sql = format!("INSERT INTO public.{} VALUES ({text})", quoted(ASSIGNED));
        Self::new(&sql, callable, None, Some(column)).map_err(|error| match error.sqlstate {
            SqlState::DATATYPE_MISMATCH => {
                let message = error.message.replacen(" but expression is of", " but default expression is of", 1);
                SqlError::new(error.sqlstate, message).with_hint("You will need to rewrite or cast the expression.")
            }
            _ => error,
        })
    }

    /// Compiles a CHECK condition over a table's rows. Fails with 42804 if it is not boolean.
    pub fn check(text: &str, table: &TableDescriptor) -> SqlResult<Self> {
        let expression = Self::computed(text, table)?;
        if expression.result_type.pg_type != PgType::Bool {
            let message = format!(
                "argument of CHECK must be type boolean, not type {}",
                expression.result_type.pg_type.sql_name()
            );
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        Ok(expression)
    }

    /// Compiles an expression of any type over a table's rows.
    pub fn computed(text: &str, table: &TableDescriptor) -> SqlResult<Self> {
        Self::new(&build_select(text, table), &table.family.callable, Some(table), None)
    }

    /// Returns the type of an expression over a table's rows, and whether it calls a function that is not IMMUTABLE.
    /// The expression may call user-defined functions.
    pub fn described(text: &str, table: &TableDescriptor, catalog: &CatalogSnapshot) -> SqlResult<(ColumnType, bool)> {
        let sql = build_select(text, table);
        let statement = analyze_statement(&sql, Arc::unwrap_or_clone(analyzer_catalog::of(&sql, catalog)?))?;
        statement.recall_functions();
        let of_defaults = tree::default_argument_volatility(&single_target_expr(&statement)?);
        Ok((result_type(&statement)?, statement.is_mutable() || of_defaults != Volatility::Immutable))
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
        let (target, callable) = (quoted(ASSIGNED), &table.family.callable);
        Self::new(&build_assignment(text, table), callable, Some(table), Some(column)).or_else(|error| {
            if error.sqlstate != SqlState::CANNOT_COERCE {
                return Err(error);
            }
            // A row constructor can be cast to a composite type only where it is written, not as a query's column.
            let (schema, name) = (quoted(&table.schema), quoted(&table.name));
            let sql = format!("UPDATE public.{target} SET {target} = ({text}) FROM {schema}.{name}");
            let column = ColumnDescriptor { name: ASSIGNED.to_owned(), ..column.clone() };
            Self::new(&sql, callable, Some(table), Some(&column))
        })
    }

    /// Returns the expression after constant folding with `fold`, a function of [`pg::fold`]. If folding fails, returns
    /// the original expression, so that the error is raised at evaluation instead.
    pub(crate) fn fold_constants(
        &self,
        fold: impl Fn(Expr, Option<&[Value]>, &Runtime<'_>) -> pg::Result<Expr>,
    ) -> Expr {
        let (expr, session_snapshot) =
            (self.scalar.expr(), SessionSnapshot { schemas: self.body_path.clone(), ..SessionSnapshot::default() });
        fold(expr.clone(), None, &Runtime::new(&session_snapshot, &self.analyzer_catalog, &NoHost))
            .unwrap_or_else(|_| expr.clone())
    }

    /// Returns the types, functions and relations that the expression refers to.
    pub fn names(&self) -> &Arc<AnalyzerCatalog> {
        &self.analyzer_catalog
    }

    /// Whether the expression calls a user-defined function.
    pub fn calls_users(&self) -> bool {
        self.calls_users
    }

    /// Whether the expression is VOLATILE: its value may differ at each evaluation.
    pub fn is_volatile(&self) -> bool {
        self.volatility == Volatility::Volatile
    }

    /// Whether the expression's value depends only on the row, according to the declared volatility of its functions.
    pub fn is_immutable(&self) -> bool {
        self.volatility == Volatility::Immutable
    }

    /// Whether the assignment cast to the expression's column is not IMMUTABLE.
    pub fn has_mutable_cast(&self) -> bool {
        tree::has_mutable_implicit_cast(self.scalar.expr())
    }

    /// Returns true if the expression has SQL/JSON whose result may depend on a setting.
    pub fn has_mutable_json(&self) -> bool {
        self.scalar.expr().find(0, &mut |part, _| eval::is_mutable_json(part).then_some(())).is_some()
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
        let value = match self.is_self_contained {
            true => self.compute(&registers, &DEFAULT_FACTS, &NoHost)?,
            false => evaluator.evaluate(self, &registers)?,
        };
        values::datum(value, self.result_type)
    }

    /// Returns a function that does what [`Expression::eval`] does. It sets up the evaluation only once for many rows.
    fn for_many_rows<'a>(&'a self, evaluator: &'a dyn Evaluator) -> impl FnMut(&[Datum]) -> SqlResult<Datum> {
        let runtime = self.is_self_contained.then(|| Runtime::new(&DEFAULT_FACTS, &self.analyzer_catalog, &NoHost));
        let mut registers = vec![Value::Null; self.input_columns.last().map_or(0, |(at, _)| at + 1)];
        move |row| {
            let Some(runtime) = &runtime else { return self.eval(row, evaluator) };
            for (at, column_type) in &self.input_columns {
                registers[*at] = values::value(&row[*at], *column_type)?;
            }
            values::datum(self.scalar.eval(&mut RowEnvironment::new(&registers, &[], runtime))?, self.result_type)
        }
    }

    fn compute(&self, registers: &[Value], session_snapshot: &SessionSnapshot, host: &dyn Host) -> SqlResult<Value> {
        let runtime = Runtime::new(session_snapshot, &self.analyzer_catalog, host);
        Ok(self.scalar.eval(&mut RowEnvironment::new(registers, &[], &runtime))?)
    }
}

/// Returns the expression that a single-column SELECT or INSERT computes. For INSERT … SELECT, that is the selected
/// expression inside the INSERT's assignment cast.
pub(crate) fn single_target_expr(statement: &Statement) -> SqlResult<Expr> {
    let first = |query: &tree::Query| query.targets.first().map(|target| target.expr.clone());
    let query = statement.query();
    let mut expr = first(query).ok_or_else(|| SqlError::internal("an expression without a value"))?;
    if let Some(selected) = query.relations.first().and_then(|relation| first(relation.subquery.as_deref()?)) {
        expr.each_mut(0, &mut |part, _| {
            let is_column = matches!(part.kind, ExprKind::Var(_));
            if is_column {
                part.clone_from(&selected);
            }
            is_column
        });
    }
    Ok(expr)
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
            expr.kind = ExprKind::Const(Value::Oid(pg::oids::oid_of(table.id)))
        }
        (ExprKind::Var(var), Some(table)) if var.attnum == 0 => {
            let fields = table.visible().map(|column| register(column, column.1.column_type.pg_type.oid())).collect();
            *expr = eval::named_row(table.visible().map(|(_, column)| column.name.clone()).collect(), fields, expr.ty);
        }
        (ExprKind::Var(var), Some(table)) => {
            let column = usize::try_from(var.attnum - 1).ok().and_then(|at| table.visible().nth(at));
            *expr = register(
                column.ok_or_else(|| SqlError::unsupported("a system column in an expression of a table"))?,
                expr.ty,
            );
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
