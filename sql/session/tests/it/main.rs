//! Integration tests of a gateway over a local kv layer. They form one binary, because each binary links the whole
//! query engine.

mod as_of;
mod audit;
mod current_of;
mod databases;
mod extended;
mod extension_scripts;
mod foreign_keys;
mod functions;
mod indexes;
mod integrity;
mod interrupted_commits;
mod launcher;
mod limits;
mod liveness;
mod loads;
mod lost_locks;
mod migration;
mod migration_between_nodes;
mod object_oids;
mod oids;
mod planning;
mod recording;
mod redaction;
mod retries;
mod session;
mod sorted_writes;
mod spill;
mod summaries;
mod support;
mod system_tables;
mod temporary;
mod toast;
mod unreadable;
mod write_paths;
