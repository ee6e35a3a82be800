//! Decodes selected columns of rows and of index entries directly into `Value`s. Pure logic, without I/O.
//!
//! A text is copied into the allocation of the value that it replaces, so a scan allocates nothing for most columns.

use catalog::{
    ColumnDescriptor, TableDescriptor,
    error::SqlResult,
    types::{ColumnType, Datum, PgType, values},
};
use pg::{Numeric, Value};
use smallvec::SmallVec;

use super::{
    IndexCodec, Shards,
    index::included::split_value,
    key::{self, KeyColumn},
    row::{self, Fields, Payload, StoredValue},
    table::{is_decodable_from_key, value_of},
};

/// Maximum number of cached labels for one enum column. The cache is searched linearly.
const MAX_LABELS: usize = 32;

/// A column to decode from a key, with the position at which it goes into the output row.
#[derive(Clone, Copy, Debug)]
struct KeyTarget {
    /// The column's position in the key.
    key_position: usize,
    slot: usize,
    column_type: ColumnType,
}

/// Decodes chosen columns of keys.
#[derive(Clone, Debug, Default)]
pub struct KeyDecoder {
    columns: SmallVec<KeyColumn, 2>,
    shards: Shards,
    /// The columns to decode, in key order.
    targets: SmallVec<KeyTarget, 2>,
}

impl KeyDecoder {
    /// Creates a decoder for the keys of a secondary index. `wanted_columns` lists the columns to decode, as for
    /// [`RowDecoder::new`]. On return, it lists only those that the caller must still get from the table row.
    pub fn of_index(table: &TableDescriptor, index: &IndexCodec, wanted_columns: &mut Vec<(usize, usize)>) -> Self {
        let mut decoder = KeyDecoder { shards: index.form().shards(), ..KeyDecoder::default() };
        for (place, (at, column)) in index.form().columns().iter().enumerate() {
            decoder.columns.push(*column);
            let position = if index.key_type(place).is_some() { index.key_column(place) } else { Some(*at) };

            // Leave the primary key columns to the row key's decoder. In an index key, long values may be truncated.
            let is_here = |(at, _): &mut (usize, usize)| Some(*at) == position && !table.key.contains(at);
            let target = |(at, slot): (usize, usize)| KeyTarget {
                key_position: place,
                slot,
                column_type: table.columns[at].column_type,
            };
            decoder.targets.extend(wanted_columns.extract_if(.., is_here).map(target));
        }
        decoder
    }

    /// Decodes the wanted columns of a complete key into their slots in `out`. Fails with XX001 if the key is corrupt.
    #[inline]
    pub fn decode(&self, key: &[u8], out: &mut [Value]) -> SqlResult<()> {
        let mut rest = self.shards.values_in(key);
        let mut place = 0;
        for target in &self.targets {
            while place < target.key_position {
                key::skip(&mut rest, self.columns[place])?;
                place += 1;
            }
            out[target.slot] = match key::decode(&mut &*rest, self.columns[place])? {
                Datum::Int4(number) => Value::Int4(number),
                Datum::Int8(number) => Value::Int8(number),
                // A key stores a numeric without trailing zeros, so restore the column's declared scale.
                Datum::Numeric(number) if let Some((_, scale)) = target.column_type.precision_scale() => {
                    values::value(&Datum::Numeric(number.rescale(scale)?), target.column_type)?
                }
                datum => values::value(&datum, target.column_type)?,
            };
        }
        Ok(())
    }
}

/// A column to decode from a stored row's value, with the position at which it goes into the output row.
#[derive(Clone, Debug)]
struct FieldTarget {
    id: u32,
    slot: usize,
    column_type: ColumnType,
    /// Whether the field is the value's [stored form](pg::stored).
    is_opaque: bool,
    /// The value for rows that predate the column: the default at the time of ADD COLUMN, encoded as a one-column row.
    missing_value: Option<bytes::Bytes>,
    /// For an enum column: a cache from a label's stored bytes to its decoded value. See [`RowDecoder::learn_labels`].
    enum_label_cache: Vec<(Vec<u8>, Value)>,
}

/// Decodes chosen columns of one table's rows.
#[derive(Clone, Debug, Default)]
pub struct RowDecoder {
    key: KeyDecoder,
    /// The non-key columns to decode, sorted by column id.
    fields: Vec<FieldTarget>,
}

