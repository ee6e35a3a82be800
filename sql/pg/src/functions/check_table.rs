//! Declares `flaredb.check_table(regclass)`, which checks a table's consistency and returns one row (`kind`, `object`,
//! `detail`) for each inconsistency. The check itself is implemented by the session, outside this crate.

use rupg_common::Result;
use rupg_types::{Record, Value, oid};

use crate::Host;

/// The function name that is passed to `Host::call` to have the session run `flaredb.check_table`. The argument is the
/// table's oid. The result is one flat `text[]` with three elements per inconsistency.
pub const NAME: &str = "check_table";
/// The `pg_proc` oid of `flaredb.check_table`. PostgreSQL does not use this oid.
pub(crate) const OID: u32 = 16_100;
const COLUMNS: [u32; 3] = [oid::TEXT; 3];

/// Asks the session to check the consistency of the table given in `arguments`, and returns one row for each fault
/// found.
pub(crate) fn find_inconsistencies(arguments: &[Value], host: &dyn Host) -> Result<Vec<Value>> {
    let Value::Array(fields) = host.call(NAME, &[oid::OID], arguments, oid::TEXT_ARRAY)? else { return Ok(Vec::new()) };
    let row = |fields: &[Option<Value>]| {
        Value::Record(Box::new(Record::new(COLUMNS.to_vec(), fields.iter().flatten().cloned().collect())))
    };
    Ok(fields.values.chunks(COLUMNS.len()).map(row).collect())
}
