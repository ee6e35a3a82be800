//! What a transaction leaves to be checked at COMMIT, and SET CONSTRAINTS.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState},
    foreign_key::Deferral,
    types::Datum,
};
use parking_lot::Mutex;
use pg::{Firing, TriggerModes};

use super::{
    Integrity, Later, Links,
    checks::{Check, Subject},
};
use crate::ddl::restore::{self, Move};

/// Checks of one transaction at most: some 200 bytes each.
const MAX_CHECKS: usize = 1_000_000;

/// Of one transaction.
#[derive(Debug, Default)]
pub struct Deferred {
    checks: Vec<Check>,
    /// How many of the checks are older than the last SET CONSTRAINTS IMMEDIATE. They do not keep DDL off their tables.
    checks_before_immediate: usize,
    /// The firings of deferred triggers, each with the round in which it has fired. ROLLBACK TO undoes the later rounds.
    firings: Vec<(Firing, Option<u64>)>,
    rounds: u64,
    modes: Modes,
    /// The id of the table that a COPY fills by several statements, and the checks that wait for its last row.
    self_references: (u32, Weak<Mutex<Later>>),
}

/// What SET CONSTRAINTS has said: whether checks are put off.
#[derive(Clone, Debug, Default)]
struct Modes {
    all: Option<bool>,
    named: BTreeMap<u32, bool>,
}

impl Modes {
    fn defers(&self, firing: &Firing) -> bool {
        firing.deferred.is_some_and(|trigger| {
            self.named.get(&trigger.id).copied().or(self.all).unwrap_or(trigger.initially_deferred)
        })
    }

    /// What concerns a constraint that is gone is not put off, and forgotten.
    fn puts_off(&self, check: &Check, catalog: &CatalogSnapshot) -> bool {
        let said = self.named.get(&check.key).copied().or(self.all);
        match deferral_of(catalog, check) {
            None | Some(Deferral::Never) => false,
            Some(deferral) => said.unwrap_or(deferral == Deferral::Deferred),
        }
    }
}

/// A place to go back to.
#[derive(Clone, Debug)]
pub struct Place {
    checks: usize,
    firings: usize,
    rounds: u64,
    modes: Modes,
}

/// Of a foreign key, or of an index.
fn deferral_of(catalog: &CatalogSnapshot, check: &Check) -> Option<Deferral> {
    let table = catalog.by_id(check.child)?;
    let key = table.foreign_keys.iter().find(|key| key.id == check.key).map(|key| key.deferral);
    key.or_else(|| table.indexes.iter().find(|index| index.id == check.key).map(|index| index.deferral))
}

