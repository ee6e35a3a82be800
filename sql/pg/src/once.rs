//! Queries of WITH that run once for several readers, because they give other rows each time: `random()`, `gen_random_uuid()`, `nextval()`.
//!
//! ```text
//!   WITH new AS (SELECT gen_random_uuid() AS id), a AS (INSERT INTO x SELECT id FROM new) INSERT INTO y SELECT id FROM new
//! ```
//!
//! The engine behind the door puts a copy of such a query wherever it is read. Here it becomes one of the statements that run before
//! ([`crate::Statement::before`]), as those are that change rows: its rows are kept for all readers.

use std::collections::BTreeMap;

use rupg_analyze::{CteRef, Query, Relation};

use crate::{tree, unread, walk::each_relation};

/// One of them: its name, what it says, and how many places read it.
struct Read {
    name: String,
    query: Query,
    places: usize,
}

impl Read {
    fn is(&self, reference: &CteRef, query: &Query) -> bool {
        self.name == reference.name && self.query == *query
    }
}

/// Has them run once.
pub(crate) fn keep(query: &mut Query) {
    let mut found: Vec<Read> = Vec::new();
    each_relation(query, &mut |relation| {
        let (Some(reference), Some(inner)) = (&relation.cte, &relation.subquery) else { return };
        if reference.work.is_some() || !tree::gives_others(inner) || tree::reads_outer(inner) {
            return;
        }
        match found.iter_mut().find(|known| known.is(reference, inner)) {
            Some(known) => known.places += 1,
            None => found.push(Read { name: reference.name.clone(), query: Query::clone(inner), places: 1 }),
        }
    });
    // A reader that is a query of WITH itself was counted with each of its copies.
    let mut readers = BTreeMap::new();
    unread::count_readers(query, &mut readers);
    let mut rescanned = Vec::new();
    if !found.is_empty() {
        tree::each_reader(query, false, &mut |name, _, is_rescanned| {
            rescanned.extend(is_rescanned.then(|| name.to_owned()))
        });
    }
    // A WITH inside of a correlated subquery may run again with that subquery.
    rescanned.retain(|name| query.ctes.iter().any(|cte| cte.name == *name));
    found.retain(|known| (known.places > 1 && readers.get(&known.name) != Some(&1)) || rescanned.contains(&known.name));
    if found.is_empty() {
        return;
    }
    // One that is read by another was found behind it, and runs before it.
    found.reverse();
    // The statements that change rows may read them, too.
    for number in query.ctes.iter_mut().filter_map(|cte| cte.write.as_mut()) {
        *number += found.len();
    }
    each_relation(query, &mut |relation| settle(relation, &found));
    for (number, known) in found.iter().enumerate() {
        let mut inner = known.query.clone();
        each_relation(&mut inner, &mut |relation| settle(relation, &found));
        query.ctes.push(tree::with_query(&known.name, inner, Some(number)));
    }
}

/// A place that reads one of them, or the rows of a statement whose number is another one now.
fn settle(relation: &mut Relation, kept: &[Read]) {
    let Some(reference) = &mut relation.cte else { return };
    if let Some(number) = &mut reference.write {
        *number += kept.len();
        return;
    }
    let Some(inner) = &relation.subquery else { return };
    if let Some(at) = kept.iter().position(|known| known.is(reference, inner)) {
        reference.write = Some(at);
        reference.origins = vec![None; relation.columns.len()];
        relation.subquery = None;
    }
}
