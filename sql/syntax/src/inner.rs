//! Parses EXPLAIN, PREPARE and EXECUTE, which are about another statement. Pure logic, without I/O.

use catalog::{
    error::{SqlError, SqlResult, sql_bail, sql_error},
    types::PgType,
};
use pg::{
    Inner,
    ast::Node,
    copy::RawCopyOption,
    explain::{Format, Options},
};

use super::{Command, parse_one};

/// A statement nested in EXPLAIN or PREPARE.
#[derive(Clone, Debug)]
pub struct InnerStatement {
    /// The nested statement's text.
    pub sql: String,
    /// The nested statement's offset in the outer statement, in characters, for error positions.
    pub at: u32,
    /// The parsed statement.
    pub command: Command,
}

/// A parsed EXPLAIN statement.
#[derive(Clone, Debug)]
pub struct ExplainStatement {
    /// The statement to explain.
    pub inner: InnerStatement,
    /// The options of EXPLAIN.
    pub options: Options,
    /// GENERIC_PLAN: the statement may have parameters without values, and is planned for any values.
    pub is_generic: bool,
}

impl ExplainStatement {
    /// Returns the type of EXPLAIN's single result column, which depends on the FORMAT option.
    pub fn result_type(&self) -> PgType {
        match self.options.format {
            Format::Json => PgType::Json,
            Format::Xml => PgType::Other(pg::oid::XML),
            Format::Text | Format::Yaml => PgType::Text,
        }
    }
}

/// A parsed PREPARE statement.
#[derive(Clone, Debug)]
pub struct PrepareStatement {
    /// The name of the prepared statement.
    pub name: String,
    /// The declared types of its parameters, as source text.
    pub types: Vec<String>,
    /// The statement to prepare.
    pub inner: InnerStatement,
}

/// A parsed EXECUTE statement.
#[derive(Clone, Debug)]
pub struct ExecuteStatement {
    /// The name of the prepared statement.
    pub name: String,
    /// The text of the statement, to which the locations in `arguments` refer.
    pub text: String,
    /// The expressions of the arguments.
    pub arguments: Vec<Node>,
}

impl InnerStatement {
    fn parse(inner: Inner) -> SqlResult<Self> {
        let at = inner.at as u32;
        let command = parse_one(&inner.text).map_err(|error| error.shifted(at))?;
        Ok(InnerStatement { sql: inner.text, at, command })
    }
}

/// Converts the parsed EXPLAIN `sql`, and parses the statement within it.
pub(crate) fn parse_explain(parsed: &pg::ParsedStatement, sql: &str) -> SqlResult<ExplainStatement> {
    let explain = pg::Explain::of(parsed, sql).map_err(|error| SqlError::located(error, sql))?;
    let (options, is_generic) = explain_options(&explain.options)?;
    Ok(ExplainStatement { inner: InnerStatement::parse(explain.statement)?, options, is_generic })
}

/// Converts the options of EXPLAIN. Also returns whether GENERIC_PLAN is on.
fn explain_options(raw_options: &[RawCopyOption]) -> SqlResult<(Options, bool)> {
    let last = |name: &str| raw_options.iter().rfind(|option| option.name == name);
    let is_on = |name: &str, default: bool| last(name).map_or(Ok(default), RawCopyOption::boolean);
    let analyze = is_on("analyze", false)?;
    raw_options.iter().try_for_each(|option| check_option(option, analyze))?;

    let options = Options {
        analyze,
        verbose: is_on("verbose", false)?,
        costs: is_on("costs", true)?,
        buffers: is_on("buffers", analyze)?,
        timing: is_on("timing", analyze)?,
        summary: is_on("summary", analyze)?,
        settings: is_on("settings", false)?,
        plan_advice: is_on("plan_advice", false)?,
        format: last("format").map_or(Ok(Format::Text), format_option)?,
    };

    let is_generic = is_on("generic_plan", false)?;
    if is_generic && analyze {
        sql_bail!(INVALID_PARAMETER_VALUE, "EXPLAIN options ANALYZE and GENERIC_PLAN cannot be used together");
    }
    Ok((options, is_generic))
}