impl Deferred {
    /// Keeps the checks that are put off; the others, which are due.
    pub(super) fn put_off(&mut self, checks: Vec<Check>, catalog: &CatalogSnapshot) -> SqlResult<Vec<Check>> {
        let later = |check: &Check| self.modes.puts_off(check, catalog);
        let (later, now): (Vec<Check>, Vec<Check>) = checks.into_iter().partition(later);
        if self.checks.len() + later.len() > MAX_CHECKS {
            let message = format!("a transaction puts off at most {MAX_CHECKS} checks of constraints");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("SET CONSTRAINTS ALL IMMEDIATE checks them as they come."));
        }
        self.checks.extend(later);
        Ok(self.without_self_references(now, catalog))
    }

    /// As long as `later` lives, it takes the due checks of rows of `table` that reference their own table.
    pub fn collect_self_references(&mut self, table: u32, later: &Arc<Mutex<Later>>) {
        self.self_references = (table, Arc::downgrade(later));
    }

    /// The checks that [`Self::collect_self_references`] does not take, or has no room for.
    fn without_self_references(&self, checks: Vec<Check>, catalog: &CatalogSnapshot) -> Vec<Check> {
        let (table, later) = &self.self_references;
        let Some(later) = later.upgrade().filter(|later| later.lock().checks.len() < MAX_CHECKS) else { return checks };
        let is_self_reference = |check: &Check| {
            let is_within = |id: u32| catalog.upwards(check.child).any(|above| above.id == id);
            let mut keys = catalog.by_id(check.child).into_iter().flat_map(|child| &child.foreign_keys);
            matches!(check.subject, Subject::Row { .. })
                && is_within(*table)
                && keys.any(|key| key.id == check.key && is_within(key.parent))
        };
        let (own, others): (Vec<Check>, Vec<Check>) = checks.into_iter().partition(is_self_reference);
        later.lock().checks.extend(own);
        others
    }

    /// Nothing waits.
    pub fn is_empty(&self) -> bool {
        self.checks.is_empty() && self.firings.is_empty()
    }

    /// The ids of the tables whose written rows wait for the check of a foreign key.
    pub fn foreign_key_tables(&self) -> BTreeSet<u32> {
        let table = |check: &Check| match &check.subject {
            Subject::Row { .. } => Some(check.child),
            Subject::Parent { holder, .. } => Some(*holder),
            _ => None,
        };
        self.checks.iter().skip(self.checks_before_immediate).filter_map(table).collect()
    }

    /// The values that wait for the check of a unique constraint, by the ids of table and index. `None` stands for all values.
    pub fn unique_values(&self, is_wanted: impl Fn(u32) -> bool) -> BTreeMap<(u32, u32), Option<Vec<Vec<Datum>>>> {
        let mut found: BTreeMap<_, Option<Vec<_>>> = BTreeMap::new();
        for check in self.checks.iter().filter(|check| is_wanted(check.child)) {
            match &check.subject {
                Subject::Value { values } => {
                    if let Some(known) = found.entry((check.child, check.key)).or_insert(Some(Vec::new())) {
                        known.push(values.clone());
                    }
                }
                Subject::AllValues => _ = found.insert((check.child, check.key), None),
                _ => {}
            }
        }
        found
    }

    /// The ids of the tables whose triggers wait.
    pub fn firing_tables(&self) -> BTreeSet<u32> {
        self.firings
            .iter()
            .filter(|(_, round)| round.is_none())
            .filter_map(|(firing, _)| pg::oids::id_of(firing.event.relation))
            .collect()
    }

    /// The firings that are not deferred any more, or all. Neighbours of one trigger and one event become one firing.
    pub fn take_firings(&mut self, all: bool) -> Vec<Firing> {
        self.rounds += 1;
        let mut due: Vec<Firing> = Vec::new();
        for (firing, round) in
            self.firings.iter_mut().filter(|(firing, round)| round.is_none() && (all || !self.modes.defers(firing)))
        {
            *round = Some(self.rounds);
            match due.last_mut().filter(|last| (&last.event, last.deferred) == (&firing.event, firing.deferred)) {
                Some(last) => last.rows.extend_from_slice(&firing.rows),
                None => due.push(firing.clone()),
            }
        }
        due
    }

    /// SET CONSTRAINTS ALL.
    pub fn set_all(&mut self, put_off: bool) {
        self.modes = Modes { all: Some(put_off), named: BTreeMap::new() };
    }

    /// SET CONSTRAINTS of a constraint by its id.
    pub fn set(&mut self, key: u32, put_off: bool) {
        self.modes.named.insert(key, put_off);
    }

    /// For ROLLBACK TO.
    pub fn place(&self) -> Place {
        Place { checks: self.checks.len(), firings: self.firings.len(), rounds: self.rounds, modes: self.modes.clone() }
    }

    /// ROLLBACK TO.
    pub fn roll_back_to(&mut self, place: &Place) {
        self.checks.truncate(place.checks);
        self.checks_before_immediate = self.checks_before_immediate.min(place.checks);
        self.firings.truncate(place.firings);
        self.firings.iter_mut().for_each(|(_, round)| *round = round.filter(|round| *round <= place.rounds));
        self.modes = place.modes.clone();
    }

    /// Tables' rows have other keys, after one move and the next.
    pub fn follow(&mut self, moves: impl Iterator<Item = Move>) {
        for way in moves {
            for check in &mut self.checks {
                if let Subject::Row { row_key: Some(row_key), .. } = &mut check.subject
                    && let Some(key) = restore::moved(row_key, way)
                {
                    *row_key = key;
                }
            }
        }
    }
}

impl TriggerModes for Links {
    fn is_replica(&self) -> bool {
        self.replica
    }

    fn defer(&self, firing: Firing) -> pg::Result<bool> {
        let mut deferred = self.deferred.lock();
        if !deferred.modes.defers(&firing) {
            return Ok(false);
        }
        if deferred.firings.len() == MAX_CHECKS {
            let message = format!("a transaction defers triggers for at most {MAX_CHECKS} rows");
            return Err(pg::Error::new(pg::SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        deferred.firings.push((firing, None));
        Ok(true)
    }
}

impl Integrity<'_> {
    /// Runs the checks that wait although their constraints are not put off any more. They stay for COMMIT: a ROLLBACK TO may
    /// undo what made them good.
    pub async fn check_due(&self) -> SqlResult<()> {
        let due = {
            let mut deferred = self.links.deferred.lock();
            deferred.checks_before_immediate = deferred.checks.len();
            let due = |check: &&Check| !deferred.modes.puts_off(check, &self.links.catalog);
            deferred.checks.iter().filter(due).cloned().collect()
        };
        self.check(due).await
    }

    /// Runs all that wait.
    pub async fn check_all(&self) -> SqlResult<()> {
        let all = std::mem::take(&mut self.links.deferred.lock().checks);
        self.check(all).await
    }
}
