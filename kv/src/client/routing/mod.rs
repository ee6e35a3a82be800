//! Routing: finding the leader of a key, and sending a request until it is answered.
//!
//! State: `region_map` knows the regions, `stores` what each store has last reported, and `backoff` how long to pause.
//! Operations: `route` sends requests, and `regions` tells callers where their keys are.

pub(super) mod backoff;
pub mod region_map;
pub(super) mod regions;
mod retry;
pub(super) mod round_trips;
mod route;
pub(super) mod stores;

pub(super) use backoff::{Backoff, LARGE_WRITE_KEYS, write_timeout};
pub(super) use region_map::Route;
pub(super) use route::{
    AttemptOutcome, Deadline, ReadSource, fail_if_refused, response_of, unexpected_key_error, unexpected_response_error,
};
