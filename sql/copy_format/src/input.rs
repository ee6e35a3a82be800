//! Parses chunks of COPY input into table rows. Pure logic, without I/O.

use bytes::Bytes;
use catalog::{
    Table,
    error::{SqlError, SqlResult, SqlState},
    types::{ColumnType, Datum, Format, FormatSettings, PgType, binary, opaque, text, values},
};
use scalar::{Env, Scalar, TypedScalar, assignment, default};
use table::write::Target;

use super::{bad_format, columns_of, fields, forced_columns, lines::Lines, tuples::Tuples};
use crate::{
    name_parser::NameParser,
    options::{CopyStatement, Header, Kind, Layout},
    recode::{self, StreamDecoder},
};

/// Maximum number of characters of a line or value that an error message quotes, as in PostgreSQL.
const SHOWN: usize = 100;

/// The parser of COPY FROM STDIN: takes chunks and returns rows.
///
/// ```text
///   feed(chunk), next_row() until None, feed(chunk) …, finish(), next_row() until None
/// ```
#[derive(Debug)]
pub struct Input {
    table: Table,
    settings: FormatSettings,
    layout: Layout,
    /// The columns that are copied.
    columns: Vec<CopyColumn>,
    /// The initial value of each row: constant defaults, and NULL in the copied columns.
    template: Vec<Datum>,
    /// The volatile column defaults with their positions, and the transaction's start time (µs) for evaluating them.
    volatile_defaults: (Vec<(usize, Scalar)>, i64),
    /// The columns filled from a sequence, each with the expression that casts the sequence's value to the column's
    /// type.
    sequence_columns: Vec<(usize, Scalar)>,
    /// The target table, if its constraints are to be checked during parsing. Checking that early lets an error name
    /// its input line.
    target: Option<Target>,
    source: RowReader,
    decoder: StreamDecoder,
    /// Number of the line or tuple read last, from 1.
    line_number: u64,
    /// The text of the last line read, for error messages. Empty in the binary format.
    line_text: Bytes,
    /// How to treat the header line. Becomes `Header::No` once the first line is read.
    header: Header,
    /// The fields of the current row. The allocation is reused.
    fields: Vec<Option<Bytes>>,
    /// Resolves the names in columns of `regclass` and the other OID alias types.
    pub names: Option<(NameParser, pg::SessionSnapshot)>,
}

/// What a line or tuple of the input yields.
#[derive(Debug)]
pub enum InputLine {
    /// The values of a row. With the option DEFAULT, a boolean follows for each copied column, which is true if the
    /// column is to get its default.
    Row(Vec<Datum>),
    /// ON_ERROR skips the line, because a column's type refuses its field.
    Rejected {
        /// The error that the type has raised.
        error: SqlError,
        /// The text of the notice for LOG_VERBOSITY verbose.
        notice: String,
    },
}

#[derive(Debug)]
enum RowReader {
    Lines(Lines),
    Tuples(Tuples),
}

/// A column that is copied.
#[derive(Clone, Copy, Debug)]
struct CopyColumn {
    /// The column's position in the table.
    column: usize,
    /// The column's position in the returned rows.
    row_position: usize,
    column_type: ColumnType,
    /// Whether FORCE_NULL applies to the column: the NULL string means NULL even if quoted.
    force_null: bool,
    /// Whether FORCE_NOT_NULL applies to the column: the NULL string is ordinary text.
    not_null: bool,
}

impl Input {
    /// Creates a parser whose rows have only the columns that COPY names, in that order. Fails with 42703, 42701 or
    /// 42P10 for a bad column list.
    pub fn of_values(table: &Table, copy: &CopyStatement, settings: &FormatSettings) -> SqlResult<Self> {
        let positions = columns_of(table, &copy.what.columns)?;
        let layout = copy.layout.clone();

        let names: Vec<&str> = positions.iter().map(|at| table.columns[*at].name.as_str()).collect();
        let null = forced_columns(&layout.force_null, &names, Some(table), "FORCE_NULL")?;
        let not_null = forced_columns(&layout.force_not_null, &names, Some(table), "FORCE_NOT_NULL")?;
        let column = |(at, column): (usize, &usize)| {
            let column_type = table.columns[*column].column_type;
            CopyColumn { column: *column, row_position: at, column_type, force_null: null[at], not_null: not_null[at] }
        };

        let source = match layout.kind {
            Kind::Text | Kind::Parquet => RowReader::Lines(Lines::default()),
            Kind::Csv => RowReader::Lines(Lines::csv(layout.quote, layout.escape)),
            Kind::Binary => RowReader::Tuples(Tuples::default()),
        };

        Ok(Input {
            columns: positions.iter().enumerate().map(column).collect(),
            template: vec![Datum::Null; positions.len()],
            volatile_defaults: (Vec::new(), 0),
            sequence_columns: Vec::new(),
            target: None,
            table: Table::clone(table),
            settings: settings.clone(),
            header: layout.header,
            layout,
            source,
            decoder: StreamDecoder::default(),
            line_number: 0,
            line_text: Bytes::new(),
            fields: Vec::new(),
            names: None,
        })
    }

