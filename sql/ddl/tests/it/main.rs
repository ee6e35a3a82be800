//! Tests of the parts of schema changes that need no cluster.

mod database_copy;
mod integrity;
mod rewrite;
mod savepoint;
mod sequence;
mod split_keys;
