//! Validates the options of COPY statements, by the rules of PostgreSQL 18. Pure logic, without I/O.

use catalog::error::{SqlError, SqlResult, SqlState, sql_bail, sql_error};
use pg::{
    Encoding,
    copy::{CopyOptionValue, RawCopyOption},
};

/// COPY between a table and the client or a URL.
#[derive(Clone, Debug)]
pub struct CopyStatement {
    /// The table or query, the columns, and the direction.
    pub what: pg::Copy,
    /// The data format and its options, such as the delimiter and the NULL string.
    pub layout: Layout,
    /// The URL of the data; `None` for STDIN and STDOUT.
    pub url: Option<String>,
}

impl CopyStatement {
    /// Validates a parsed COPY. Fails with 42601, 22023 or 0A000 for a bad option, and with 0A000 for files and programs of
    /// the server, except URLs of Parquet files.
    pub fn of(parsed: &pg::ParsedStatement) -> SqlResult<Self> {
        let (sql, _) = parsed.source();
        let what = pg::Copy::of(parsed, sql).map_err(|error| SqlError::located(error, sql))?;
        let url = match parsed.node() {
            pg::ast::Node::CopyStmt(copy) if !copy.is_program => copy.filename.as_deref().map(str::to_owned),
            _ => None,
        };
        let url = url.filter(|name| name.contains("://"));
        if what.on_server && url.is_none() {
            return Err(SqlError::unsupported("COPY with a file or program of the server")
                .with_hint("COPY … FROM STDIN and TO STDOUT, and \\copy of psql, use files of the client."));
        }
        let mut raw_options = RawCopyOptions::default();
        for option in &what.options {
            raw_options.add_option(option, what.from, sql)?;
        }
        let layout = raw_options.into_layout(what.from)?;
        if url.is_some() && layout.kind != Kind::Parquet {
            return Err(SqlError::unsupported("COPY with a URL in this format").with_hint("Add (FORMAT parquet)."));
        }
        Ok(CopyStatement { what, layout, url })
    }

    /// Returns this statement with the encoding that its data has for this client. The binary format ignores the
    /// option ENCODING, as in PostgreSQL. Parquet is always in UTF-8.
    pub fn for_client(&self, client_encoding: Encoding) -> Self {
        if self.layout.kind == Kind::Parquet {
            return self.clone();
        }
        let encoding_option = self.layout.encoding.filter(|_| self.layout.kind != Kind::Binary);
        let layout = Layout { encoding: encoding_option.or(Some(client_encoding)), ..self.layout.clone() };
        CopyStatement { what: self.what.clone(), layout, url: None }
    }
}

/// The format of COPY data, with all options resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Text, CSV, binary or Parquet.
    pub kind: Kind,
    /// The byte that separates columns.
    pub delimiter: u8,
    /// The string that represents NULL.
    pub null: String,
    /// The HEADER option.
    pub header: Header,
    /// The quote character of CSV.
    pub quote: u8,
    /// The character that escapes a quote within a quoted CSV field.
    pub escape: u8,
    /// FORCE_QUOTE: the columns whose non-NULL values are always quoted.
    pub force_quote: Columns,
    /// FORCE_NULL: the columns in which the NULL string means NULL even if quoted.
    pub force_null: Columns,
    /// FORCE_NOT_NULL: the columns in which the NULL string is ordinary text.
    pub force_not_null: Columns,
    /// The encoding of the data, if it is known yet.
    pub encoding: Option<Encoding>,
    /// FREEZE was given. It only restricts the table, whose rows are as visible as frozen ones anyway.
    pub freezes: bool,
    /// DEFAULT: the string that stands for a column's default value.
    pub default: Option<String>,
    /// The rules of ON_ERROR ignore; `None` if every error ends the COPY.
    pub tolerance: Option<Tolerance>,
}

/// How COPY FROM treats the rows that it skips, because a column's type refuses their field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tolerance {
    /// REJECT_LIMIT: the number of rows that may be skipped.
    pub limit: Option<u64>,
    /// The option LOG_VERBOSITY.
    pub verbosity: Verbosity,
}

/// Which notices report skipped rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verbosity {
    /// None.
    Silent,
    /// One at the end, with their number.
    Default,
    /// One for each row too.
    Verbose,
}

