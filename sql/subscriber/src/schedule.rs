//! Packs a sequence of row changes into few statements that have the same result. Pure logic, without I/O.
//!
//! A statement costs round trips, and writes many rows of one table in one way, in no particular order. So changes are
//! sorted into *waves*: each comes one wave after the last change of its row, and a wave has one statement for each
//! table and [`Kind`]. An update that only follows another of the same row replaces that one's values.
//!
//! ```text
//!   insert a1, update b1, insert a2, update b1, delete a1   ─►   insert a1 a2, update b1 │ delete a1
//! ```
//!
//! Only keys are known here. If the new order breaks another unique constraint, the statement fails, and the caller
//! tries fewer changes. The changes of a table that is published again keep their order, and all stay.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
};

/// What a statement does. Within a wave, the kinds that free unique values come first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Delete,
    /// With the indexes of the remote columns that keep their values.
    Update(Vec<usize>),
    Insert,
}

/// A change of one row.
#[derive(Clone, Debug)]
pub(crate) struct Entry<K> {
    pub table: u32,
    pub kind: Kind,
    /// What identifies the row before the change, and after it.
    pub old_key: Option<K>,
    pub new_key: Option<K>,
    /// False if several rows may have one key. Any of them then stands for the others.
    pub is_unique: bool,
    pub keeps_order: bool,
}

/// A row of a statement, by the indexes of the entries that have its old key and its new values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub first: usize,
    pub last: usize,
}

/// A statement. They run in the order of these fields.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Slot<'a> {
    keeps_order: bool,
    wave: usize,
    kind: &'a Kind,
    table: u32,
}

/// The statements for the entries so far.
struct Schedule<'a, K> {
    statements: BTreeMap<Slot<'a>, Vec<Row>>,
    /// For a table and a key, the first wave in which a further change of that key may be.
    free_waves: HashMap<(u32, &'a K), usize>,
    /// For a table and a key, the place of the update that has written it, if no change has touched it since.
    open_updates: HashMap<(u32, &'a K), (Slot<'a>, usize)>,
    last_ordered: Option<Slot<'a>>,
}

/// Returns the statements in the order in which they must run, each as its rows.
pub(crate) fn statements<K: Eq + Hash>(entries: &[Entry<K>]) -> Vec<Vec<Row>> {
    let mut schedule = Schedule {
        statements: BTreeMap::new(),
        free_waves: HashMap::new(),
        open_updates: HashMap::new(),
        last_ordered: None,
    };
    for (index, entry) in entries.iter().enumerate() {
        schedule.add(index, entry);
    }
    schedule.statements.into_values().collect()
}

impl<'a, K: Eq + Hash> Schedule<'a, K> {
    fn add(&mut self, index: usize, entry: &'a Entry<K>) {
        // A new unique key may not be free yet in the wave of the earlier update.
        let may_move_ahead = !entry.is_unique || entry.old_key == entry.new_key;
        let earlier = entry.old_key.as_ref().and_then(|key| self.open_updates.remove(&(entry.table, key)));
        let (slot, position) = match earlier.filter(|(slot, _)| may_move_ahead && *slot.kind == entry.kind) {
            Some(place) => place,
            None => self.append(index, entry),
        };
        self.statements.entry(slot.clone()).or_default()[position].last = index;

        for key in entry.new_key.iter().chain(entry.old_key.iter().filter(|_| entry.is_unique)) {
            let free_wave = self.free_waves.entry((entry.table, key)).or_default();
            *free_wave = (slot.wave + 1).max(*free_wave);
        }
        if matches!(entry.kind, Kind::Update(_))
            && let Some(key) = &entry.new_key
            && !entry.keeps_order
        {
            self.open_updates.insert((entry.table, key), (slot, position));
        }
    }

