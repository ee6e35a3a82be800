//! `pg_stat_statements` (manual, F.32): a view over `flaredb.statements`. The session implements its reset function.

use super::Extension;

pub(super) const EXTENSION: Extension = Extension {
    name: "pg_stat_statements",
    version: "1.12",
    comment: "track planning and execution statistics of all SQL statements executed",
    script: include_str!("pg_stat_statements.sql"),
    ..Extension::EMPTY
};