/// The data format of COPY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The text format: one line per row, with backslash escapes in the fields.
    Text,
    /// The CSV format: one line per row, with quoted fields where necessary.
    Csv,
    /// The binary output of the types' send functions.
    Binary,
    /// Apache Parquet. The rest of the layout is that of the text format, to which input rows are converted.
    Parquet,
}

/// The HEADER option: the meaning of the first line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header {
    /// There is no header; the first line is a row.
    No,
    /// The first line has the column names, which are ignored on input.
    Yes,
    /// The first line has the column names, which must match those of the table.
    Match,
}

/// The columns that FORCE_QUOTE, FORCE_NULL or FORCE_NOT_NULL applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Columns {
    /// All columns: `*`.
    All,
    /// The named columns.
    Named(Vec<String>),
}

impl Columns {
    fn is_none(&self) -> bool {
        matches!(self, Columns::Named(names) if names.is_empty())
    }
}

/// Adds the position of a COPY option in `sql` to its error.
fn with_option_position(error: SqlError, option: &RawCopyOption, sql: &str) -> SqlError {
    let before = option.at.and_then(|at| sql.get(..at));
    match before.and_then(|before| u32::try_from(before.chars().count() + 1).ok()) {
        Some(at) => error.with_position(at),
        None => error,
    }
}

/// The options as written, before defaults and checks.
#[derive(Default)]
struct RawCopyOptions {
    kind: Option<Kind>,
    freeze: Option<bool>,
    delimiter: Option<String>,
    null: Option<String>,
    header: Option<Header>,
    quote: Option<String>,
    escape: Option<String>,
    force_quote: Option<Columns>,
    force_null: Option<Columns>,
    force_not_null: Option<Columns>,
    encoding: Option<Encoding>,
    default: Option<String>,
    ignores_errors: Option<bool>,
    reject_limit: Option<u64>,
    verbosity: Option<Verbosity>,
}

impl RawCopyOptions {
    /// Adds one option of the statement `sql`. As in PostgreSQL, an argument of the wrong type has no position.
    fn add_option(&mut self, option: &RawCopyOption, from: bool, sql: &str) -> SqlResult<()> {
        let placed = |error| with_option_position(error, option, sql);
        if matches!(option.name.as_str(), "format" | "encoding" | "on_error" | "log_verbosity") {
            option.text()?;
        }
        let added = match option.name.as_str() {
            "format" => set_once(&mut self.kind, format_option(option).map_err(placed)?),
            "freeze" => set_once(&mut self.freeze, option.boolean()?),
            "delimiter" => set_once(&mut self.delimiter, option.text()?),
            "null" => set_once(&mut self.null, option.text()?),
            "header" => set_once(&mut self.header, header_option(option, from)?),
            "quote" => set_once(&mut self.quote, option.text()?),
            "escape" => set_once(&mut self.escape, option.text()?),
            "force_quote" => set_once(&mut self.force_quote, columns_option(option).map_err(placed)?),
            "force_null" => set_once(&mut self.force_null, columns_option(option).map_err(placed)?),
            "force_not_null" => set_once(&mut self.force_not_null, columns_option(option).map_err(placed)?),
            "encoding" => set_once(&mut self.encoding, parse_encoding(option).map_err(placed)?),
            "default" => set_once(&mut self.default, option.text()?),
            "on_error" if !from => Err(invalid_parameter("COPY ON_ERROR cannot be used with COPY TO")),
            "on_error" => set_once(
                &mut self.ignores_errors,
                word_option(option, &[("stop", false), ("ignore", true)]).map_err(placed)?,
            ),
            "reject_limit" => set_once(&mut self.reject_limit, reject_limit_option(option)?),
            "log_verbosity" => {
                let words =
                    [("silent", Verbosity::Silent), ("default", Verbosity::Default), ("verbose", Verbosity::Verbose)];
                set_once(&mut self.verbosity, word_option(option, &words).map_err(placed)?)
            }
            other => Err(SqlError::syntax(format!("option \"{other}\" not recognized"))),
        };
        added.map_err(placed)
    }

