//! `btree_gin`: operator classes for plain columns in gin indexes. Such indexes stand in the catalog only.

use super::Extension;

pub(super) const EXTENSION: Extension = Extension {
    name: "btree_gin",
    version: "1.3",
    comment: "support for indexing common datatypes in GIN",
    script: include_str!("btree_gin.sql"),
    ..Extension::EMPTY
};