    /// Creates a parser for whole rows of `target`, in the descriptor's column order. `now_us` is the transaction's
    /// start time, for defaults. Fails like [`Input::of_values`], or with the error of a default.
    pub fn new(target: Target, copy: &CopyStatement, settings: &FormatSettings, now_us: i64) -> SqlResult<Self> {
        let mut input = Self::of_values(&target.table, copy, settings)?;
        for column in &mut input.columns {
            column.row_position = column.column;
        }

        let env = Env { row: &[], params: &[], now_us, settings };
        input.template = vec![Datum::Null; target.table.columns.len()];
        input.volatile_defaults.1 = now_us;
        for (at, column) in target.table.columns.iter().enumerate() {
            let is_copied = input.columns.iter().any(|copied| copied.column == at);
            if column.hidden {
                input.template[at] = Datum::Int8(0);
            } else if column.sequence.is_some() && !is_copied {
                let value = TypedScalar { scalar: Scalar::Column(0), column_type: PgType::Int8.plain() };
                let stored = assignment(value, column.column_type, &column.name)
                    .map_err(|refusal| refusal.into_error("COPY with a sequence for a column of this type"))?;
                input.template[at] = stored.eval(&Env::of_row(&[Datum::Int8(0)]))?;
                input.sequence_columns.push((at, stored));
            } else if !is_copied && let Some(default) = default::of(&target.table, at)? {
                if default.is_volatile() {
                    input.volatile_defaults.0.push((at, default))
                } else {
                    input.template[at] = default.eval(&env)?
                }
            }
        }

        // CHECK and partition constraints cannot be evaluated before the sequence values are filled in.
        let has_conditions = !target.checks.is_empty() || target.table.family.partition.is_some();
        input.target = (input.sequence_columns.is_empty() || !has_conditions).then_some(target);
        Ok(input)
    }

    /// How many columns a line has.
    pub fn width(&self) -> usize {
        self.columns.len()
    }
    /// Returns the number of the line that was read last, from 1.
    pub fn line_number(&self) -> u64 {
        self.line_number
    }
    /// Returns whether the client sends binary data instead of lines.
    pub fn is_binary(&self) -> bool {
        matches!(self.layout.kind, Kind::Binary | Kind::Parquet)
    }
    /// Returns the columns whose default comes from a sequence. Parsed rows have 0 in them, which the caller replaces.
    pub fn drawn(&self) -> &[(usize, Scalar)] {
        &self.sequence_columns
    }
    /// Turns off constraint checks during parsing. The table writer checks each row anyway, and can add the line to its
    /// error with [`Input::in_line`].
    pub fn skip_checks(&mut self) {
        self.target = None;
    }
    /// Adds a chunk. All rows of the previous chunk must have been taken.
    pub fn feed(&mut self, chunk: Bytes) {
        match &mut self.source {
            RowReader::Lines(lines) => lines.feed(self.decoder.feed(chunk, self.layout.encoding.unwrap_or_default())),
            RowReader::Tuples(tuples) => tuples.feed(&chunk),
        }
    }
    /// Marks the end of the input.
    pub fn finish(&mut self) {
        match &mut self.source {
            RowReader::Lines(lines) => {
                if self.decoder.finish(self.layout.encoding.unwrap_or_default()) {
                    lines.finish();
                }
            }
            RowReader::Tuples(tuples) => tuples.finish(),
        }
    }

    /// Returns the next row, or `None` if another chunk is needed or the input has ended. A parser made by `new` also
    /// checks the table's constraints. The hidden row id, if the table has one, is 0 and must be assigned later.
    ///
    /// Fails with 22P04 for a bad format or column count, 22021 for invalid UTF-8, 23502 or 23514 for a constraint
    /// violation, or with the error of a type's input function. Each error names the input line.
    pub fn next_row(&mut self) -> SqlResult<Option<InputLine>> {
        let mut fields = std::mem::take(&mut self.fields);
        let row = match self.next_fields(&mut fields) {
            Ok(true) => self.parse_row(&fields).map(Some),
            Ok(false) => Ok(None),
            Err(error) => Err(error),
        };

        fields.clear();
        self.fields = fields;

        // Input functions check the encoding of a good row. In any other, it is the likely cause, as in UTF-16.
        if !matches!(row, Ok(None | Some(InputLine::Row(_)))) {
            self.check_encoding()?;
        }
        row
    }