    fn tolerance(&self) -> SqlResult<Option<Tolerance>> {
        match self.ignores_errors {
            Some(true) if self.kind == Some(Kind::Binary) => {
                Err(SqlError::syntax("only ON_ERROR STOP is allowed in BINARY mode"))
            }
            Some(true) => Ok(Some(Tolerance {
                limit: self.reject_limit,
                verbosity: self.verbosity.unwrap_or(Verbosity::Default),
            })),
            _ if self.reject_limit.is_some() => {
                Err(invalid_parameter("COPY REJECT_LIMIT requires ON_ERROR to be set to IGNORE"))
            }
            _ => Ok(None),
        }
    }

    /// Fails with 42601 if the format is Parquet and an option describes lines of text.
    fn check_parquet(&self) -> SqlResult<()> {
        let options = [
            ("DELIMITER", self.delimiter.is_some()),
            ("NULL", self.null.is_some()),
            ("DEFAULT", self.default.is_some()),
            ("HEADER", self.header.is_some()),
            ("ENCODING", self.encoding.is_some()),
        ];
        match options.iter().find(|(_, is_given)| *is_given && self.kind == Some(Kind::Parquet)) {
            Some((name, _)) => Err(SqlError::syntax(format!("cannot specify {name} in PARQUET mode"))),
            None => Ok(()),
        }
    }

    fn into_layout(self, from: bool) -> SqlResult<Layout> {
        self.check_parquet()?;
        let kind = self.kind.unwrap_or(Kind::Text);
        let tolerance = self.tolerance()?;
        let binary = kind == Kind::Binary;
        let csv = kind == Kind::Csv;
        for (option_value, name) in [(&self.delimiter, "DELIMITER"), (&self.null, "NULL"), (&self.default, "DEFAULT")] {
            if binary && option_value.is_some() {
                return Err(SqlError::syntax(format!("cannot specify {name} in BINARY mode")));
            }
        }
        let delimiter = self.delimiter.unwrap_or_else(|| if csv { "," } else { "\t" }.to_owned());
        let null = self.null.unwrap_or_else(|| if csv { "" } else { "\\N" }.to_owned());
        let delimiter = one_byte(&delimiter, "delimiter")?;
        if matches!(delimiter, b'\n' | b'\r') {
            return Err(invalid_parameter("COPY delimiter cannot be newline or carriage return"));
        }
        if !csv && matches!(delimiter, b'\\' | b'.' | b'a'..=b'z' | b'0'..=b'9') {
            return Err(invalid_parameter(format!("COPY delimiter cannot be \"{}\"", delimiter as char)));
        }
        let header = self.header.unwrap_or(Header::No);
        if binary && header != Header::No {
            sql_bail!(FEATURE_NOT_SUPPORTED, "cannot specify HEADER in BINARY mode");
        }
        let (quote, escape) = resolve_quote_and_escape(self.quote, self.escape, csv, delimiter)?;
        let none = || Columns::Named(Vec::new());
        let layout = Layout {
            kind,
            delimiter,
            null,
            header,
            quote,
            escape,
            force_quote: self.force_quote.unwrap_or_else(none),
            force_null: self.force_null.unwrap_or_else(none),
            force_not_null: self.force_not_null.unwrap_or_else(none),
            encoding: self.encoding,
            freezes: self.freeze == Some(true),
            default: self.default,
            tolerance,
        };
        layout.check_direction(from)?;
        layout.check_markers().map(|()| layout)
    }
}

impl Layout {
    /// Fails if an option is for the other direction of COPY, or for another format.
    fn check_direction(&self, from: bool) -> SqlResult<()> {
        let unsupported = SqlState::FEATURE_NOT_SUPPORTED;
        let invalid = SqlState::INVALID_PARAMETER_VALUE;
        for (name, is_given, is_for_input, state) in [
            ("FORCE_QUOTE", !self.force_quote.is_none(), false, unsupported),
            ("FORCE_NOT_NULL", !self.force_not_null.is_none(), true, invalid),
            ("FORCE_NULL", !self.force_null.is_none(), true, invalid),
            ("FREEZE", self.freezes, true, invalid),
            ("DEFAULT", self.default.is_some(), true, unsupported),
        ] {
            if is_given && name.starts_with("FORCE") && self.kind != Kind::Csv {
                sql_bail!(FEATURE_NOT_SUPPORTED, "COPY {name} requires CSV mode");
            }
            if is_given && is_for_input != from {
                let direction = if from { "FROM" } else { "TO" };
                return Err(SqlError::new(state, format!("COPY {name} cannot be used with COPY {direction}")));
            }
        }
        Ok(())
    }

