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
mod control_data;
mod decoding;
mod sender;
mod slots;

pub use self::{
    command::{CommandOutput, CommandResponse},
    sender::{StreamMessage, WalSender},
};
pub(super) use self::{
    control_data::{pg_control_checkpoint, pg_control_system},
    slots::functions::is_slot_function,
};
