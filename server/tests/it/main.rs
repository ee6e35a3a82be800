//! Tests of the SQL port at the level of raw protocol messages, against a database that runs inside the test process.

mod bad_input;
mod client;
mod copy;
mod extended;
mod flight;
mod login;
mod long_messages;
mod many_sessions;
mod panics;
mod replication;
mod sessions;
mod simple;
mod tls;
