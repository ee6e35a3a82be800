//! Finds the columns of a wide relation by name. A statement may name all of them, so a search for each would take
//! quadratic time.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashMap},
};

use pg::tree::Relation;

/// A relation with up to this many columns is always searched.
const NARROW_COLUMNS: usize = 64;
/// An index costs about as much as this many searches, so it is built after them.
const SEARCHES_BEFORE_INDEX: usize = 8;

/// The indexes of the relations of one query level, by their positions in its range table.
#[derive(Default)]
pub(crate) struct ColumnIndexes(RefCell<BTreeMap<usize, ColumnIndex>>);

#[derive(Default)]
struct ColumnIndex {
    /// The address and the length of the list of columns, which tell if another relation has taken the position.
    columns: (usize, usize),
    searches: usize,
    positions_by_name: HashMap<String, Vec<usize>>,
}

impl ColumnIndexes {
    /// Returns the positions of the columns with this name, after aliases. `relation` is at the position `at`.
    pub(super) fn positions(&self, at: usize, relation: &Relation, name: &str) -> Vec<usize> {
        let all = 0..relation.columns.len();
        let search = || all.clone().filter(|column| relation.column_name(*column) == Some(name)).collect();
        if all.len() <= NARROW_COLUMNS {
            return search();
        }

        let mut indexes = self.0.borrow_mut();
        let index = indexes.entry(at).or_default();
        let columns = (relation.columns.as_ptr().addr(), all.len());
        if index.columns != columns {
            *index = ColumnIndex { columns, ..ColumnIndex::default() };
        }
        if index.searches < SEARCHES_BEFORE_INDEX {
            index.searches += 1;
            return search();
        }

        if index.positions_by_name.is_empty() {
            for column in all {
                let name = relation.column_name(column).unwrap_or_default();
                index.positions_by_name.entry(name.to_owned()).or_default().push(column);
            }
        }
        index.positions_by_name.get(name).cloned().unwrap_or_default()
    }
}
