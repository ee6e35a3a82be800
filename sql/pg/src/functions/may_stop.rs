//! Declares `flaredb.may_stop(bigint)`, which tells whether a store may stop. The session asks PD.

use rupg_common::Result;
use rupg_types::{Record, Value, oid};

use crate::Host;

/// The name under which the session implements `flaredb.may_stop`, through [`Host::rows`].
pub const NAME: &str = "may_stop";
/// The `pg_proc` oid of `flaredb.may_stop`. PostgreSQL does not use this oid.
pub(crate) const OID: u32 = 16_104;
/// The types of `may_stop`, `reason`, `stores` and `regions`.
const COLUMNS: [u32; 4] = [oid::BOOL, oid::TEXT, oid::INT8_ARRAY, oid::INT8_ARRAY];

/// Returns the one row of the answer for the store in `arguments`.
pub(crate) fn ask(arguments: &[Value], host: &dyn Host) -> Result<Vec<Value>> {
    let record = |fields: Vec<Value>| Value::Record(Box::new(Record::new(COLUMNS.to_vec(), fields)));
    Ok(host.rows(NAME, arguments)?.into_iter().map(record).collect())
}
