//! Logical decoding: turns the change feed of `kv` into the transactions and messages of `pgoutput`.