    /// Gives an entry a row of its own in the first statement that may have it. Returns that place.
    fn append(&mut self, index: usize, entry: &'a Entry<K>) -> (Slot<'a>, usize) {
        let awaited_keys = entry.old_key.iter().chain(entry.new_key.iter().filter(|_| entry.is_unique));
        let wave = awaited_keys.filter_map(|key| self.free_waves.get(&(entry.table, key)).copied()).max().unwrap_or(0);

        let mut slot = Slot { keeps_order: entry.keeps_order, wave, kind: &entry.kind, table: entry.table };
        if entry.keeps_order {
            if let Some(last) = &self.last_ordered {
                let is_alike = last.kind == slot.kind && last.table == slot.table;
                slot.wave = wave.max(last.wave + usize::from(!is_alike));
            }
            self.last_ordered = Some(slot.clone());
        }

        let rows = self.statements.entry(slot.clone()).or_default();
        rows.push(Row { first: index, last: index });
        (slot, rows.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rows of all tables, as table and key, with the index of the entry that has written each last.
    type Rows = Vec<((u32, u64), usize)>;

    fn entry(table: u32, old_key: Option<u64>, new_key: Option<u64>) -> Entry<u64> {
        let kind = match (old_key, new_key) {
            (None, _) => Kind::Insert,
            (_, None) => Kind::Delete,
            _ => Kind::Update(Vec::new()),
        };
        // Table 0 has a key, table 1 has none, and the others are published.
        Entry { table, kind, old_key, new_key, is_unique: table != 1, keeps_order: table > 1 }
    }

    /// Runs one statement, which finds all its old rows before it writes any. Returns false at a missing row or a
    /// duplicate key.
    fn run(statement: &[Row], entries: &[Entry<u64>], rows: &mut Rows) -> bool {
        for entry in statement.iter().map(|row| &entries[row.first]) {
            let Some(key) = entry.old_key else { continue };
            let Some(at) = rows.iter().position(|(found, _)| *found == (entry.table, key)) else { return false };
            rows.remove(at);
        }
        for row in statement {
            let Entry { table, new_key: Some(key), is_unique, .. } = entries[row.last] else { continue };
            if is_unique && rows.iter().any(|(found, _)| *found == (table, key)) {
                return false;
            }
            rows.push(((table, key), if is_unique { row.last } else { 0 }));
        }
        true
    }

    #[test]
    fn statements_have_the_result_of_their_changes() {
        for seed in 0..500_u64 {
            let mut state = seed;
            let mut below = |limit: u64| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) % limit
            };

            let mut entries = Vec::new();
            let mut expected = Rows::new();
            while entries.len() < 60 {
                let key = Some(below(4));
                let keys = [(None, key), (key, None), (key, key), (key, Some(below(4)))][below(4) as usize];
                entries.push(entry(below(4) as u32, keys.0, keys.1));
                let last = entries.len() - 1;
                let mut changed = expected.clone();
                if run(&[Row { first: last, last }], &entries, &mut changed) {
                    expected = changed;
                } else {
                    entries.pop();
                }
            }

            let statements = statements(&entries);
            let mut rows = Rows::new();
            assert!(statements.iter().all(|statement| run(statement, &entries, &mut rows)), "seed {seed}");
            rows.sort_unstable();
            expected.sort_unstable();
            assert_eq!(rows, expected, "seed {seed}");

            let is_published = |index: &usize| entries[*index].keeps_order;
            let written = statements.iter().flatten().map(|row| row.last).filter(is_published);
            assert!(written.eq((0..entries.len()).filter(is_published)), "seed {seed}");
        }
    }

    #[test]
    fn a_hot_row_without_a_key_is_looked_for_once() {
        let entries = Vec::from_iter((0..500).map(|n| entry(1, Some(n), Some(n + 1))));
        assert_eq!(statements(&entries), [[Row { first: 0, last: 499 }]]);
    }

    #[test]
    fn hot_rows_and_a_log_take_one_statement_each() {
        let transaction = |n: u64| [entry(0, Some(n % 4), Some(n % 4)), entry(1, None, Some(n))];
        let entries = Vec::from_iter((0..500).flat_map(transaction));
        assert_eq!(Vec::from_iter(statements(&entries).iter().map(Vec::len)), [4, 500]);
    }
}
