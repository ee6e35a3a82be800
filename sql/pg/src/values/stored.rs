//! The stored form of a value: PostgreSQL's binary form, with the oid of each enum label in place of its name. So a
//! label can be renamed without a change to rows, index entries or statistics.
//!
//! An anonymous record is never stored, and keeps the binary form.

use std::borrow::Cow;

use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin::{self, TypeRow};
use rupg_types::Value;

use super::{
    binary_parts::{BinaryLayout, ScalarConversion, layout, malformed_error},
    io,
};
use crate::{SessionSnapshot, catalog, oids::FIRST_USER};

/// Where the values of a type can have enum labels.
#[derive(PartialEq, Eq)]
enum Labels {
    Nowhere,
    /// The type is an enum, or a domain over one.
    Whole,
    /// The type is a user's array, row or range.
    Inside,
}

fn labels_in(type_oid: u32) -> Result<Labels> {
    if type_oid < FIRST_USER {
        return Ok(Labels::Nowhere);
    }
    Ok(match layout(type_oid)? {
        BinaryLayout::Scalar(scalar_type) if scalar_type.kind == b'e' => Labels::Whole,
        BinaryLayout::Scalar(_) => Labels::Nowhere,
        _ => Labels::Inside,
    })
}

fn read_label(stored: &[u8]) -> Result<u32> {
    stored.try_into().map(u32::from_be_bytes).map_err(|_| malformed_error())
}

/// Replaces the name of each enum label with its oid.
struct NamesToOids;

impl ScalarConversion for NamesToOids {
    fn convert_scalar(&self, scalar_type: &TypeRow, bytes: &[u8], out: &mut Vec<u8>) -> Result<()> {
        if scalar_type.kind != b'e' {
            out.extend_from_slice(bytes);
            return Ok(());
        }

        // The send function has just taken the name from this list.
        let labels = builtin::enum_labels(scalar_type.oid).unwrap_or_default();
        let (label, _) = labels.iter().find(|(_, name)| name.as_bytes() == bytes).ok_or_else(malformed_error)?;
        out.extend_from_slice(&label.to_be_bytes());
        Ok(())
    }
}

/// Replaces the oid of each enum label with its present name.
struct OidsToNames;

impl ScalarConversion for OidsToNames {
    fn convert_scalar(&self, scalar_type: &TypeRow, bytes: &[u8], out: &mut Vec<u8>) -> Result<()> {
        if scalar_type.kind != b'e' {
            out.extend_from_slice(bytes);
            return Ok(());
        }

        let label = read_label(bytes)?;
        let enum_type = catalog::type_of(scalar_type.oid);
        let labels = enum_type.as_ref().and_then(|row| row.labels()).unwrap_or_default();
        let Some(entry) = labels.iter().find(|entry| entry.oid == label) else {
            let message = format!("invalid internal value for enum: {label}");
            return Err(Error::new(SqlState::INVALID_BINARY_REPRESENTATION, message));
        };
        out.extend_from_slice(entry.label.as_bytes());
        Ok(())
    }
}

/// Returns the stored form of a non-NULL value. Fails as the type's send function does.
pub fn encode(type_oid: u32, value: &Value) -> Result<Vec<u8>> {
    match (labels_in(type_oid)?, value) {
        (Labels::Nowhere, _) => io::send(type_oid, value),
        (Labels::Whole, Value::Oid(label)) => Ok(label.to_be_bytes().to_vec()),
        _ => {
            let binary = io::send(type_oid, value)?;
            let mut stored = Vec::with_capacity(binary.len());
            NamesToOids.convert_value(type_oid, &binary, &mut stored, 0)?;
            Ok(stored)
        }
    }
}

/// Undoes [`encode`]. Fails with 22P03 for malformed bytes.
pub fn decode(type_oid: u32, stored: &[u8]) -> Result<Value> {
    thread_local!(static DEFAULT_SNAPSHOT: SessionSnapshot = SessionSnapshot::default());

    let binary = match labels_in(type_oid)? {
        Labels::Nowhere => Cow::Borrowed(stored),
        Labels::Whole => return read_label(stored).map(Value::Oid),
        Labels::Inside => Cow::Owned(with_label_names(type_oid, stored)?),
    };
    DEFAULT_SNAPSHOT.with(|session_snapshot| io::receive(type_oid, -1, &binary, session_snapshot))
}

/// Converts a stored form to the binary form that a client gets. Fails with 22P03 for malformed bytes.
pub fn to_binary(type_oid: u32, stored: &[u8]) -> Result<Cow<'_, [u8]>> {
    if labels_in(type_oid)? == Labels::Nowhere {
        return Ok(Cow::Borrowed(stored));
    }
    with_label_names(type_oid, stored).map(Cow::Owned)
}

fn with_label_names(type_oid: u32, stored: &[u8]) -> Result<Vec<u8>> {
    let mut binary = Vec::with_capacity(2 * stored.len());
    OidsToNames.convert_value(type_oid, stored, &mut binary, 0)?;
    Ok(binary)
}
