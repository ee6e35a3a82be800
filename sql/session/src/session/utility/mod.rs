//! Utility statements (DDL, VACUUM and the like), which run without the planner and the executor.
//!
//! To add one, give it a variant of [`UtilityStatement`], a function in a file here, and an arm each in `classify` and
//! `dispatch`.

mod access;
mod branch;
mod branch_rights;
mod catalog_memory;
mod classify;
pub(super) mod command;
pub(super) mod control;
mod cron;
mod database;
mod database_copy;
mod ddl;
mod dispatch;
mod dry_run;
pub(super) mod event_triggers;
mod extension_script;
pub(crate) mod flashback;
mod job_pause;
mod load;
mod maintenance;
mod materialized;
mod online_rewrite;
mod postgis;
mod regions;
mod reindex;
mod role;
mod run;
mod statement;
pub(super) mod subscription;
mod table_rewrite;
mod temporary;

pub(super) use self::{
    classify::parse_and_classify,
    statement::{ClassifiedStatement, UtilityStatement},
};