    /// Fails with 22021 unless the last line is valid text.
    fn check_encoding(&self) -> SqlResult<()> {
        text::checked_text(&self.line_text).map(drop).map_err(|error| self.placed(error))
    }

    /// Adds the line number of the last row to the context of `error`.
    pub fn placed(&self, error: SqlError) -> SqlError {
        error.with_place(self.error_context())
    }

    fn error_context(&self) -> String {
        format!("COPY {}, line {}", self.table.name, self.line_number)
    }

    /// Adds the line number and the text of the last row to the context of `error`.
    pub fn in_line(&self, error: SqlError) -> SqlError {
        match self.source {
            RowReader::Lines(_) => {
                error.with_place(format!("{}: \"{}\"", self.error_context(), truncate_for_error(&self.line_text)))
            }
            RowReader::Tuples(_) => self.placed(error),
        }
    }

    fn next_fields(&mut self, fields: &mut Vec<Option<Bytes>>) -> SqlResult<bool> {
        let width = self.columns.len();
        loop {
            let lines = match &mut self.source {
                RowReader::Lines(lines) => lines,
                RowReader::Tuples(tuples) => {
                    let has_tuple = tuples.next_tuple(width, fields);
                    self.line_number += u64::from(has_tuple != Ok(false));
                    return has_tuple.map_err(|error| self.placed(error));
                }
            };

            let line = lines.next_line();
            let inner = lines.inner();
            let lacks_header = self.header == Header::Match && lines.has_ended();
            self.line_number += u64::from(line != Ok(None));
            self.line_text = match line {
                Ok(Some(line)) => line,
                // As in PostgreSQL, the header of an empty input is an empty line, which matches no columns.
                Ok(None) if lacks_header && self.decoder.failure.is_none() => {
                    self.line_number += 1;
                    Bytes::new()
                }
                Ok(None) => {
                    let Some(error) = self.decoder.failure.take() else { return Ok(false) };
                    self.line_number += 1;
                    return Err(self.placed(error));
                }
                Err(error) => return Err(self.placed(error)),
            };
            self.line_number += inner;

            let header = std::mem::replace(&mut self.header, Header::No);
            let most = if header == Header::Match { usize::MAX } else { width + 1 };
            if header == Header::Yes {
                self.check_encoding()?;
                continue;
            }

            fields::split(&self.line_text, &self.layout, most, fields).map_err(|error| self.in_line(error))?;
            if header == Header::No {
                return Ok(true);
            }

            self.check_header(fields).map_err(|error| self.in_line(error))?;
            fields.clear();
        }
    }

    fn check_header(&self, fields: &[Option<Bytes>]) -> SqlResult<()> {
        if fields.len() != self.columns.len() {
            let count = fields.len();
            let width = self.columns.len();
            return Err(bad_format(format!("wrong number of fields in header line: got {count}, expected {width}")));
        }

        for (at, (field, column)) in fields.iter().zip(&self.columns).enumerate() {
            let name = &self.table.columns[column.column].name;
            let got = match field {
                Some(field) if field == name => continue,
                Some(field) => format!("\"{}\"", String::from_utf8_lossy(field)),
                None => format!("null value (\"{}\")", self.layout.null),
            };
            let message =
                format!("column name mismatch in header line field {}: got {got}, expected \"{name}\"", at + 1);
            return Err(bad_format(message));
        }
        Ok(())
    }

    fn parse_row(&self, fields: &[Option<Bytes>]) -> SqlResult<InputLine> {
        let mut row = self.template.clone();
        let env = Env { row: &[], params: &[], now_us: self.volatile_defaults.1, settings: &self.settings };
        for (at, default) in &self.volatile_defaults.0 {
            row[*at] = default.eval(&env)?;
        }

        if self.columns.is_empty() && self.line_text.is_empty() {
            return Ok(InputLine::Row(row));
        }
        if fields.len() > self.columns.len() {
            return Err(self.in_line(bad_format("extra data after last expected column")));
        }

        let markers = self.default_markers()?;
        for (number, column) in self.columns.iter().enumerate() {
            let name = &self.table.columns[column.column].name;
            let Some(field) = fields.get(number) else {
                return Err(self.in_line(bad_format(format!("missing data for column \"{name}\""))));
            };

            let value = match field {
                _ if markers.get(number) == Some(&true) => continue,
                None if column.not_null => {
                    self.parse_field(&Bytes::copy_from_slice(self.layout.null.as_bytes()), column)
                }
                Some(field) if column.force_null && field == &self.layout.null => self.checked_null(column),
                Some(field) => self.parse_field(field, column),
                None => self.checked_null(column),
            };

            row[column.row_position] = match value {
                Err(error) if self.layout.tolerance.is_some() && is_refusal_by_type(&error) => {
                    let quoted = |field: &Bytes| format!("\"{}\"", truncate_for_error(field));
                    let line = self.line_number;
                    let shown = field.as_ref().map_or_else(|| "null input".to_owned(), quoted);
                    let notice = format!(
                        "skipping row due to data type incompatibility at line {line} for column \"{name}\": {shown}"
                    );
                    return Ok(InputLine::Rejected { error, notice });
                }
                value => value?,
            };
        }

        if let Some(target) = &self.target {
            target.check_row(&row, &self.settings).map_err(|error| self.in_line(error))?;
        }
        row.extend(markers.into_iter().map(Datum::Bool));
        Ok(InputLine::Row(row))
    }

