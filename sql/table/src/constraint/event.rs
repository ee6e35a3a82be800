//! The checks, actions and trigger calls that a written row causes, and their encoding in a queue that may spill. Pure
//! logic, without I/O.

use bytes::{Buf, BufMut, Bytes};
use catalog::{
    error::{SqlError, SqlResult},
    foreign_key::{Action, Deferral},
    types::{Datum, Decimal, Text},
};
use pg::{Operation, Value, eval};

/// One check, action or trigger call.
#[derive(Clone, Debug)]
pub struct Event {
    /// The id of the written table.
    pub table: u32,
    /// The id of the foreign key, index or trigger.
    pub constraint: u32,
    /// Whether the event may be deferred until COMMIT.
    pub deferral: Deferral,
    /// The check, action or trigger call to run, with its arguments.
    pub kind: EventKind,
}

/// The work that a written row can cause: a constraint check, a referential action or a trigger call.
#[derive(Clone, Debug)]
pub enum EventKind {
    /// A foreign key check that a written row has a parent row. It is skipped if the row's foreign key has changed
    /// since.
    Reference {
        /// The row's key.
        row_key: Bytes,
        /// The values of the foreign key's columns.
        values: Vec<Datum>,
    },
    /// A referenced key was deleted or updated, so the rows that reference it must be checked or changed.
    Removal {
        /// The id of the referencing table.
        child: u32,
        /// The referential action for the referencing rows.
        action: Action,
        /// The old values of the referenced columns.
        old: Vec<Datum>,
        /// The new values of the referenced columns after an update. Empty after a delete.
        new: Vec<Datum>,
    },
    /// A deferrable uniqueness check: at most one row may have these values in the index's columns. With no values, the
    /// whole index is checked.
    Unique(Vec<Datum>),
    /// Check that the row with this key, if it still exists, conflicts with no other under an exclusion constraint.
    Exclusion(Bytes),
    /// Fire an AFTER trigger whose WHEN condition was true.
    Trigger(TriggerEvent),
}

/// The arguments of an AFTER trigger.
#[derive(Clone, Debug)]
pub struct TriggerEvent {
    /// The operation that fired the trigger (`TG_OP`).
    pub operation: Operation,
    /// The trigger's position in the running statement's list of triggers. Meaningless for a deferred trigger, which
    /// fires after that statement has ended.
    pub slot: u32,
    /// The oid of the role that caused the event. The trigger runs as that role.
    pub role: u32,
    /// The trigger's `OLD` row, if the operation has one.
    pub old: Option<Vec<Value>>,
    /// The trigger's `NEW` row, if the operation has one.
    pub new: Option<Vec<Value>>,
}

const OPERATIONS: [Operation; 4] = [Operation::Insert, Operation::Update, Operation::Delete, Operation::Truncate];
/// The first byte of an encoded [`EventKind::Reference`].
pub(super) const REFERENCE: u8 = 0;
const REMOVAL: u8 = 1;
const UNIQUE: u8 = 2;
const TRIGGER: u8 = 3;
const EXCLUSION: u8 = 4;

impl Event {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut header = |tag: u8| {
            out.extend([tag, self.deferral.number() as u8]);
            out.put_u32(self.table);
            out.put_u32(self.constraint);
        };

        match &self.kind {
            EventKind::Reference { row_key, values } => {
                header(REFERENCE);
                put_bytes(row_key, out);
                put_datums(values, out);
            }
            EventKind::Removal { child, action, old, new } => {
                header(REMOVAL);
                out.put_u32(*child);
                out.put_u8(*action as u8);
                put_datums(old, out);
                put_datums(new, out);
            }
            EventKind::Unique(values) => {
                header(UNIQUE);
                put_datums(values, out);
            }
            EventKind::Exclusion(row_key) => {
                header(EXCLUSION);
                put_bytes(row_key, out);
            }
            EventKind::Trigger(TriggerEvent { operation, slot, role, old, new }) => {
                header(TRIGGER);
                out.put_u8(OPERATIONS.iter().take_while(|candidate| *candidate != operation).count() as u8);
                out.put_u32(*slot);
                out.put_u32(*role);
                for row in [old, new] {
                    out.put_u16(row.as_ref().map_or(0, |row| row.len() as u16 + 1));
                    for value in row.iter().flatten() {
                        eval::serialize(value, out);
                    }
                }
            }
        }
    }

    pub(super) fn decode(mut record: &[u8]) -> SqlResult<Self> {
        take_event(&mut record).ok_or_else(|| SqlError::internal("a queued trigger event does not decode"))
    }
}

