//! The schema `flaredb`: views of the cluster's state at the time the statement runs.
//!
//! ```text
//!   flaredb.regions        one row per region: boundaries (also decoded), table and index, leader, size, load,
//!                          running PD operator (scheduling action), placement policy and its violations
//!   flaredb.placement      the placement policies of the cluster, of the system tables, and of tables that set or inherit one
//!   flaredb.region_peers   one row per replica: store, role, replication lag
//!   flaredb.stores         one row per store
//!   flaredb.operators      PD's running and recently finished scheduling actions on regions, such as splits
//!   flaredb.locks          one row per held or awaited row lock
//!   flaredb.transactions   a row for each transaction that a session of any node has open
//!   flaredb.sessions       a row for each session of pg_stat_activity, with the store on whose node it runs
//!   flaredb.statements     a row for each kind of statement that has run, while some database has pg_stat_statements
//!   flaredb.statement_plans    a row for each recent plan of such a statement
//!   flaredb.wait_history   a row for each sample of an active session
//!   flaredb.findings       a row for each cause of slowness that the last minutes show
//!   flaredb.stashed_advice     a row for each entry of an advice stash, and one for each empty stash
//!   flaredb.jobs           a row for each background job of any node that runs, or has ended lately
//!   flaredb.tasks          a row for each standing task of each node: its kind, its state and its failures
//!   flaredb.shortcuts      a row for each shortcut of each node: whether it is on, its tries and its fallbacks
//!   flaredb.dropped        a row for each dropped, truncated or rewritten object that the past still has
//!   flaredb.subscriptions  a row for each subscription of the database: state, position, lag and last error
//!   flaredb.standby        one row on a standby: the time of its source that it has reached, its lag and its error
//!   flaredb.backups        one row with a backup schedule: the times that it has proved, and its errors
//!   flaredb.paused_jobs    a row for each database whose cron jobs and row-level TTL are paused
//!   flaredb.usage          a row for each resource group on each node: its CPU time, waits, memory and limits
//!   flaredb.namespace_grants   a row for each role with privileges on a namespace of the public KV service
//! ```
//!
//! The rows of these views are fetched when a statement runs. They are not part of a catalog snapshot.

mod diagnosis;
mod dropped;
mod jobs;
mod locks;
mod prepared;
pub mod replication;
mod rows;
mod sessions;
mod statements;
pub mod subscriptions;
mod tasks;
mod usage;

pub use self::rows::fetch;

use catalog::cluster::View;
