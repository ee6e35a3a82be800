//! The system tables and functions about roles and privileges.

pub(crate) mod pg_auth_members;
pub(crate) mod pg_authid;
pub(crate) mod pg_db_role_setting;
pub(crate) mod pg_default_acl;
pub(crate) mod pg_init_privs;
pub(crate) mod pg_policy;
pub(crate) mod pg_shdepend;
pub mod privilege_inquiry;
pub mod privileges;