fn format_option(option: &RawCopyOption) -> SqlResult<Format> {
    match &*option.text()? {
        "text" => Ok(Format::Text),
        "json" => Ok(Format::Json),
        "yaml" => Ok(Format::Yaml),
        "xml" => Ok(Format::Xml),
        other => {
            Err(sql_error!(INVALID_PARAMETER_VALUE, "unrecognized value for EXPLAIN option \"format\": \"{other}\""))
        }
    }
}

/// Returns whether the option SERIALIZE asks for any format.
fn serialize_option(option: &RawCopyOption) -> SqlResult<bool> {
    match option.text().as_deref() {
        Ok("off" | "none") => Ok(false),
        Ok("text" | "binary") | Err(_) => Ok(true),
        Ok(other) => {
            Err(sql_error!(INVALID_PARAMETER_VALUE, "unrecognized value for EXPLAIN option \"serialize\": \"{other}\""))
        }
    }
}

/// Validates one option of EXPLAIN. MEMORY, SERIALIZE and WAL are accepted, but add nothing to the output.
fn check_option(option: &RawCopyOption, analyze: bool) -> SqlResult<()> {
    let is_on = || if option.name == "serialize" { serialize_option(option) } else { Ok(option.boolean()?) };
    match option.name.as_str() {
        "wal" | "timing" | "serialize" if is_on()? && !analyze => {
            Err(sql_error!(INVALID_PARAMETER_VALUE, "EXPLAIN option {} requires ANALYZE", option.name.to_uppercase()))
        }
        "analyze" | "wal" | "timing" | "verbose" | "costs" | "settings" | "buffers" | "summary" | "generic_plan"
        | "memory" | "serialize" | "plan_advice" => is_on().map(drop),
        "format" => format_option(option).map(drop),
        other => Err(SqlError::syntax(format!("unrecognized EXPLAIN option \"{other}\""))),
    }
}

/// Converts a parsed EXECUTE.
pub(crate) fn parse_execute(parsed: &pg::ParsedStatement) -> SqlResult<ExecuteStatement> {
    let Node::ExecuteStmt(execute) = parsed.node() else { return Err(SqlError::internal("no EXECUTE")) };
    let (text, _) = parsed.source();
    Ok(ExecuteStatement {
        name: execute.name.as_deref().unwrap_or_default().to_owned(),
        text: text.to_owned(),
        arguments: execute.params.iter().flatten().cloned().collect(),
    })
}

/// Converts the parsed PREPARE `sql`, and parses the statement within it.
pub(crate) fn parse_prepare(parsed: &pg::ParsedStatement, sql: &str) -> SqlResult<PrepareStatement> {
    let prepare = pg::Prepare::of(parsed, sql).map_err(|error| SqlError::located(error, sql))?;
    Ok(PrepareStatement { name: prepare.name, types: prepare.types, inner: InnerStatement::parse(prepare.statement)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_options_are_named() {
        let refusal = |options: &str| parse_one(&format!("explain ({options}) select 1")).unwrap_err().message.clone();
        assert!(parse_one("explain (costs off, verbose, format text) select 1").is_ok());

        assert_eq!(refusal("format html"), "unrecognized value for EXPLAIN option \"format\": \"html\"");
        assert_eq!(refusal("timing"), "EXPLAIN option TIMING requires ANALYZE");
        assert_eq!(refusal("colour"), "unrecognized EXPLAIN option \"colour\"");
        assert_eq!(refusal("costs maybe"), "costs requires a Boolean value");
    }

    #[test]
    fn errors_stand_where_the_whole_statement_has_them() {
        assert_eq!(parse_one("explain select 1 +").unwrap_err().position, Some(19));
        let Ok(Command::Prepare(prepare)) = parse_one("prepare p (int, int[]) as select $1") else {
            panic!("no PREPARE")
        };
        assert_eq!(prepare.types, ["int", "int[]"]);
    }
}
