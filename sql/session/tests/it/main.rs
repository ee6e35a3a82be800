//! Integration tests of a gateway over a local kv layer. They form one binary, because each binary links the whole
//! query engine.

mod as_of;
mod databases;
mod extended;
mod foreign_keys;
mod functions;
mod indexes;
mod integrity;
mod key_plan_grammar;
mod liveness;
mod loads;
mod object_oids;
mod oids;
mod paths;
mod plan_cache;
mod plans;
mod query_ids;
mod recording;
mod redaction;
mod retries;
mod scans;
mod session;
mod sorted_writes;
mod spill;
mod supervisor;
mod support;
mod system_tables;
mod temporary;
mod toast;
mod unreadable;
mod write_paths;
