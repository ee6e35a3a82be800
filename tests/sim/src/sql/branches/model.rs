//! The model of one database of the branch workload: the versions that each row has had. Pure logic, without I/O.
//!
//! A row has one writer at a time. If the outcome of a write stays unknown, the row is never written again. A read may
//! see the version that was settled when it began, or any later one.

use std::{collections::BTreeMap, ops::Range};

/// The amount of a row; `None` if the row is absent.
pub(super) type Version = Option<i64>;

struct Row {
    /// Oldest first.
    versions: Vec<Version>,
    /// Whether the last version may or may not have been committed.
    is_pending: bool,
}

/// The rows of one database, by id.
pub(super) struct Model(BTreeMap<i64, Row>);

/// A read in progress: for each id that it covers, the position of the oldest version that it may see.
pub(super) struct Read(BTreeMap<i64, usize>);

impl Model {
    /// Returns a model of the rows `ids`, of which those in `amounts` exist.
    pub(super) fn new(ids: Range<i64>, amounts: &BTreeMap<i64, i64>) -> Self {
        Model(ids.map(|id| (id, Row { versions: vec![amounts.get(&id).copied()], is_pending: false })).collect())
    }

    /// Returns the version of a row, unless a write of it is pending.
    pub(super) fn settled_version(&self, id: i64) -> Option<Version> {
        self.0.get(&id).filter(|row| !row.is_pending)?.versions.last().copied()
    }

    /// Records that a settled row may have the version `after` from now on.
    pub(super) fn begin_write(&mut self, id: i64, after: Version) {
        let row = self.row_mut(id);
        row.versions.push(after);
        row.is_pending = true;
    }

    /// Records the outcome of a row's pending write.
    pub(super) fn end_write(&mut self, id: i64, is_committed: bool) {
        let row = self.row_mut(id);
        row.is_pending = false;
        if !is_committed {
            row.versions.pop();
        }
    }

    fn row_mut(&mut self, id: i64) -> &mut Row {
        self.0.get_mut(&id).expect("only rows of the model are written")
    }

    /// Begins a read of the rows `ids`. Call it before the read takes its snapshot.
    pub(super) fn begin_read(&self, ids: Range<i64>) -> Read {
        Read(self.0.range(ids).map(|(id, row)| (*id, row.versions.len() - 1 - usize::from(row.is_pending))).collect())
    }

    /// Returns the versions that `read` may see of each of its rows.
    fn visible_versions(&self, read: &Read) -> Vec<(i64, &[Version])> {
        read.0.iter().map(|(id, oldest)| (*id, &self.0[id].versions[*oldest..])).collect()
    }

    /// Checks the result of `read`. Each of `rows` has an id, an amount, and 1 if its other columns match those two.
    pub(super) fn check_rows(&self, read: &Read, rows: &[Vec<i64>]) -> Result<(), String> {
        let mut amounts = BTreeMap::new();
        for row in rows {
            if row[2] != 1 || !read.0.contains_key(&row[0]) || amounts.insert(row[0], row[1]).is_some() {
                return Err(format!("the row {row:?} is damaged, repeated, or was not asked for"));
            }
        }

        for (id, versions) in self.visible_versions(read) {
            let seen = amounts.get(&id).copied();
            if !versions.contains(&seen) {
                return Err(format!("row {id} has {seen:?}, and not one of {versions:?}"));
            }
        }
        Ok(())
    }

    /// Checks the number of the rows of `read`, and the sum of their amounts.
    pub(super) fn check_totals(&self, read: &Read, count: i64, sum: i64) -> Result<(), String> {
        let rows = self.visible_versions(read);
        let bounds = |measure: fn(&Version) -> i64| {
            let least: i64 = rows.iter().filter_map(|(_, versions)| versions.iter().map(measure).min()).sum();
            let most: i64 = rows.iter().filter_map(|(_, versions)| versions.iter().map(measure).max()).sum();
            least..=most
        };
        let counts = bounds(|version| i64::from(version.is_some()));
        let sums = bounds(|version| version.unwrap_or(0));

        if counts.contains(&count) && sums.contains(&sum) {
            return Ok(());
        }
        Err(format!("{count} rows have the sum {sum}, and not {counts:?} rows the sum {sums:?}"))
    }
}