    /// Fails unless the strings for NULL and DEFAULT differ, and can be the whole text of a field.
    fn check_markers(&self) -> SqlResult<()> {
        let null = Some(("NULL", &self.null, SqlState::INVALID_PARAMETER_VALUE));
        let default = self.default.as_ref().map(|marker| ("DEFAULT", marker, SqlState::FEATURE_NOT_SUPPORTED));
        for (name, marker, state) in null.into_iter().chain(default) {
            let forbidden = if marker.contains(['\n', '\r']) {
                let name = name.to_lowercase();
                return Err(invalid_parameter(format!(
                    "COPY {name} representation cannot use newline or carriage return"
                )));
            } else if marker.contains(self.delimiter as char) {
                "COPY delimiter"
            } else if self.kind == Kind::Csv && marker.contains(self.quote as char) {
                "CSV quote"
            } else {
                continue;
            };
            return Err(SqlError::new(
                state,
                format!("{forbidden} character must not appear in the {name} specification"),
            ));
        }
        if self.default.as_ref() == Some(&self.null) {
            sql_bail!(FEATURE_NOT_SUPPORTED, "NULL specification and DEFAULT specification cannot be the same");
        }
        Ok(())
    }
}

fn resolve_quote_and_escape(
    quote: Option<String>,
    escape: Option<String>,
    csv: bool,
    delimiter: u8,
) -> SqlResult<(u8, u8)> {
    for (option_value, name) in [(&quote, "quote"), (&escape, "escape")] {
        if !csv && option_value.is_some() {
            sql_bail!(FEATURE_NOT_SUPPORTED, "COPY {} requires CSV mode", name.to_uppercase());
        }
    }
    let quote = one_byte(quote.as_deref().unwrap_or("\""), "quote")?;
    if csv && quote == delimiter {
        return Err(invalid_parameter("COPY delimiter and quote must be different"));
    }
    let escape = escape.map_or(Ok(quote), |escape| one_byte(&escape, "escape"))?;
    Ok((quote, escape))
}

fn one_byte(option_value: &str, name: &str) -> SqlResult<u8> {
    match option_value.as_bytes() {
        [one] => Ok(*one),
        _ => Err(sql_error!(FEATURE_NOT_SUPPORTED, "COPY {name} must be a single one-byte character")),
    }
}

fn set_once<T>(place: &mut Option<T>, value: T) -> SqlResult<()> {
    match place.replace(value) {
        None => Ok(()),
        Some(_) => Err(SqlError::syntax("conflicting or redundant options")),
    }
}