    /// Returns for each field of the current line whether it is the string of the option DEFAULT. That string is
    /// recognised like the one for NULL: before quotes and escapes are removed. Empty without the option.
    fn default_markers(&self) -> SqlResult<Vec<bool>> {
        let Some(marker) = &self.layout.default else { return Ok(Vec::new()) };
        let layout = Layout { null: marker.clone(), ..self.layout.clone() };
        let mut marked = Vec::new();
        fields::split(&self.line_text, &layout, self.columns.len(), &mut marked)?;
        Ok(marked.iter().map(Option::is_none).collect())
    }

    /// Returns NULL for a column, or fails if the column's domain forbids NULL. Domain constraints that cannot be
    /// evaluated without a session are skipped here, and checked when the row is inserted.
    fn checked_null(&self, column: &CopyColumn) -> SqlResult<Datum> {
        let oid = column.column_type.pg_type.oid();
        if !pg::types::is_domain(oid) {
            return Ok(Datum::Null);
        }

        let session_snapshot = values::session_snapshot(&self.settings, self.settings.now_us);
        match opaque::check_domain(oid, &pg::Value::Null, &session_snapshot) {
            Err(error) if error.sqlstate != SqlState::FEATURE_NOT_SUPPORTED => {
                let name = &self.table.columns[column.column].name;
                Err(error.with_place(format!("{}, column {name}: null input", self.error_context())))
            }
            _ => Ok(Datum::Null),
        }
    }

    fn parse_field(&self, field: &Bytes, column: &CopyColumn) -> SqlResult<Datum> {
        let name = &self.table.columns[column.column].name;
        if self.layout.kind == Kind::Binary {
            let encoding = self.layout.encoding.unwrap_or_default();
            let read = recode::parameter(field.clone(), column.column_type.pg_type, Format::Binary, encoding)
                .and_then(|field| binary::receive_in_session(&field, column.column_type, &self.settings))
                .and_then(|datum| column.column_type.fit(datum));
            return read.map_err(|error| {
                let error = match error.sqlstate {
                    state @ SqlState::INVALID_BINARY_REPRESENTATION => {
                        SqlError::new(state, "incorrect binary data format")
                    }
                    _ => error,
                };
                error.with_place(format!("{}, column {name}", self.error_context()))
            });
        }

        let column_type = column.column_type;
        let parsed = match self.names.as_ref().filter(|(names, _)| names.handles(column_type)) {
            Some((names, session_snapshot)) => names.parse(field, column_type, session_snapshot),
            None => text::parse(field, column_type, &self.settings),
        };
        parsed.map_err(|error| {
            // An encoding error is reported for the line, not for a column.
            if error.sqlstate == SqlState::CHARACTER_NOT_IN_REPERTOIRE {
                return self.placed(error);
            }
            error.with_place(format!("{}, column {name}: \"{}\"", self.error_context(), truncate_for_error(field)))
        })
    }
}

/// Returns true for the errors with which input functions and domains refuse a value. Invalid bytes are not among
/// them: they are a fault of the whole input. Neither is a domain's check that cannot be evaluated.
fn is_refusal_by_type(error: &SqlError) -> bool {
    ["22", "23", "3F", "42"].iter().any(|class| error.sqlstate.0.starts_with(class))
        && !error.is_from_domain_check
        && ![SqlState::CHARACTER_NOT_IN_REPERTOIRE, SqlState::INSUFFICIENT_PRIVILEGE].contains(&error.sqlstate)
}

fn truncate_for_error(bytes: &[u8]) -> String {
    // Only `SHOWN` characters are shown, of at most four bytes each, so decode no more than that needs.
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(SHOWN * 4 + 4)]);
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.into_owned(),
    }
}

#[cfg(test)]
mod tests;
