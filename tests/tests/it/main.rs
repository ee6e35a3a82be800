//! One binary for all integration tests: linking is the slow part.

mod admin_contract;
mod background_code;
mod backups;
mod bulk;
mod cluster;
mod command_line;
mod console;
mod database_copies;
mod diagnosis;
mod diff;
mod distributed;
mod docs;
mod drivers;
mod faults;
mod formats;
mod gc;
mod greedy_clients;
mod kept_memory;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod large;
mod memory;
mod metrics;
mod migrate;
mod migrations;
mod observability;
mod observed;
mod overload;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod public_kv;
mod replication;
mod review;
mod search;
mod security;
#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
mod sessions;
mod slots;
mod stale_reads;
mod standing_tasks;
mod subscription;
mod tidy;
mod tpcc;
mod transaction_ids;
mod vectors;
mod workload;
