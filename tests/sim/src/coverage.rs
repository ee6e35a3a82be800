//! Counts the events that a suite of seeds has covered, since a fault that never happened proves nothing.

use std::{collections::BTreeMap, fmt};

/// How often each named event, such as a kind of fault, has happened in one or more simulation runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(BTreeMap<&'static str, u64>);

impl Coverage {
    /// Adds `by` to the counter of the event `event`.
    pub fn add(&mut self, event: &'static str, by: u64) {
        *self.0.entry(event).or_default() += by;
    }
    /// Adds all counters of another run.
    pub fn merge(&mut self, other: &Coverage) {
        for (event, by) in &other.0 {
            self.add(event, *by);
        }
    }
    /// Returns a counter's value; 0 if it was never incremented.
    pub fn get(&self, event: &str) -> u64 {
        self.0.get(event).copied().unwrap_or_default()
    }
    /// Returns the events in `required` that have never happened.
    pub fn missing(&self, required: &[&'static str]) -> Vec<&'static str> {
        required.iter().copied().filter(|event| self.get(event) == 0).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (event, count)) in self.0.iter().enumerate() {
            write!(f, "{}{event} {count}", if i == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}
