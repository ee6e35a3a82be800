//! One binary for all integration tests: linking is the slow part.

mod backup;
mod bulk;
mod console;
mod damage;
mod diff;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod disks;
mod docs;
mod drivers;
mod formats;
mod fragments;
mod gc;
mod health;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod large;
mod membership;
mod memory;
mod metrics;
mod observability;
mod observed;
mod overload;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod placement;
mod placement_rules;
mod point_in_time;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod public_kv;
mod recovery;
mod refusals;
mod regions;
mod replication;
mod restore_database;
mod security;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod sessions;
mod slots;
mod stale_reads;
mod subscription;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod survival;
mod tidy;
mod tpcc;
mod upgrade;
mod vectors;
mod verify;
mod workload;
