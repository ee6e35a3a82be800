//! The parts of subscriptions that need no session: their stored state, their views, and the publisher's protocol.
//! `crate::subscription` has the statements and the workers.
//!
//! | file | |
//! | --- | --- |
//! | `origin` | replication origins: how far a remote server's transactions are applied, and by whom |
//! | `state` | a subscription's tables, and what its worker has reported |
//! | `publisher` | the commands that a subscriber sends |
//! | `stream` | turns the messages of a replication stream into transactions |
//! | `views` | `pg_subscription_rel`, `flaredb.subscriptions` and the like |

pub mod origin;
pub mod publisher;
mod records;
pub mod state;
pub mod stream;

use catalog::{
    CatalogSnapshot, Database, Table,
    error::{SqlError, SqlResult, SqlState, sql_error},
    summary::Feature,
};

pub use self::publisher::{Connection, Connector, TextRow};

/// Returns the databases that have a subscription, given the newest cluster part of the catalog.
pub fn databases(cluster: &CatalogSnapshot) -> Vec<Database> {
    cluster.databases_with(Feature::Subscriptions).cloned().collect()
}

/// Looks up the table that receives a remote one's rows. Fails with 55000 if there is none, and with 42809 for another
/// kind of relation.
pub fn local_table<'a>(catalog: &'a CatalogSnapshot, schema: &str, name: &str) -> SqlResult<&'a Table> {
    match catalog.table(schema, name).filter(|table| table.family.materialized.is_none()) {
        Some(table) => Ok(table),
        None if catalog.has_relation(schema, name) => {
            Err(sql_error!(WRONG_OBJECT_TYPE, "cannot use relation \"{schema}.{name}\" as logical replication target"))
        }
        None => {
            let message = format!("logical replication target relation \"{schema}.{name}\" does not exist");
            Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message))
        }
    }
}
