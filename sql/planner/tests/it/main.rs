//! Tests of the planner's estimates. The SQL scripts test its plans.

mod extended_statistics;
