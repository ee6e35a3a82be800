//! Tests of the checker of counters.

use std::time::Duration;

use sim::check::counter::{Increment, check};

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}
fn done(called: u64, at: u64, value: u64) -> Increment {
    Increment { called: ms(called), answered: Some(Ok((ms(at), value))) }
}
const UNKNOWN: Increment = Increment { called: Duration::from_millis(1), answered: None };
const REFUSED: Increment = Increment { called: Duration::from_millis(1), answered: Some(Err(())) };

#[test]
fn good_counters_pass() {
    check(&[], 0).unwrap();
    check(&[done(1, 5, 2), done(2, 6, 1), done(7, 8, 3), REFUSED], 3).unwrap();
    // An increment of unknown outcome may or may not have happened.
    check(&[done(1, 5, 1), UNKNOWN, done(7, 8, 3)], 3).unwrap();
    check(&[done(1, 5, 1), UNKNOWN, done(7, 8, 2)], 2).unwrap();
}

#[test]
fn one_applied_twice_is_found() {
    assert!(check(&[done(1, 5, 1), done(7, 8, 3)], 3).is_err());
    assert!(check(&[done(1, 5, 1), UNKNOWN, done(7, 8, 4)], 4).is_err());
    assert!(check(&[done(1, 5, 1), REFUSED], 2).is_err());
}

#[test]
fn a_lost_one_is_found() {
    assert!(check(&[done(1, 5, 1), done(7, 8, 1)], 1).is_err());
    assert!(check(&[done(1, 5, 1), done(7, 8, 2)], 1).is_err());
}

#[test]
fn time_that_runs_back_is_found() {
    assert!(check(&[done(1, 5, 2), done(7, 8, 1)], 2).is_err());
}
