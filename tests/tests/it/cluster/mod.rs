//! Running a cluster: its members, the placement of its regions, its health and its upgrades.

mod admin_api;
mod cron;
mod exact_times;
mod health;
mod interrupted_waits;
#[allow(clippy::disallowed_methods, reason = "its waiting sessions are tasks of the test")]
mod lock_handover;
mod long_rows;
mod may_stop;
mod membership;
pub(crate) mod placed_rows;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
pub(crate) mod placement;
mod placement_rules;
mod proxy;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod quotas;
mod regions;
mod session_relay;
mod stop;
mod ttl;
mod upgrade;
mod wiped_nodes;
