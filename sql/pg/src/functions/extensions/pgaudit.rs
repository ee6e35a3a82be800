//! The extension `pgaudit`. It has no members, because the audit log is built in.

use super::Extension;

pub(super) const EXTENSION: Extension =
    Extension { name: "pgaudit", version: "18.0", comment: "audit log of statements", ..Extension::EMPTY };
