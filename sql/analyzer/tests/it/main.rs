//! The analyser's tests.

mod statements;
mod utility;
