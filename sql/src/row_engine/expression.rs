//! Expressions over no row or one, in PostgreSQL's whole language: DEFAULT and CHECK. PURE.

use std::{collections::HashMap, fmt, sync::Arc};

use catalog::{
    Callable, CatalogSnapshot, ColumnDescriptor, TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
    names::{self, new_column},
    types::{ColumnType, Datum, PgType, values},
};
use pg::{Names, NewColumn, NoHost, Statement};

use crate::{memory, scalar::Env};

/// The table that a DEFAULT is inserted into to be computed.
const ONE_COLUMN: &str = "d";

/// The same for one that reads a table: no table of a user is called so.
const ASSIGNED: &str = "assigned to";

/// No table of a user has this id.
const ASSIGNED_ID: u32 = 499_999_999;

/// An analysed expression.
pub struct Expression {
    statement: Statement,
    /// The table whose row it reads, with the positions and types of its columns.
    reads: Option<(u32, Vec<(usize, ColumnType)>)>,
    gives: ColumnType,
}

impl fmt::Debug for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Expression")
    }
}

fn analysed(sql: &str, names: Names, callable: &Callable) -> SqlResult<Statement> {
    let parsed = pg::parse(sql)?.pop().ok_or_else(|| SqlError::syntax("syntax error at end of input"))?;
    let names = Arc::new(names);
    let analyse = |schemas| {
        Statement::new(&parsed, Arc::clone(&names), &[], false, &pg::Facts { schemas, ..pg::Facts::default() })
    };
    Ok(Names::searching(names.schemas(), callable.schema(), analyse)?)
}

impl Expression {
    /// A column's DEFAULT: the value that its assignment makes.
    pub fn default(text: &str, column: &ColumnDescriptor, callable: &Callable) -> SqlResult<Self> {
        let mut names = callable.names()?;
        names.add_table(0, ("public", ONE_COLUMN), &[new_column(column)], &[])?;
        let sql = format!("INSERT INTO {ONE_COLUMN} ({}) VALUES ({text})", quoted(&column.name));
        let statement = analysed(&sql, names, callable).map_err(|error| match error.sqlstate {
            SqlState::DATATYPE_MISMATCH => {
                let message = error.message.replacen(" but expression is of", " but default expression is of", 1);
                SqlError::new(error.sqlstate, message).with_hint("You will need to rewrite or cast the expression.")
            }
            _ => error,
        })?;
        Ok(Expression { statement, reads: None, gives: column.column_type })
    }

    /// A CHECK over a table's rows.
    pub fn check(text: &str, table: &TableDescriptor) -> SqlResult<Self> {
        let mut names = table.family.callable.names()?;
        let columns: Vec<NewColumn> = table.visible().map(|(_, column)| new_column(column)).collect();
        names.add_table(table.id, (&table.schema, &table.name), &columns, &[])?;
        let sql = format!("SELECT ({text}) FROM {}.{}", quoted(&table.schema), quoted(&table.name));
        let statement = analysed(&sql, names, &table.family.callable)?;
        let gives = statement.columns().first().map_or(0, |column| column.oid);
        if gives != pg::oid::BOOL {
            let message = format!("argument of CHECK must be type boolean, not type {}", pg::types::shown(gives));
            return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
        }
        let oid = statement.relations().into_iter().next();
        let columns = table.visible().map(|(at, column)| (at, column.column_type)).collect();
        Ok(Expression { statement, reads: oid.map(|oid| (oid, columns)), gives: PgType::Bool.plain() })
    }

    /// A value made of a table's row, of whatever type it is.
    pub fn computed(text: &str, table: &TableDescriptor) -> SqlResult<Self> {
        let mut names = table.family.callable.names()?;
        let columns: Vec<NewColumn> = table.visible().map(|(_, column)| new_column(column)).collect();
        names.add_table(table.id, (&table.schema, &table.name), &columns, &[])?;
        let sql = format!("SELECT ({text}) FROM {}.{}", quoted(&table.schema), quoted(&table.name));
        let statement = analysed(&sql, names, &table.family.callable)?;
        let gives = statement.columns().first().map(|column| (column.oid, column.type_mod)).unwrap_or_default();
        let pg_type = PgType::from_oid(gives.0).ok_or_else(|| SqlError::unsupported("an expression of this type"))?;
        let oid = statement.relations().into_iter().next();
        let columns = table.visible().map(|(at, column)| (at, column.column_type)).collect();
        let reads = oid.map(|oid| (oid, columns));
        Ok(Expression { statement, reads, gives: ColumnType { pg_type, type_mod: gives.1 } })
    }

    /// The type of an expression over a table's rows that may call functions of users, and whether a function in it is not IMMUTABLE.
    pub fn described(text: &str, table: &TableDescriptor, catalog: &CatalogSnapshot) -> SqlResult<(ColumnType, bool)> {
        let sql = format!("SELECT ({text}) FROM {}.{}", quoted(&table.schema), quoted(&table.name));
        let parsed = pg::parse(&sql)?.pop().ok_or_else(|| SqlError::syntax("syntax error at end of input"))?;
        let statement = Statement::new(
            &parsed,
            names::of(&sql, catalog)?,
            &[],
            false,
            &pg::Facts { schemas: catalog.searched().path.to_vec(), ..pg::Facts::default() },
        )?;
        let gives = statement.columns().first().map(|column| (column.oid, column.type_mod)).unwrap_or_default();
        let pg_type = PgType::from_oid(gives.0).ok_or_else(|| SqlError::unsupported("an expression of this type"))?;
        Ok((ColumnType { pg_type, type_mod: gives.1 }, statement.is_mutable()))
    }

    /// The type of its values.
    pub fn gives(&self) -> ColumnType {
        self.gives
    }

    /// A value made of a table's row, as an assignment to `column` makes it fit. 42804 when none does.
    pub fn assigned(text: &str, table: &TableDescriptor, column: &ColumnDescriptor) -> SqlResult<Self> {
        let mut names = table.family.callable.names()?;
        let columns: Vec<NewColumn> = table.visible().map(|(_, column)| new_column(column)).collect();
        names.add_table(table.id, (&table.schema, &table.name), &columns, &[])?;
        names.add_table(ASSIGNED_ID, ("public", ASSIGNED), &[new_column(column)], &[])?;
        let (schema, name) = (quoted(&table.schema), quoted(&table.name));
        let sql = format!("INSERT INTO public.{} SELECT ({text}) FROM {schema}.{name}", quoted(ASSIGNED));
        let statement = analysed(&sql, names, &table.family.callable)?;
        let written = statement.write().map(|write| write.table);
        let oid = statement.relations().into_iter().find(|oid| Some(*oid) != written);
        let columns = table.visible().map(|(at, column)| (at, column.column_type)).collect();
        Ok(Expression { statement, reads: oid.map(|oid| (oid, columns)), gives: column.column_type })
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
        // Functions look for others wherever they are: no session's search path is known.
        let facts = values::facts(env.settings, env.now_us);
        let facts = pg::Facts { schemas: self.statement.names().schemas(), ..facts };
        let run = pg::Run { parameters: Vec::new(), facts, host: Box::new(NoHost), written: Vec::new() };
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
