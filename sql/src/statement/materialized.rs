//! CREATE, REFRESH and ALTER MATERIALIZED VIEW. PURE.
//!
//! Such a view is a table with a query, so that its statements are those about tables with other words in front.

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult};
use sqlparser::ast::{Ident, ObjectName, Statement};

use super::{Command, CreateAs, create_as, parse_one};

/// One of these statements.
#[derive(Clone, Debug, PartialEq)]
pub enum MaterializedStatement {
    /// CREATE.
    Create(CreateAs),
    /// REFRESH.
    Refresh {
        /// Whose rows are made anew.
        name: ObjectName,
        /// Others go on reading the old rows.
        concurrently: bool,
        /// It has rows afterwards.
        with_data: bool,
    },
    /// ALTER, as ALTER TABLE.
    Alter(Arc<Statement>),
}

/// `None` for a statement about something else. 42601 for what PostgreSQL's grammar does not read.
pub fn parse(sql: &str) -> SqlResult<Option<MaterializedStatement>> {
    let Some((verb, rest)) = pg::materialized::split(sql) else { return Ok(None) };
    if let Some(refresh) = pg::materialized::Refresh::parse(sql).map_err(|error| SqlError::located(error, sql))? {
        let parts = refresh.name.0.into_iter().chain([refresh.name.1]);
        let name = ObjectName::from(parts.map(|part| Ident::with_quote('"', part)).collect::<Vec<_>>());
        let (concurrently, with_data) = (refresh.concurrently, refresh.with_data);
        return Ok(Some(MaterializedStatement::Refresh { name, concurrently, with_data }));
    }
    let verb = verb.to_ascii_uppercase();
    let unsupported = || SqlError::unsupported(format!("this form of {verb} MATERIALIZED VIEW"));
    let as_table = || match parse_one(&format!("{verb} TABLE{rest}"))? {
        Command::Sql(statement) => Ok(statement),
        _ => Err(unsupported()),
    };
    Ok(Some(match verb.as_str() {
        "CREATE" => {
            let create = create_as::parse(&format!("CREATE TABLE{rest}"))?;
            MaterializedStatement::Create(create.ok_or_else(unsupported)?)
        }
        "ALTER" => MaterializedStatement::Alter(as_table()?),
        _ => return Ok(None),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_read() {
        let read = |sql: &str| parse(sql).unwrap();
        let Some(MaterializedStatement::Create(create)) =
            read("create materialized view if not exists s.m (a) as select 1 with no data")
        else {
            panic!()
        };
        assert_eq!((&*create.name, &*create.query, create.with_data), ("s.m", "select 1", false));
        let refresh = |sql: &str| match read(sql) {
            Some(MaterializedStatement::Refresh { name, concurrently, with_data }) => {
                (name.to_string(), concurrently, with_data)
            }
            _ => panic!(),
        };
        assert_eq!(refresh("REFRESH MATERIALIZED VIEW CONCURRENTLY s.\"M\";"), ("\"s\".\"M\"".to_owned(), true, true));
        assert_eq!(refresh("refresh materialized view m with no data"), ("\"m\"".to_owned(), false, false));
        assert_eq!(refresh("refresh materialized view m with data ;"), ("\"m\"".to_owned(), false, true));
        assert_eq!(read("drop view a"), None);
        assert_eq!(read("refresh materialized m"), None);
    }
}
