//! What a trigger function is called with.

use rupg_common::Result;
use rupg_types::Value;

use crate::{
    catalog::{Relation, Trigger},
    parse::parsed::not_yet,
};

/// The event that a trigger function is called for (PostgreSQL's `TriggerData`).
pub struct TriggerCall<'a> {
    /// The trigger.
    pub trigger: &'a Trigger,
    /// `BEFORE`, `AFTER` or `INSTEAD OF`.
    pub when: &'a str,
    /// `ROW` or `STATEMENT`.
    pub level: &'a str,
    /// `INSERT`, `UPDATE`, `DELETE` or `TRUNCATE`.
    pub op: &'a str,
    /// The table or view whose rows change.
    pub table: &'a Relation,
    /// The name of the table's schema.
    pub schema: &'a str,
    /// The row NEW.
    pub new: Option<Vec<Value>>,
    /// The row OLD.
    pub old: Option<Vec<Value>>,
    /// The system columns of NEW and of OLD.
    pub system_columns: [SystemColumns; 2],
}

/// The system columns of the row OLD or NEW. A value is NULL if it is not known.
#[derive(Clone, Debug)]
pub struct SystemColumns {
    /// The oid of the row's table.
    pub tableoid: Value,
    /// The transaction that wrote the row.
    pub xmin: Value,
    /// The row's address.
    pub ctid: Value,
}

impl SystemColumns {
    /// Returns the oid of the type of the system column with this name, if a trigger's rows have it.
    pub fn type_of(name: &str) -> Option<u32> {
        match name {
            "tableoid" => Some(rupg_types::oid::OID),
            "xmin" => Some(rupg_types::oid::XID),
            "ctid" => Some(rupg_types::oid::TID),
            _ => None,
        }
    }

    /// Returns the value of the system column with this name. Fails with 0A000 if it is not known.
    pub fn get(&self, name: &str) -> Result<Value> {
        let value = match name {
            "tableoid" => Some(&self.tableoid),
            "xmin" => Some(&self.xmin),
            "ctid" => Some(&self.ctid),
            _ => None,
        };
        let unknown = || not_yet(&format!("{name} of this row of a trigger"));
        value.filter(|value| !value.is_null()).cloned().ok_or_else(unknown)
    }
}
