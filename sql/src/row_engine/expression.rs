//! Expressions over no row or one, in PostgreSQL's whole language: DEFAULT and CHECK. PURE.

use std::{collections::HashMap, fmt, sync::Arc};

use catalog::{
    Callable, CatalogSnapshot, ColumnDescriptor, TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
    names::{self, new_column},
    types::{ColumnType, Datum, FormatSettings, PgType, values},
};
use parking_lot::Mutex;
use pg::{Names, Statement, authority::Authority, host::ExpressionHost};

use crate::{memory, scalar::Env};

/// The table that a value is inserted into to be assigned. No table of a user is called so.
const ASSIGNED: &str = "assigned to";

/// No table of a user has this id.
const ASSIGNED_ID: u32 = 499_999_999;

/// An analysed expression.
pub struct Expression {
    statement: Statement,
    /// The table whose row it reads, with the positions and types of its columns.
    reads: Option<(u32, Vec<(usize, ColumnType)>)>,
    gives: ColumnType,
    /// The search path of the bodies of its functions, where no session computes it.
    body_path: Vec<String>,
    /// Those of the one statement that computes it.
    facts: Option<Arc<pg::Facts>>,
}

/// Values of sequences for one evaluation. The expression cannot wait for a value, so it fails and says which one it wants.
#[derive(Default)]
pub struct Draws {
    /// What the calls of `nextval` give, the last call's first.
    pub values: Vec<i64>,
    /// The schema and the name of the sequence of the first call without a value.
    pub wanted: Option<(String, String)>,
}

struct Host {
    settings: FormatSettings,
    draws: Option<Arc<Mutex<Draws>>>,
    /// The innermost function is the last.
    frames: Mutex<Vec<FunctionFrame>>,
}

/// A running function that has settings or is SECURITY DEFINER.
struct FunctionFrame {
    /// Each as `name=value`.
    settings: Vec<String>,
    /// The function's oid, if it is SECURITY DEFINER.
    definer: Option<u32>,
}

impl Host {
    /// The value that the innermost function with this setting gives it.
    fn function_setting(&self, name: &str) -> Option<String> {
        let frames = self.frames.lock();
        let mut settings = frames.iter().rev().flat_map(|frame| &frame.settings).filter_map(|own| own.split_once('='));
        settings.find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value.to_owned())
    }
}

impl ExpressionHost for Host {
    fn push_frame(&self, settings: &[String], definer: Option<u32>) {
        self.frames.lock().push(FunctionFrame { settings: settings.to_vec(), definer });
    }

    fn pop_frame(&self) {
        self.frames.lock().pop();
    }

    fn definer(&self) -> Option<String> {
        let function = self.frames.lock().iter().rev().find_map(|frame| frame.definer)?;
        let catalog = self.settings.catalog.as_ref()?;
        Some(catalog.roles().name_of(catalog.protection(&catalog.securable(function)?).owner))
    }

    fn authorize_call(&self, function: u32) -> pg::Result<()> {
        let catalog = self.settings.catalog.as_ref().filter(|_| self.definer().is_none());
        catalog.map_or(Ok(()), |catalog| catalog.check_execute(function))
    }

    fn draw(&self, schema: &str, sequence: &str) -> pg::Result<i64> {
        if let Some(mut draws) = self.draws.as_ref().map(|draws| draws.lock()) {
            match draws.values.pop() {
                Some(value) => return Ok(value),
                None => draws.wanted = Some((schema.to_owned(), sequence.to_owned())),
            }
        }
        pg::NoHost.draw(schema, sequence)
    }

    fn setting(&self, name: &str) -> pg::Result<Option<String>> {
        match name.to_ascii_lowercase().as_str() {
            "timezone" => Ok(Some(self.settings.time_zone.name().to_owned())),
            name if name.contains('.') => {
                Ok(self.function_setting(name).or_else(|| self.settings.extensions.get(name).cloned()))
            }
            name => pg::NoHost.setting(name),
        }
    }
}

impl fmt::Debug for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Expression")
    }
}

/// Analyses a statement around a bound expression.
fn analysed(sql: &str, mut names: Names) -> SqlResult<Statement> {
    let parsed = pg::parse(sql)?.pop().ok_or_else(|| SqlError::syntax("syntax error at end of input"))?;
    names.add_aliases(sql)?;
    Ok(Statement::new(&parsed, Arc::new(names), &[], false, &pg::Facts::without_path().with_markers(sql))?)
}

fn select(text: &str, table: &TableDescriptor) -> String {
    format!("SELECT ({text}) FROM {}.{}", quoted(&table.schema), quoted(&table.name))
}

fn result_type(statement: &Statement) -> SqlResult<ColumnType> {
    let (oid, type_mod) = statement.columns().first().map(|column| (column.oid, column.type_mod)).unwrap_or_default();
    let pg_type = PgType::from_oid(oid).ok_or_else(|| SqlError::unsupported("an expression of this type"))?;
    Ok(ColumnType { pg_type, type_mod })
}

