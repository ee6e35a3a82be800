//! Sends and reads values of all types in text and binary format, bypassing the driver's type conversions.

use std::{collections::HashMap, error::Error};

use anyhow::Result;
use bytes::BytesMut;
use tokio::sync::Mutex;
use tokio_postgres::{
    Client,
    types::{Format, FromSql, IsNull, Kind, ToSql, Type, to_sql_checked},
};

use super::tree::Parameter;
use crate::cluster::connect;

type Failure = Box<dyn Error + Sync + Send>;

/// A value received in binary format: decoded to text for simple types, otherwise its bytes in hexadecimal.
pub struct Cell(pub String);

impl<'a> FromSql<'a> for Cell {
    fn from_sql(wire_type: &Type, raw: &'a [u8]) -> Result<Self, Failure> {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        Ok(Cell(match *wire_type {
            Type::BOOL => bool::from_sql(wire_type, raw)?.to_string(),
            Type::INT2 => i16::from_sql(wire_type, raw)?.to_string(),
            Type::INT4 => i32::from_sql(wire_type, raw)?.to_string(),
            Type::INT8 => i64::from_sql(wire_type, raw)?.to_string(),
            Type::FLOAT4 => f32::from_sql(wire_type, raw)?.to_string(),
            Type::FLOAT8 => f64::from_sql(wire_type, raw)?.to_string(),
            Type::TEXT | Type::VARCHAR | Type::BPCHAR => String::from_utf8_lossy(raw).into_owned(),
            Type::NUMERIC => decode_numeric(raw).ok_or("not a numeric")?,
            // Leave the "has nulls" flag of a binary array out of the comparison, because in PostgreSQL it depends on
            // how the array is stored. See `tests/upstream/postgres_array_null_flag.sh`.
            _ if matches!(wire_type.kind(), Kind::Array(_)) && raw.len() >= 8 => hex(&raw[..4]) + &hex(&raw[8..]),
            _ => hex(raw),
        }))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

/// In a binary `numeric`, a sign field of this value or higher means NaN or infinity. Such a number has no digits.
const SPECIAL: u16 = 0xC000;

/// Decodes a binary numeric: four words (digit count, weight, sign, display scale), then digits in base 10,000.
fn decode_numeric(raw: &[u8]) -> Option<String> {
    let words: Vec<u16> = raw.as_chunks::<2>().0.iter().map(|pair| u16::from_be_bytes([pair[0], pair[1]])).collect();
    let [_, weight, sign, decimals, digits @ ..] = &words[..] else { return None };
    if *sign >= SPECIAL {
        return Some(format!("{sign:04x}"));
    }

    let weight = i32::from(*weight as i16);
    let digit = |at: i32| usize::try_from(weight - at).ok().and_then(|at| digits.get(at)).copied().unwrap_or(0);
    let mut text = if *sign == 0 { String::new() } else { "-".to_owned() };
    let whole: String = (0..=weight.max(0)).rev().map(|at| format!("{:04}", digit(at))).collect();
    let whole = whole.trim_start_matches('0');
    text.push_str(if whole.is_empty() { "0" } else { whole });

    if *decimals > 0 {
        let fraction: String = (1..=i32::from(decimals.div_ceil(4))).map(|at| format!("{:04}", digit(-at))).collect();
        text.push('.');
        text.push_str(&fraction[..usize::from(*decimals)]);
    }
    Some(text)
}

/// A parameter value that is already encoded for the wire, in text or binary format.
#[derive(Debug)]
pub struct EncodedParameter {
    bytes: Option<Vec<u8>>,
    is_binary: bool,
}

impl ToSql for EncodedParameter {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Failure> {
        let Some(bytes) = &self.bytes else { return Ok(IsNull::Yes) };
        out.extend_from_slice(bytes);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        if self.is_binary { Format::Binary } else { Format::Text }
    }

    to_sql_checked!();
}

/// Binary encodings by value and type name. `None` if the value is invalid for the type.
type EncodingCache = HashMap<(String, String), Option<Vec<u8>>>;

/// Obtains binary encodings from PostgreSQL itself, so that the tests do not rely on an encoder of their own.
pub struct Encoder {
    client: Client,
    cache: Mutex<EncodingCache>,
}

/// A value as the server sent it, without decoding.
struct RawValue(Vec<u8>);

impl<'a> FromSql<'a> for RawValue {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Failure> {
        Ok(RawValue(raw.to_vec()))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

impl Encoder {
    /// Opens the encoder's own session on PostgreSQL.
    pub async fn connect(connection: &str) -> Result<Encoder> {
        Ok(Encoder { client: connect(connection).await?, cache: Mutex::default() })
    }

    /// Encodes a parameter. A value that is invalid for its type is sent as text, so that the server must reject it.
    pub async fn bind(&self, parameter: &Parameter, wire_type: &Type, binary: bool) -> EncodedParameter {
        let Some(value) = &parameter.value else { return EncodedParameter { bytes: None, is_binary: binary } };
        let encoded = if binary { self.encode(value, wire_type.name()).await } else { None };
        let binary = encoded.is_some();
        EncodedParameter { bytes: Some(encoded.unwrap_or_else(|| value.clone().into_bytes())), is_binary: binary }
    }

    async fn encode(&self, value: &str, type_name: &str) -> Option<Vec<u8>> {
        let mut cache = self.cache.lock().await;
        let key = (value.to_owned(), type_name.to_owned());
        if !cache.contains_key(&key) {
            // A cast to `bit` would truncate to one bit. `varbit` has the same binary format.
            let type_name = if type_name == "bit" { "varbit" } else { type_name };
            let sql = format!("SELECT '{}'::{type_name}", value.replace('\'', "''"));
            let row = self.client.query_one(&sql, &[]).await;
            cache.insert(key.clone(), row.ok().map(|row| row.get::<_, RawValue>(0).0));
        }
        cache[&key].clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(words: &[i16]) -> Vec<u8> {
        words.iter().flat_map(|word| word.to_be_bytes()).collect()
    }

    #[test]
    fn numerics_are_read() {
        assert_eq!(decode_numeric(&words(&[2, 0, 0, 2, 1, 5000])).as_deref(), Some("1.50"));
        assert_eq!(decode_numeric(&words(&[1, -1, 0x4000, 3, 250])).as_deref(), Some("-0.025"));
        assert_eq!(decode_numeric(&words(&[1, 1, 0, 0, 12])).as_deref(), Some("120000"));
        assert_eq!(decode_numeric(&words(&[0, 0, 0, 0])).as_deref(), Some("0"));
    }
}
