//! `pg_stash_advice` of PostgreSQL 19: plan advice that is stored by query id. The session implements the functions that
//! change a stash, and the others read `flaredb.stashed_advice`.

use super::Extension;

pub(super) const EXTENSION: Extension = Extension {
    name: "pg_stash_advice",
    version: "1.0",
    comment: "store plan advice by query id for all nodes",
    script: include_str!("pg_stash_advice.sql"),
    ..Extension::EMPTY
};
