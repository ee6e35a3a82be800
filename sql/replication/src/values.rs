//! Writes column values as a consumer has asked for them: as text or in binary, and in its encoding. Pure logic,
//! without I/O.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    types::{ColumnType, Datum, FormatSettings, PgType, binary, text, values},
};
use memory::check_room;
use pg::{Catalog, Conversion, Encoding, SessionSnapshot};
use pg_walstream::ColumnData;

use crate::sorted_writes::shared_copy;

/// A buffer for one value or message is not used again if it has grown beyond this many bytes.
pub(crate) const MAX_KEPT_BUFFER_BYTES: usize = 1 << 20;

/// The settings of the reading session that shape its messages.
#[derive(Clone)]
pub struct OutputSettings {
    /// `DateStyle`, `TimeZone` and the other settings of text forms.
    pub format: FormatSettings,
    /// The same settings and the search path, for the output functions of the crate `pg`.
    pub session_snapshot: Arc<SessionSnapshot>,
    /// `client_encoding`, to which text is converted.
    pub encoding: Encoding,
}

impl OutputSettings {
    /// Returns `name` for a message. Fails with 0A000 if it would need conversion, since the encoder takes only UTF-8.
    pub(crate) fn check_name_encoding<'a>(&self, name: &'a str) -> SqlResult<&'a str> {
        if self.encoding.converts() && !name.is_ascii() {
            Err(SqlError::unsupported(format!("logical decoding of the name \"{name}\" in this client encoding"))
                .with_hint("Connect with client_encoding UTF8."))
        } else {
            Ok(name)
        }
    }
}

/// Converts datums to the columns of a tuple.
pub(crate) struct ValueWriter {
    pub settings: OutputSettings,
    is_binary: bool,
    /// The objects that values of `regclass` and its kin can name.
    catalog: Arc<dyn Catalog>,
    text: String,
    binary: BytesMut,
    /// The spare room from which the columns are cut.
    buffer: BytesMut,
}

impl ValueWriter {
    /// Creates a writer of values in binary or text format. `catalog` provides the names of types and other objects.
    pub fn new(settings: OutputSettings, is_binary: bool, catalog: CatalogSnapshot) -> Self {
        let (text, binary, buffer) = Default::default();
        ValueWriter { settings, is_binary, catalog: catalog.shared(), text, binary, buffer }
    }

    /// Sets the catalog whose objects the following values may name.
    pub fn set_catalog(&mut self, catalog: CatalogSnapshot) {
        self.catalog = catalog.shared();
    }

    /// Returns a value as a column. Fails with 22P05 for a character that the encoding lacks, and with 53200 if the
    /// node lacks the memory for the column and its message.
    pub fn column(&mut self, datum: &Datum, column_type: ColumnType) -> SqlResult<ColumnData> {
        // The text of `bytea` has two digits for each byte.
        let is_hex = matches!(datum, Datum::Bytea(_)) && !self.is_binary;
        let column_bytes = if is_hex { 2 * datum.heap_bytes() } else { datum.heap_bytes() };
        check_room(2 * column_bytes)?;

        let OutputSettings { format, session_snapshot, encoding } = &self.settings;
        let pg_type = column_type.pg_type;
        let bytes: &[u8] = match datum {
            Datum::Null => return Ok(ColumnData::null()),
            Datum::Toasted(_) => return Err(SqlError::internal("a long value was to be sent before it was fetched")),
            Datum::Text(text) if pg_type != PgType::Bpchar => text.as_bytes(),
            _ if self.is_binary => {
                self.binary.clear();
                binary::send(datum, column_type, format, &mut self.binary)?;
                &self.binary
            }
            Datum::Other(stored) if let Some(text) = values::stored_text(stored, pg_type) => text.as_bytes(),
            _ if matches!(datum, Datum::Other(_)) || pg_type.is_named() => {
                let value = values::value(datum, column_type)?;
                self.text =
                    pg::io::output_in(&self.catalog, pg_type.oid(), &value, session_snapshot)?.unwrap_or_default();
                self.text.as_bytes()
            }
            _ => {
                self.text.clear();
                text::format(datum, column_type, format, &mut self.text);
                self.text.as_bytes()
            }
        };

        let data: Bytes = if encoding.converts() && !bytes.is_ascii() {
            let oid = if self.is_binary { pg_type.oid() } else { pg::oid::TEXT };
            let mut converted = Vec::new();
            Conversion::To(*encoding).value(oid, bytes, &mut converted)?;
            converted.into()
        } else {
            shared_copy(&mut self.buffer, bytes)
        };
        if data.len() > MAX_KEPT_BUFFER_BYTES {
            self.text = String::new();
            self.binary = BytesMut::new();
        }
        Ok(if self.is_binary { ColumnData::binary_bytes(data) } else { ColumnData::text_bytes(data) })
    }
}

/// Returns true if two values of a column are the same in every respect. Equal values, such as 0 and -0, need not be.
pub(crate) fn is_identical(left: &Datum, right: &Datum) -> bool {
    match (left, right) {
        (Datum::Float4(left), Datum::Float4(right)) => left.to_bits() == right.to_bits(),
        (Datum::Float8(left), Datum::Float8(right)) => left.to_bits() == right.to_bits(),
        _ => left == right,
    }
}
