//! EXPLAIN and PREPARE, which are about another statement. PURE.

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::PgType,
};
use pg::{
    Inner,
    copy::{Said, SaidOption},
};

use super::{Command, copy, parse_one};

/// A statement in another one.
#[derive(Clone, Debug)]
pub struct InnerStatement {
    /// Its text.
    pub sql: String,
    /// How many characters stand before that.
    pub at: u32,
    /// What it says.
    pub command: Command,
}

/// EXPLAIN.
#[derive(Clone, Debug)]
pub struct ExplainStatement {
    /// What is explained.
    pub inner: InnerStatement,
    /// ANALYZE: the statement runs.
    pub analyze: bool,
    /// TIMING: each node shows its time.
    pub timing: bool,
    /// SUMMARY: the times of planning and execution follow.
    pub summary: bool,
    /// COSTS: nodes show the rows that the planner expects.
    pub costs: bool,
    /// FORMAT JSON.
    pub json: bool,
}

impl ExplainStatement {
    /// The type of the result's column.
    pub fn result_type(&self) -> PgType {
        PgType::from_oid(pg::oid::JSON).filter(|_| self.json).unwrap_or(PgType::Text)
    }
}

/// PREPARE.
#[derive(Clone, Debug)]
pub struct PrepareStatement {
    /// The name that EXECUTE says.
    pub name: String,
    /// The declared types of its parameters, as source text.
    pub types: Vec<String>,
    /// What is prepared.
    pub inner: InnerStatement,
}

impl InnerStatement {
    fn parse(inner: Inner) -> SqlResult<Self> {
        let at = inner.at as u32;
        let command = parse_one(&inner.text).map_err(|error| error.shifted(at))?;
        Ok(InnerStatement { sql: inner.text, at, command })
    }
}

/// Parses an EXPLAIN. 0A000 for XML and YAML.
pub fn explain(sql: &str) -> SqlResult<ExplainStatement> {
    let explain = pg::Explain::parse(sql).map_err(|error| SqlError::located(error, sql))?;
    let last = |name: &str| explain.options.iter().rfind(|option| option.name == name);
    let is_on = |name: &str, default: bool| last(name).map_or(Ok(default), copy::boolean);
    let analyze = is_on("analyze", false)?;
    explain.options.iter().try_for_each(|option| check_option(option, analyze))?;
    let json = last("format").map(copy::word).transpose()?.is_some_and(|format| format == "json");
    let (timing, summary) = (is_on("timing", analyze)?, is_on("summary", analyze)?);
    let costs = is_on("costs", true)?;
    Ok(ExplainStatement { inner: InnerStatement::parse(explain.statement)?, analyze, timing, summary, costs, json })
}

/// VERBOSE, COSTS, SETTINGS, BUFFERS and WAL are accepted and add nothing.
fn check_option(option: &SaidOption, analyze: bool) -> SqlResult<()> {
    match option.name.as_str() {
        "wal" | "timing" if copy::boolean(option)? && !analyze => {
            let message = format!("EXPLAIN option {} requires ANALYZE", option.name.to_uppercase());
            Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message))
        }
        "analyze" | "wal" | "timing" | "verbose" | "costs" | "settings" | "buffers" | "summary" => {
            copy::boolean(option).map(drop)
        }
        "format" => match &option.said {
            Said::Text(text) if text == "text" || text == "json" => Ok(()),
            Said::Text(text) if ["xml", "yaml"].contains(&text.as_str()) => {
                Err(SqlError::unsupported(format!("EXPLAIN (FORMAT {})", text.to_uppercase())))
            }
            _ => {
                let message = format!("unrecognized value for EXPLAIN option \"format\": \"{}\"", copy::word(option)?);
                Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message))
            }
        },
        other => Err(SqlError::syntax(format!("unrecognized EXPLAIN option \"{other}\""))),
    }
}

/// Parses a PREPARE.
pub fn prepare(sql: &str) -> SqlResult<PrepareStatement> {
    let prepare = pg::Prepare::parse(sql).map_err(|error| SqlError::located(error, sql))?;
    Ok(PrepareStatement { name: prepare.name, types: prepare.types, inner: InnerStatement::parse(prepare.statement)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_that_wait_are_named() {
        let refusal = |options: &str| explain(&format!("explain ({options}) select 1")).unwrap_err().message.clone();
        assert!(explain("explain (costs off, verbose, format text) select 1").is_ok());

        assert!(refusal("format xml").contains("EXPLAIN (FORMAT XML)"));
        assert_eq!(refusal("timing"), "EXPLAIN option TIMING requires ANALYZE");
        assert_eq!(refusal("colour"), "unrecognized EXPLAIN option \"colour\"");
        assert_eq!(refusal("costs maybe"), "costs requires a Boolean value");
    }

    #[test]
    fn errors_stand_where_the_whole_statement_has_them() {
        assert_eq!(explain("explain select 1 +").unwrap_err().position, Some(19));
        assert_eq!(prepare("prepare p (int, int[]) as select $1").unwrap().types, ["int", "int[]"]);
    }
}