fn take_event(bytes: &mut &[u8]) -> Option<Event> {
    let [tag, deferral] = take(bytes)?;
    let table = bytes.try_get_u32().ok()?;
    let constraint = bytes.try_get_u32().ok()?;

    let kind = match tag {
        REFERENCE => EventKind::Reference { row_key: take_bytes(bytes)?, values: take_datums(bytes)? },
        REMOVAL => EventKind::Removal {
            child: bytes.try_get_u32().ok()?,
            action: *Action::ALL.get(usize::from(bytes.try_get_u8().ok()?))?,
            old: take_datums(bytes)?,
            new: take_datums(bytes)?,
        },
        UNIQUE => EventKind::Unique(take_datums(bytes)?),
        EXCLUSION => EventKind::Exclusion(take_bytes(bytes)?),
        _ => {
            let operation = *OPERATIONS.get(usize::from(bytes.try_get_u8().ok()?))?;
            let slot = bytes.try_get_u32().ok()?;
            let role = bytes.try_get_u32().ok()?;

            let mut row = || {
                let Some(width) = bytes.try_get_u16().ok()?.checked_sub(1) else { return Some(None) };
                (0..width).map(|_| eval::deserialize(bytes).ok()).collect::<Option<Vec<Value>>>().map(Some)
            };
            EventKind::Trigger(TriggerEvent { operation, slot, role, old: row()?, new: row()? })
        }
    };
    Some(Event { table, constraint, deferral: Deferral::numbered(deferral.into())?, kind })
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn take_bytes(bytes: &mut &[u8]) -> Option<Bytes> {
    let length = bytes.try_get_u32().ok()? as usize;
    bytes.split_off(..length).map(Bytes::copy_from_slice)
}

/// Encodes datums, each with a type tag. Decoding must not depend on their table's descriptor, because the table may be
/// dropped in the meantime.
fn put_datums(datums: &[Datum], out: &mut Vec<u8>) {
    out.put_u16(datums.len() as u16);
    datums.iter().for_each(|datum| put_datum(datum, out));
}

pub(super) fn put_datum(datum: &Datum, out: &mut Vec<u8>) {
    let (tag, bytes): (u8, &[u8]) = match datum {
        Datum::Null => (0, &[]),
        Datum::Bool(value) => (1, &[u8::from(*value)]),
        Datum::Int2(value) => (2, &value.to_be_bytes()),
        Datum::Int4(value) => (3, &value.to_be_bytes()),
        Datum::Int8(value) => (4, &value.to_be_bytes()),
        Datum::Float4(value) => (5, &value.to_be_bytes()),
        Datum::Float8(value) => (6, &value.to_be_bytes()),
        Datum::Numeric(value) if value.is_nan() => (7, &[]),
        Datum::Numeric(value) => (8, &[&value.mantissa().to_be_bytes()[..], &[value.scale()]].concat()),
        Datum::Date(value) => (9, &value.to_be_bytes()),
        Datum::Timestamp(value) => (10, &value.to_be_bytes()),
        Datum::TimestampTz(value) => (11, &value.to_be_bytes()),
        Datum::Uuid(value) => (12, value),
        Datum::Oid(value) => (13, &value.to_be_bytes()),
        Datum::Text(value) => (14, value.as_bytes()),
        Datum::Bytea(value) => (15, value),
        Datum::Other(value) => (16, value),
        Datum::Toasted(pointer) => (17, pointer),
    };

    out.put_u8(tag);
    match datum {
        Datum::Text(_) | Datum::Bytea(_) | Datum::Other(_) | Datum::Toasted(_) => put_bytes(bytes, out),
        _ => out.put_slice(bytes),
    }
}

fn take_datums(bytes: &mut &[u8]) -> Option<Vec<Datum>> {
    (0..bytes.try_get_u16().ok()?).map(|_| take_datum(bytes)).collect()
}

pub(super) fn take_datum(bytes: &mut &[u8]) -> Option<Datum> {
    Some(match bytes.try_get_u8().ok()? {
        0 => Datum::Null,
        1 => Datum::Bool(take(bytes)? == [1]),
        2 => Datum::Int2(i16::from_be_bytes(take(bytes)?)),
        3 => Datum::Int4(i32::from_be_bytes(take(bytes)?)),
        4 => Datum::Int8(i64::from_be_bytes(take(bytes)?)),
        5 => Datum::Float4(f32::from_be_bytes(take(bytes)?)),
        6 => Datum::Float8(f64::from_be_bytes(take(bytes)?)),
        7 => Datum::Numeric(Decimal::NAN),
        8 => Datum::Numeric(Decimal::new(i128::from_be_bytes(take(bytes)?), bytes.try_get_u8().ok()?)?),
        9 => Datum::Date(i32::from_be_bytes(take(bytes)?)),
        10 => Datum::Timestamp(i64::from_be_bytes(take(bytes)?)),
        11 => Datum::TimestampTz(i64::from_be_bytes(take(bytes)?)),
        12 => Datum::Uuid(take(bytes)?),
        13 => Datum::Oid(u32::from_be_bytes(take(bytes)?)),
        14 => Datum::Text(Text::from_utf8(take_bytes(bytes)?).ok()?),
        15 => Datum::Bytea(take_bytes(bytes)?),
        17 => Datum::Toasted(take_bytes(bytes)?),
        _ => Datum::Other(take_bytes(bytes)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_back_and_their_prefixes_are_errors() {
        let numbers = [Decimal::NAN, Decimal::new(-150, 2).unwrap()].map(Datum::Numeric).to_vec();
        let values = vec![Datum::Null, Datum::Bool(true), Datum::Float8(-0.0), Datum::text("é"), Datum::Uuid([7; 16])];
        let trigger =
            TriggerEvent { operation: Operation::Delete, slot: 3, role: 10, old: Some(Vec::new()), new: None };
        for kind in [
            EventKind::Reference { row_key: Bytes::from_static(b"key"), values: values.clone() },
            EventKind::Removal { child: 9, action: Action::SetNull, old: numbers, new: values },
            EventKind::Unique(Vec::new()),
            EventKind::Exclusion(Bytes::from_static(b"key")),
            EventKind::Trigger(trigger),
        ] {
            let event = Event { table: 1, constraint: 2, deferral: Deferral::Immediate, kind };
            let mut record = Vec::new();
            event.encode(&mut record);

            assert_eq!(format!("{:?}", Event::decode(&record).unwrap()), format!("{event:?}"));
            assert!((0..record.len()).all(|length| Event::decode(&record[..length]).is_err()));
        }
    }
}
