//! A session's settings: SET, SHOW and RESET, and the changes that ParameterStatus reports to the client.
//!
//! `definitions` lists the settings, and [`Settings`] (`store`) has a session's values. `assignment` changes one, and
//! `function_frames` does so until a function returns. All that is pure logic. `editor` adds what needs the session:
//! privileges, the transaction's rollback, and the report to the client.
//! The other files each serve one group of settings.

mod assignment;
pub(super) mod audit_settings;
pub(super) mod connection_settings;
pub(super) mod definitions;
pub(super) mod derived;
pub(super) mod descriptions;
mod editor;
mod function_frames;
pub(super) mod identity;
mod ignored_settings;
pub(super) mod log_settings;
mod memory;
pub(super) mod migration;
mod quota_settings;
mod schema_listing;
mod session_relay;
pub(super) mod start_options;
mod steering;
pub(super) mod store;
mod system;
pub(super) mod values;

pub(super) use self::{
    store::{ChangedSettings, Settings, Values},
    system::AlterSystemAssignment,
};

#[cfg(test)]
mod tests;
