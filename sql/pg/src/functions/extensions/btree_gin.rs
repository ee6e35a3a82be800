//! `btree_gin`: GIN operator classes for scalar types. Such indexes exist only in the catalog and store no entries.

use super::Extension;

pub(super) const EXTENSION: Extension = Extension {
    name: "btree_gin",
    version: "1.3",
    comment: "support for indexing common datatypes in GIN",
    script: include_str!("btree_gin.sql"),
    ..Extension::EMPTY
};
