//! The settings that govern many sessions together. Pure logic, without I/O.
//!
//! ALTER SYSTEM, ALTER DATABASE and ALTER ROLE set them. Services read them from the catalog, so nothing that a session
//! does can change what they see.

use kv::resource_group::DEFAULT_WEIGHT;
use pg::settings::parse_bool;

use super::units::kilobytes;

/// The setting with a group's claim to CPU time, relative to other groups.
pub const CPU_WEIGHT: &str = "flaredb.cpu_weight";
/// The setting that limits the memory of a group's statements on each node.
pub const MEMORY_LIMIT: &str = "flaredb.memory_limit";
/// The setting with the size above which a database takes no more rows.
pub const MAX_DATABASE_SIZE: &str = "flaredb.max_database_size";
/// The setting by which new sessions go to the node that leads their database.
pub const SESSION_RELAY: &str = "flaredb.session_relay";

/// The values of these settings for a role, a database or the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TenantSettings {
    /// [`CPU_WEIGHT`]; at least 1.
    pub cpu_weight: u32,
    /// [`MEMORY_LIMIT`] in bytes; `None` for no limit.
    pub memory_limit: Option<u64>,
    /// [`MAX_DATABASE_SIZE`] in bytes; `None` for no limit.
    pub max_database_size: Option<u64>,
    /// [`SESSION_RELAY`].
    pub relays_sessions: bool,
}

impl Default for TenantSettings {
    fn default() -> Self {
        TenantSettings {
            cpu_weight: DEFAULT_WEIGHT,
            memory_limit: None,
            max_database_size: None,
            relays_sessions: false,
        }
    }
}

impl TenantSettings {
    /// Takes a stored value, which a session has validated. Ignores the names of other settings.
    pub(crate) fn assign(&mut self, name: &str, text: &str) {
        let bytes = || kilobytes(text)?.checked_mul(1024);
        match name.to_ascii_lowercase().as_str() {
            CPU_WEIGHT => self.cpu_weight = text.trim().parse::<u32>().unwrap_or(DEFAULT_WEIGHT).max(1),
            MEMORY_LIMIT => self.memory_limit = bytes(),
            MAX_DATABASE_SIZE => self.max_database_size = bytes(),
            SESSION_RELAY => self.relays_sessions = parse_bool(text) == Some(true),
            _ => {}
        }
    }
}