fn invalid_parameter(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// Returns the meaning of an option's value, which must be one of `words` in any case.
fn word_option<T: Copy>(option: &RawCopyOption, words: &[(&str, T)]) -> SqlResult<T> {
    let value = option.text()?;
    let found = words.iter().find(|(word, _)| word.eq_ignore_ascii_case(&value)).map(|(_, meaning)| *meaning);
    found.ok_or_else(|| invalid_parameter(format!("COPY {} \"{value}\" not recognized", option.name.to_uppercase())))
}

fn reject_limit_option(option: &RawCopyOption) -> SqlResult<u64> {
    let text = option.text()?;
    match text.trim().parse::<i64>() {
        Ok(limit @ 1..) => Ok(limit.unsigned_abs()),
        Ok(limit) => Err(invalid_parameter(format!("REJECT_LIMIT ({limit}) must be greater than zero"))),
        Err(_) => Err(SqlError::new(SqlState("22P02"), format!("invalid input syntax for type bigint: \"{text}\""))),
    }
}

fn format_option(option: &RawCopyOption) -> SqlResult<Kind> {
    match option.text()?.as_str() {
        "text" => Ok(Kind::Text),
        "csv" => Ok(Kind::Csv),
        "binary" => Ok(Kind::Binary),
        "parquet" => Ok(Kind::Parquet),
        other => Err(invalid_parameter(format!("COPY format \"{other}\" not recognized"))),
    }
}

fn header_option(option: &RawCopyOption, from: bool) -> SqlResult<Header> {
    match option.as_boolean() {
        Some(true) => Ok(Header::Yes),
        Some(false) => Ok(Header::No),
        None => match option.text()? {
            word if !word.eq_ignore_ascii_case("match") => {
                Err(SqlError::syntax("header requires a Boolean value or \"match\""))
            }
            _ if from => Ok(Header::Match),
            word => Err(sql_error!(FEATURE_NOT_SUPPORTED, "cannot use \"{word}\" with HEADER in COPY TO")),
        },
    }
}

fn columns_option(option: &RawCopyOption) -> SqlResult<Columns> {
    match &option.value {
        CopyOptionValue::All => Ok(Columns::All),
        CopyOptionValue::Names(names) => Ok(Columns::Named(names.clone())),
        _ => Err(invalid_parameter(format!("argument to option \"{}\" must be a list of column names", option.name))),
    }
}

fn parse_encoding(option: &RawCopyOption) -> SqlResult<Encoding> {
    let named = Encoding::named(&option.text()?)?;
    named.ok_or_else(|| invalid_parameter("argument to option \"encoding\" must be a valid encoding name"))
}

/// Parses and validates the COPY statement of a test.
#[cfg(test)]
pub(crate) fn parse(sql: &str) -> SqlResult<CopyStatement> {
    CopyStatement::of(&pg::parse(sql)?[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(sql: &str) -> (&'static str, String) {
        let error = parse(sql).unwrap_err();
        (error.sqlstate.0, error.message.clone())
    }

    #[test]
    fn what_clients_send_is_understood() {
        let layout = |sql: &str| parse(sql).unwrap().layout;
        let text = layout("copy pgbench_accounts from stdin with (freeze on)");
        assert_eq!((text.kind, text.delimiter, &text.null[..]), (Kind::Text, b'\t', "\\N"));
        let csv = layout("COPY t (a, \"B\") TO STDOUT (FORMAT csv, HEADER, FORCE_QUOTE *, NULL 'x')");
        assert_eq!((csv.kind, csv.delimiter, csv.quote, csv.escape), (Kind::Csv, b',', b'"', b'"'));
        assert_eq!((csv.header, csv.force_quote, &csv.null[..]), (Header::Yes, Columns::All, "x"));
        assert_eq!(layout("COPY t FROM STDIN NULL AS 'x' DELIMITER ','").delimiter, b',');
        assert_eq!(layout("COPY BINARY t TO STDOUT").kind, Kind::Binary);
        assert_eq!(layout("COPY t FROM STDIN (HEADER match, ENCODING 'utf-8')").header, Header::Match);
    }

    #[test]
    fn what_does_not_fit_is_refused_as_by_postgresql() {
        let of = |options: &str| refusal(&format!("COPY t FROM STDIN ({options})"));
        let is = |state, message: &str| (state, message.to_owned());
        assert_eq!(of("nonsense"), is("42601", "option \"nonsense\" not recognized"));
        assert_eq!(of("header, header off"), is("42601", "conflicting or redundant options"));
        assert_eq!(of("format binary, null ''"), is("42601", "cannot specify NULL in BINARY mode"));
        assert_eq!(of("delimiter 'ab'"), is("0A000", "COPY delimiter must be a single one-byte character"));
        assert_eq!(of("delimiter 'a'"), is("22023", "COPY delimiter cannot be \"a\""));
        assert_eq!(of("quote '\"'"), is("0A000", "COPY QUOTE requires CSV mode"));
        assert_eq!(of("format csv, force_quote (a)"), is("0A000", "COPY FORCE_QUOTE cannot be used with COPY FROM"));
        assert_eq!(
            of("format csv, null ','"),
            is("22023", "COPY delimiter character must not appear in the NULL specification")
        );
        assert_eq!(of("encoding 'johab'").0, "0A000");
        assert_eq!(of("encoding 'x'").0, "22023");
        assert_eq!(parse("COPY t FROM STDIN (format x)").unwrap_err().position, Some(20));
        assert_eq!(refusal("COPY t FROM").0, "42601");
        assert_eq!(refusal("COPY t FROM '/tmp/x'").0, "0A000");
        assert_eq!(refusal("COPY t FROM 's3://b/x' (FORMAT csv)").0, "0A000");
        assert_eq!(refusal("COPY t FROM PROGRAM 'curl s3://b/x' (FORMAT parquet)").0, "0A000");
        assert_eq!(of("format parquet, header"), is("42601", "cannot specify HEADER in PARQUET mode"));
    }
}