impl RowDecoder {
    /// Creates a decoder. Each pair in `wanted_columns` is a column's position in the table and its slot in the output.
    pub fn new(table: &TableDescriptor, wanted_columns: impl IntoIterator<Item = (usize, usize)>) -> Self {
        let RowDecoder { mut key, mut fields } = RowDecoder::default();
        key.shards = Shards::new(table.hash_shards);
        key.columns.extend(table.key.iter().map(|at| KeyColumn::of(&table.columns[*at])));

        for (at, slot) in wanted_columns {
            let column = &table.columns[at];
            let column_type = column.column_type;
            match table.key.iter().position(|candidate| *candidate == at).filter(|_| is_decodable_from_key(column)) {
                Some(place) => key.targets.push(KeyTarget { key_position: place, slot, column_type }),
                None => fields.push(FieldTarget::new(column, slot, column.missing.clone())),
            }
        }

        key.targets.sort_unstable_by_key(|target| target.key_position);
        fields.sort_unstable_by_key(|target| target.id);
        RowDecoder { key, fields }
    }

    /// Returns whether a row's key has all the wanted columns.
    pub fn reads_only_key(&self) -> bool {
        self.fields.is_empty()
    }

    /// Decodes the wanted columns into their slots in `out`. `value` is not read if the key has them all. Fails with
    /// XX001 if the row is corrupt.
    #[inline]
    pub fn decode(&self, key: &[u8], value: &[u8], out: &mut [Value]) -> SqlResult<()> {
        self.key.decode(key, out)?;
        if self.fields.is_empty() {
            return Ok(());
        }

        let mut fields = Fields::new(StoredValue::Lent(value))?;
        let mut field = fields.next_field()?;
        for target in &self.fields {
            while field.is_some_and(|(id, _)| id < target.id) {
                field = fields.next_field()?;
            }

            let out = &mut out[target.slot];
            match (field, &target.missing_value) {
                (Some((id, payload)), _) if id == target.id => target.decode_into(payload, out)?,
                (_, Some(missing)) => {
                    *out = values::value(&value_of(missing, target.column_type)?, target.column_type)?
                }
                (_, None) => *out = Value::Null,
            }
        }
        Ok(())
    }

    /// Caches the enum labels that occur in the stored row `value`, which saves their lookup in later rows. The cache
    /// is never invalidated, so use this only on a decoder that lives for one statement.
    pub fn learn_labels(&mut self, value: &[u8]) -> SqlResult<()> {
        for target in
            self.fields.iter_mut().filter(|target| target.is_opaque && target.enum_label_cache.len() < MAX_LABELS)
        {
            if target.column_type.pg_type.row().category != 'E' {
                continue;
            }

            let mut fields = Fields::new(StoredValue::Lent(value))?;
            while let Some(field) = fields.next_field()? {
                if let (id, Payload::Bytes(bytes)) = field
                    && id == target.id
                    && target.enum_label_cache.iter().all(|(candidate, _)| candidate != bytes)
                {
                    let label = values::opaque_value(bytes, target.column_type.pg_type)?;
                    target.enum_label_cache.push((bytes.to_vec(), label));
                }
            }
        }
        Ok(())
    }
}

/// Decodes chosen INCLUDE columns of index entries.
#[derive(Clone, Debug)]
pub struct IncludedDecoder(RowDecoder);

impl IncludedDecoder {
    /// Creates a decoder for those of `wanted_columns` that `index` includes, and removes them from that list. Returns
    /// `None` if there are none.
    pub fn new(table: &TableDescriptor, index: &IndexCodec, wanted_columns: &mut Vec<(usize, usize)>) -> Option<Self> {
        // An entry holds the default of an added column itself, so an absent field is NULL.
        let target = |(at, slot): (usize, usize)| FieldTarget::new(&table.columns[at], slot, None);
        let mut fields = Vec::from_iter(wanted_columns.extract_if(.., |(at, _)| index.includes(*at)).map(target));
        if fields.is_empty() {
            return None;
        }

        fields.sort_unstable_by_key(|target| target.id);
        Some(IncludedDecoder(RowDecoder { key: KeyDecoder::default(), fields }))
    }

    /// Decodes the wanted columns of an entry's value into their slots in `out`. Fails with XX001 if it is corrupt.
    pub fn decode(&self, value: &[u8], out: &mut [Value]) -> SqlResult<()> {
        let (_, field_bytes) = split_value(value)?;
        self.0.decode(&[], field_bytes, out)
    }
}

