//! The parts of subscriptions that need no session: their stored state, their views, and the publisher's protocol.
//! `session::subscription` has the statements and the workers.
//!
//! | file | |
//! | --- | --- |
//! | `origin` | replication origins: how far a remote server's transactions are applied, and by whom |
//! | `state` | a subscription's tables, and what its worker has reported |
//! | `publisher` | the commands that a subscriber sends |
//! | `stream` | turns the messages of a replication stream into transactions |
//! | `views` | `pg_subscription_rel`, `flaredb.subscriptions` and the like |

pub(crate) mod origin;
pub(crate) mod publisher;
mod records;
pub(crate) mod state;
pub(crate) mod stream;
pub(crate) mod views;

use catalog::{CatalogSnapshot, Database, database};

pub use self::{
    publisher::{Connection, Connector, TextRow},
    views::SubscriptionStatus,
};

/// Returns the databases that have a subscription, given the catalog of all databases.
pub(crate) fn databases(all: &CatalogSnapshot) -> Vec<Database> {
    let has_one =
        |known: &Database| all.subscriptions().any(|(object, _)| database::own(known.id, &object.schema).is_some());
    if all.subscriptions().next().is_none() { Vec::new() } else { all.databases().filter(has_one).collect() }
}
