//! The internal function behind WHERE CURRENT OF. It takes a cursor's name, a table's oid and whether the statement has
//! ONLY, and asks the session for the storage key of the row that the cursor is on.

use rupg_common::Result;
use rupg_types::{Value, oid};

use crate::Host;

/// The function's name, as [`Host::call`] gets it.
pub const NAME: &str = "current_of";
/// The function's made-up `pg_proc.oid`. PostgreSQL has no function with this oid.
pub(crate) const OID: u32 = 9957;
const ARGUMENTS: &[u32] = &[oid::TEXT, oid::OID, oid::BOOL];

pub(crate) fn call(arguments: &[Value], host: &dyn Host) -> Result<Value> {
    host.call(NAME, ARGUMENTS, arguments, oid::BYTEA)
}