impl Expression {
    /// `query` gives one value, of the row of `table`. It is assigned to `column`.
    fn new(
        query: String,
        callable: &Callable,
        table: Option<&TableDescriptor>,
        column: Option<&ColumnDescriptor>,
    ) -> SqlResult<Self> {
        let (mut names, mut sql) = (callable.names()?, query);
        if let Some(table) = table {
            let columns = Vec::from_iter(table.visible().map(|(_, column)| new_column(column)));
            names.add_table(table.id, (&table.schema, &table.name), &columns, &[])?;
            names::add_collations(&mut names, table);
        }
        if let Some(column) = column {
            names.add_table(ASSIGNED_ID, ("public", ASSIGNED), &[new_column(column)], &[])?;
            sql = format!("INSERT INTO public.{} {sql}", quoted(ASSIGNED));
        }
        callable.add_relations(&mut names)?;
        let statement = analysed(&sql, names)?;
        let gives = column.map_or_else(|| result_type(&statement), |column| Ok(column.column_type))?;
        let reads = table.map(|table| {
            (pg::oids::oid_of(table.id), table.visible().map(|(at, column)| (at, column.column_type)).collect())
        });
        Ok(Expression { statement, reads, gives, body_path: callable.body_path(), facts: None })
    }

    /// A column's DEFAULT: the value that its assignment makes.
    pub fn default(text: &str, column: &ColumnDescriptor, callable: &Callable) -> SqlResult<Self> {
        Self::new(format!("VALUES ({text})"), callable, None, Some(column)).map_err(|error| match error.sqlstate {
            SqlState::DATATYPE_MISMATCH => {
                let message = error.message.replacen(" but expression is of", " but default expression is of", 1);
                SqlError::new(error.sqlstate, message).with_hint("You will need to rewrite or cast the expression.")
            }
            _ => error,
        })
    }

    /// A CHECK over a table's rows. 42804 for an expression that is no condition.
    pub fn check(text: &str, table: &TableDescriptor) -> SqlResult<Self> {
        let expression = Self::computed(text, table)?;
        if expression.gives.pg_type != PgType::Bool {
            let message =
                format!("argument of CHECK must be type boolean, not type {}", expression.gives.pg_type.sql_name());
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        Ok(expression)
    }

    /// A value made of a table's row, of whatever type it is.
    pub fn computed(text: &str, table: &TableDescriptor) -> SqlResult<Self> {
        Self::new(select(text, table), &table.family.callable, Some(table), None)
    }

    /// The type of an expression over a table's rows that may call functions of users, and whether a function in it is not IMMUTABLE.
    pub fn described(text: &str, table: &TableDescriptor, catalog: &CatalogSnapshot) -> SqlResult<(ColumnType, bool)> {
        let sql = select(text, table);
        let statement = analysed(&sql, Arc::unwrap_or_clone(names::of(&sql, catalog)?))?;
        Ok((result_type(&statement)?, statement.is_mutable()))
    }

    /// The same for one statement, whose search path, database and privileges count.
    pub fn for_statement(self, facts: &Arc<pg::Facts>) -> Self {
        Expression { facts: Some(Arc::clone(facts)), ..self }
    }

    /// The type of its values.
    pub fn gives(&self) -> ColumnType {
        self.gives
    }

    /// A value made of a table's row, as an assignment to `column` makes it fit. 42804 when none does.
    pub fn assigned(text: &str, table: &TableDescriptor, column: &ColumnDescriptor) -> SqlResult<Self> {
        Self::new(select(text, table), &table.family.callable, Some(table), Some(column))
    }

    /// The expression as the key or the predicate of an index. `None` unless it is immutable.
    pub fn for_index(&self) -> Option<pg::probes::IndexExpression> {
        self.statement.index_expression()
    }

    /// It calls a function that a user has written.
    pub fn calls_users(&self) -> bool {
        self.statement.calls_users()
    }

    /// It gives another value each time.
    pub fn is_volatile(&self) -> bool {
        self.statement.is_volatile()
    }

    /// Positions of the columns that it may read.
    pub fn columns(&self) -> impl Iterator<Item = usize> {
        self.reads.iter().flat_map(|(_, columns)| columns).map(|(at, _)| *at)
    }

    /// Its value.
    pub fn eval(&self, env: &Env<'_>) -> SqlResult<Datum> {
        self.eval_drawing(env, None)
    }

    /// The same for an expression that may call `nextval`.
    pub fn eval_drawing(&self, env: &Env<'_>, draws: Option<Arc<Mutex<Draws>>>) -> SqlResult<Datum> {
        let of_env = || match values::facts(env.settings, env.now_us) {
            facts if facts.user.has_search_path => facts,
            facts => pg::Facts { schemas: self.body_path.clone(), ..facts },
        };
        let mut facts = self.facts.as_deref().map_or_else(of_env, pg::Facts::clone);
        if let Some(catalog) = &env.settings.catalog
            && let Some(database) = catalog.object(catalog.searched().database)
        {
            facts.database.clone_from(&database.name);
        }
        let host = Box::new(Host { settings: env.settings.clone(), draws, frames: Mutex::default() });
        let run = pg::Run { parameters: Vec::new(), facts, host, written: Vec::new() };
        let mut tables = HashMap::new();
        if let Some((oid, columns)) = &self.reads {
            let row = columns.iter().map(|(at, column_type)| values::value(&env.row[*at], *column_type));
            tables.insert(*oid, vec![row.collect::<SqlResult<Vec<_>>>()?]);
        }
        let value = memory::bounded(None, || {
            Ok(match self.statement.write() {
                None => self.statement.run(&run, &tables.into())?.pop().and_then(|mut row| row.pop()),
                Some(_) => self.statement.run_write(&run, &tables.into())?.pop().and_then(|mut row| row.new.pop()),
            })
        })?;
        values::datum(value.ok_or_else(|| SqlError::internal("an expression without a value"))?, self.gives)
    }
}
