//! Formats rows as COPY output: text or CSV lines, or binary tuples. Pure logic, without I/O.

use bytes::{BufMut, Bytes, BytesMut};
use catalog::{
    TableDescriptor,
    error::{SqlResult, sql_bail},
    types::{ColumnType, Datum, Format, FormatSettings, binary, text},
};

use crate::options::{Header, Kind, Layout};

use super::{MAX_LINE_BYTES, forced_columns, tuples::SIGNATURE};

/// Fails with 53200 if the node lacks the memory to format a value for a client.
#[inline]
pub fn check_room_to_send(datum: &Datum, format: Format) -> SqlResult<()> {
    // A text form is built in a buffer of its own, and that of `bytea` has two digits for each byte.
    let copies = match (datum, format) {
        (_, Format::Binary) => 1,
        (Datum::Bytea(_), Format::Text) => 4,
        (_, Format::Text) => 2,
    };
    memory::check_room(copies * datum.heap_bytes())
}

/// Fails with 54000 if a row of `row_bytes` is too long for a message, as in PostgreSQL.
#[inline]
pub fn check_output_length(row_bytes: usize) -> SqlResult<()> {
    if row_bytes > MAX_LINE_BYTES {
        sql_bail!(PROGRAM_LIMIT_EXCEEDED, "a row of the result has more than {MAX_LINE_BYTES} bytes");
    }
    Ok(())
}

/// Formats rows as the output of COPY TO, in a form that [`super::Input`] can read back.
///
/// Call `row` for each row and `finish` after the last. `take` returns the output produced so far.
#[derive(Debug)]
pub struct RowWriter {
    names: Vec<String>,
    types: Vec<ColumnType>,
    settings: FormatSettings,
    layout: Layout,
    /// For each column, whether FORCE_QUOTE applies.
    force_quote: Vec<bool>,
    scratch: String,
    is_header_written: bool,
    out: BytesMut,
    /// The end offset in `out` of each complete CopyData message.
    message_ends: Vec<usize>,
}

/// The payloads of several CopyData messages. Each holds one row, as in PostgreSQL, because drivers rely on that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyMessages {
    data: Bytes,
    ends: Vec<usize>,
}

impl CopyMessages {
    /// Cuts data that has no rows, such as a Parquet file, into messages.
    pub fn of_bytes(data: Bytes) -> Self {
        const MESSAGE_BYTES: usize = 64 << 10;
        let ends = (1..=data.len().div_ceil(MESSAGE_BYTES)).map(|count| (count * MESSAGE_BYTES).min(data.len()));
        CopyMessages { ends: ends.collect(), data }
    }
    /// Returns the payload of each CopyData message.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| &self.data[start..*end])
    }
    /// Returns the concatenated data of all messages.
    pub fn data(&self) -> &Bytes {
        &self.data
    }
}