impl FieldTarget {
    fn new(column: &ColumnDescriptor, slot: usize, missing_value: Option<bytes::Bytes>) -> Self {
        FieldTarget {
            id: column.id,
            slot,
            column_type: column.column_type,
            is_opaque: !column.column_type.pg_type.is_known(),
            missing_value,
            enum_label_cache: Vec::new(),
        }
    }

    #[inline]
    fn decode_into(&self, payload: Payload<'_>, out: &mut Value) -> SqlResult<()> {
        *out = match (self.column_type.pg_type, payload) {
            (PgType::Int8, Payload::Varint(number)) => Value::Int8(number),
            (PgType::Int4, Payload::Varint(number)) if let Ok(number) = number.try_into() => Value::Int4(number),
            (PgType::Bool, Payload::Varint(number)) => Value::Bool(number != 0),
            (PgType::Timestamp, Payload::Varint(time)) => Value::Timestamp(values::to_epoch(time)),
            (PgType::TimestampTz, Payload::Varint(time)) => Value::TimestampTz(values::to_epoch(time)),
            (PgType::Float8, Payload::Fixed64(bits)) => Value::Float8(f64::from_le_bytes(bits)),
            (pg_type, Payload::Bytes(bytes)) if let Some(text) = values::stored_text(bytes, pg_type) => {
                if let Value::Text(old) = out {
                    text.clone_into(old);
                    return Ok(());
                }
                Value::Text(text.to_owned())
            }
            (pg_type, Payload::Bytes(bytes)) if self.is_opaque => {
                match self.enum_label_cache.iter().find(|(candidate, _)| candidate == bytes) {
                    Some((_, value)) => value.clone(),
                    None => values::opaque_value(bytes, pg_type)?,
                }
            }
            (PgType::Bytea, Payload::Bytes(bytes)) => Value::Bytea(bytes.to_vec()),
            (PgType::Numeric, Payload::Bytes(bytes))
                if let Some(number) = row::unpack(bytes).filter(|number| !number.is_nan()) =>
            {
                Value::Numeric(Numeric::from_decimal(number.mantissa(), number.scale().into()))
            }
            _ => values::value(&StoredValue::Lent(&[]).datum(payload, self.column_type)?, self.column_type)?,
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::TableCodec;

    #[test]
    fn a_value_comes_back_from_the_key_and_from_the_row() {
        let plain = |oid| PgType::from_oid(oid).unwrap().plain();
        for (text, type_oid) in [
            ("-7", PgType::Int2.plain()),
            ("-0", PgType::Float8.plain()),
            ("1.50", ColumnType::numeric(8, 2).unwrap()),
            ("NaN", ColumnType::numeric(8, 2).unwrap()),
            ("1.500", PgType::Numeric.plain()),
            ("é", PgType::Text.plain()),
            ("ab   ", ColumnType::characters(PgType::Bpchar, 5).unwrap()),
            ("\\x00ff", PgType::Bytea.plain()),
            ("1969-12-31 23:59:59+00", PgType::TimestampTz.plain()),
            ("{\"a\": 1.0}", plain(pg::oid::JSONB)),
            ("{1,NULL}", PgType::Int4Array.plain()),
        ] {
            let oid = type_oid.pg_type.oid();
            let session_snapshot = Default::default();
            let datum =
                values::datum(pg::io::input(oid, type_oid.type_mod, text, &session_snapshot).unwrap(), type_oid)
                    .unwrap();
            let columns = (1..=4).map(|id| ColumnDescriptor::new(id, format!("c{id}"), type_oid)).collect();
            let table = TableDescriptor::new(100, "t", columns, vec![1, 0]);
            let codec = TableCodec::new(&table);
            let row = [datum.clone(), datum.clone(), Datum::Null, datum];

            let mut out = vec![Value::Text("before".into()); 4];
            let decoder = RowDecoder::new(&table, [(3, 0), (0, 1), (3, 2), (2, 3)]);
            decoder.decode(&codec.key(&row).unwrap(), &codec.value(&row).unwrap(), &mut out).unwrap();

            let texts = Vec::from_iter(out.iter().map(|value| pg::io::output(oid, value, &session_snapshot).unwrap()));
            assert_eq!(texts, [Some(text.into()), Some(text.into()), Some(text.into()), None]);
        }
    }
}
