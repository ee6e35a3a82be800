//! Tests of real PostgreSQL clients against a cluster of real processes. They cover connecting, DDL, typed parameters
//! in text and binary format, transactions, COPY and SQLSTATEs.

mod own_schema;
mod pgbench;
mod programs;
mod tokio_postgres;
