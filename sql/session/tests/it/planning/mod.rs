//! Tests of which plan a statement gets, of the plan cache, and that all ways to run a statement agree.

mod key_plan_grammar;
mod paths;
mod plan_cache;
mod plans;
mod query_ids;
mod scans;