impl RowWriter {
    /// Creates a writer for rows with these columns. `table` is the source table, if there is one. Fails with 42703 or
    /// 42P10 if FORCE_QUOTE names another column, and with 22P05 if the encoding lacks a character of the header.
    pub fn new(
        columns: impl IntoIterator<Item = (String, ColumnType)>,
        table: Option<&TableDescriptor>,
        layout: &Layout,
        settings: &FormatSettings,
    ) -> SqlResult<Self> {
        let (names, types): (Vec<String>, Vec<ColumnType>) = columns.into_iter().unzip();
        let copied: Vec<&str> = names.iter().map(String::as_str).collect();
        let quoted = forced_columns(&layout.force_quote, &copied, table, "FORCE_QUOTE")?;
        for name in names.iter().filter(|_| layout.header != Header::No) {
            layout.encoding.unwrap_or_default().encode(name.as_bytes())?;
        }

        Ok(RowWriter {
            names,
            types,
            settings: settings.clone(),
            layout: layout.clone(),
            force_quote: quoted,
            scratch: String::new(),
            is_header_written: false,
            out: BytesMut::new(),
            message_ends: Vec::new(),
        })
    }
    /// Returns whether the output is in the binary format.
    pub fn is_binary(&self) -> bool {
        self.layout.kind == Kind::Binary
    }
    /// Adds a row. `row` has a datum for each column. Fails with 22P05 for a character that the encoding lacks, and
    /// like [`check_room_to_send`] and [`check_output_length`].
    pub fn row<'a>(&mut self, row: impl IntoIterator<Item = &'a Datum>) -> SqlResult<()> {
        self.write_header_once();

        let mut out = std::mem::take(&mut self.out);
        let start = out.len();
        let encoding = self.layout.encoding.unwrap_or_default();
        if self.is_binary() {
            self.write_tuple(row, &mut out)?;
            crate::recode::row(&mut out, start, &self.types, &[Format::Binary], encoding)?;
        } else {
            self.write_line(row, &mut out)?;
            if encoding.converts() {
                let line = encoding.encode(&out[start..])?.into_owned();
                out.truncate(start);
                out.put_slice(&line);
            }
        }

        check_output_length(out.len() - start)?;
        self.message_ends.push(out.len());
        self.out = out;
        Ok(())
    }
    /// Ends the output, with the trailer if the format is binary.
    pub fn finish(&mut self) {
        self.write_header_once();
        if self.is_binary() {
            self.out.put_i16(-1);
            self.message_ends.push(self.out.len());
        }
    }
    /// Takes the messages written since the last call; `None` if there are none.
    pub fn take(&mut self) -> Option<CopyMessages> {
        let ends = std::mem::take(&mut self.message_ends);
        (!ends.is_empty()).then(|| CopyMessages { data: self.out.split().freeze(), ends })
    }

    /// Writes the header on the first call. In text and CSV it is an optional line of column names. The binary header
    /// is sent in the same CopyData message as the first tuple.
    fn write_header_once(&mut self) {
        if std::mem::replace(&mut self.is_header_written, true) {
            return;
        }

        let mut out = std::mem::take(&mut self.out);
        if self.is_binary() {
            out.put_slice(SIGNATURE);
            // The rest of the binary header: the flags and the length of the header extension, both 0.
            out.put_u64(0);
        } else if self.layout.header != Header::No {
            for (at, name) in self.names.iter().enumerate() {
                self.write_field(at, name, false, &mut out);
            }
            out.put_u8(b'\n');
            let line = self.layout.encoding.unwrap_or_default().encode_lossy(&out).into_owned();
            out = BytesMut::from(&line[..]);
            self.message_ends.push(out.len());
        }
        self.out = out;
    }

    fn write_line<'a>(&mut self, row: impl IntoIterator<Item = &'a Datum>, out: &mut BytesMut) -> SqlResult<()> {
        let mut scratch = std::mem::take(&mut self.scratch);
        for (at, datum) in row.into_iter().enumerate() {
            if datum.is_null() {
                if at > 0 {
                    out.put_u8(self.layout.delimiter);
                }
                out.put_slice(self.layout.null.as_bytes());
                continue;
            }

            check_room_to_send(datum, Format::Text)?;
            scratch.clear();
            text::try_format(datum, self.types[at], &self.settings, &mut scratch)?;
            self.layout.encoding.unwrap_or_default().fold_ascii(&mut scratch);
            self.write_field(at, &scratch, self.force_quote[at], out);
        }
        self.scratch = scratch;
        out.put_u8(b'\n');
        Ok(())
    }

    fn write_tuple<'a>(&self, row: impl IntoIterator<Item = &'a Datum>, out: &mut BytesMut) -> SqlResult<()> {
        out.put_i16(self.types.len() as i16);
        for (datum, column_type) in row.into_iter().zip(&self.types) {
            if datum.is_null() {
                out.put_i32(-1);
                continue;
            }

            check_room_to_send(datum, Format::Binary)?;
            let at = out.len();
            out.put_i32(0);
            binary::send(datum, *column_type, &self.settings, out)?;
            let length = (out.len() - at - 4) as i32;
            out[at..at + 4].copy_from_slice(&length.to_be_bytes());
        }
        Ok(())
    }

    /// Appends a field, escaped or quoted as the format requires.
    fn write_field(&self, at: usize, text: &str, quoted: bool, out: &mut BytesMut) {
        if at > 0 {
            out.put_u8(self.layout.delimiter);
        }
        if self.layout.kind == Kind::Text {
            return escape(text.as_bytes(), self.layout.delimiter, out);
        }

        let quote = self.layout.quote;
        let escape = self.layout.escape;
        let special = |byte: &u8| matches!(byte, b'\n' | b'\r') || *byte == quote || *byte == self.layout.delimiter;
        // Unquoted and alone on its line, `\.` would be read as the end-of-data marker.
        let is_end = self.types.len() == 1 && text == "\\.";
        if !quoted && !is_end && text != self.layout.null && !text.as_bytes().iter().any(special) {
            return out.put_slice(text.as_bytes());
        }

        out.put_u8(quote);
        for byte in text.bytes() {
            if byte == quote || byte == escape {
                out.put_u8(escape);
            }
            out.put_u8(byte);
        }
        out.put_u8(quote);
    }
}

/// Appends `text` with the backslash escapes of the text format.
fn escape(text: &[u8], delimiter: u8, out: &mut BytesMut) {
    let special = |byte: &u8| matches!(byte, 8..=13 | b'\\') || *byte == delimiter;
    let mut rest = text;
    while let Some(at) = rest.iter().position(special) {
        out.put_slice(&rest[..at]);
        out.put_u8(b'\\');
        out.put_u8(match rest[at] {
            8 => b'b',
            b'\t' => b't',
            b'\n' => b'n',
            11 => b'v',
            12 => b'f',
            b'\r' => b'r',
            itself => itself,
        });
        rest = &rest[at + 1..];
    }
    out.put_slice(rest);
}
