//! A client's session: takes statements, and returns protocol responses ([`Step`]s).
//!
//! ```text
//!   parse ─▶ Prepared ─ bind ─▶ Portal ─ execute ─▶ next, next, … ─▶ Done
//!   simple ─▶ each statement of the text the same way, with its own portal
//! ```
//!
//! The session implements PostgreSQL's rules for transactions, statements and portals, but not the wire format. It
//! handles one message at a time (`&mut self`) and returns rows in batches, so a slow client slows the scan instead of
//! filling memory.
//!
//! Large futures are costly to move, so common statements box the futures of their rare steps. A test checks the sizes
//! of the futures.
//!
//! A [`Session`] has the handles of its node, the message in progress, and one plain value for all that outlasts a
//! statement. Imports run one way, through three layers:
//!
//! ```text
//!   protocol, query, utility, transaction, …   run statements
//!                     ▼
//!   parts                                      `Session`, and the views that borrow from it
//!                     ▼
//!   state, settings::store, …                  plain values, which know no `Session`
//! ```
//!
//! A method that needs only one part of the state belongs to that part.
//! Work that needs several parts borrows them through one of these types, as a method or as a function's parameter.
//! Take the first that suffices. `Session` itself keeps what handles a client's message, runs the executor or a user's
//! function, or ends a transaction.
//!
//! | type | from | may |
//! | --- | --- | --- |
//! | [`SessionLog`] | [`Session::log`] | write to the server's log |
//! | [`SessionView`] | [`Session::view`] | read the catalog, the settings and the time |
//! | [`TransactionAccess`] | [`Session::transaction`] | also open the transaction, read, write and lock in it, and raise notices |
//! | [`SettingsEditor`] | [`Session::settings_editor`] | also change settings and roles |
//! | `StatementPreparer` | [`Session::preparer`] | use the transaction, and plan statements |
//!
//! | folder | |
//! | --- | --- |
//! | `state` | what a session keeps: its transaction, portals and prepared statements |
//! | `node` | new sessions, and a node's upkeep |
//! | `protocol` | the messages of the simple and the extended protocol, and their responses |
//! | `transaction` | BEGIN to COMMIT: snapshots, savepoints, table locks, deferred checks and retries |
//! | `query` | queries and writes, by key plan or in the executor; EXPLAIN and CREATE TABLE AS |
//! | `utility` | the way in for a statement (`classify`), and the statements that run without a plan |
//! | `settings` | SET and SHOW, and roles |
//! | `cursor` | DECLARE, FETCH and WHERE CURRENT OF |
//! | `copy` | COPY, and bulk loads |
//! | `host` | what the executor and running functions ask of the session |
//! | `functions` | built-in functions that need the session |
//! | `audit` | the audit log |
//! | `walsender` | replication connections and slots |

mod audit;
mod copy;
mod cursor;
mod functions;
mod host;
mod lifecycle;
mod migration;
mod node;
mod owner_scope;
mod parts;
mod protocol;
mod query;
mod settings;
mod state;
mod transaction;
mod utility;
mod view;
mod walsender;

pub use self::{
    host::{HostScope, SessionHost},
    migration::{MAX_MIGRATION_BYTES, MigratableSession, MigrationObstacle},
    node::{SqlNode, local::LocalSession},
    owner_scope::OwnerScope,
    parts::{Session, SessionLog, SessionView, SettingsEditor, TransactionAccess},
    protocol::{
        extended::StatementDescription,
        function_call::FunctionCall,
        step::{CopyFormat, RowBatch, RowShape, Step},
    },
    query::remote_rows::RemoteRowsStatement,
    settings::{connection_settings::ConnectionSettings, start_options::asks_for_replication},
    state::{ApplyRole, TransactionStatus},
    utility::flashback::restore::TableRestore,
    walsender::{CommandOutput, CommandResponse, StreamMessage, WalSender},
};
