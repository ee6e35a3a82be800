//! The publisher's side of logical replication.
//!
//! | file | |
//! | --- | --- |
//! | `command` | the commands of a replication connection |
//! | `control_data` | the cluster's identity and timeline |
//! | `decoding` | a session's decoder, and the SQL functions that read a slot's changes |
//! | `sender` | streaming a slot's changes to a client |
//! | `slots` | replication slots |

mod command;
pub(super) mod control_data;
mod decoding;
mod sender;
pub mod slots;

pub use self::command::{CommandOutput, CommandResponse};
pub use self::sender::{StreamMessage, WalSender};
