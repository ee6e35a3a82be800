//! Table claims: service safe points that keep the past of some tables only. Pure logic, without I/O.
//!
//! A branch needs its template's tables at one old timestamp, perhaps for days. A claim on the whole cluster would keep
//! every dropped table and old version for that long, so that nothing could make room on a full disk. The GC safe point
//! therefore passes a table claim, and three rules keep its tables instead:
//!
//! - A sweep of old versions or of dropped data first learns the safe point, then lists the claims, and leaves their
//!   tables out. PD refuses a claim below the safe point, so the list has every claim that the sweep could harm.
//! - Below the safe point, a store serves only the reads and loads of fills, at a claim's own timestamp. It asks PD
//!   after taking its snapshot. If the claim still stands, nothing had been deleted before that snapshot.
//! - A claim may end between that answer and the write of a load. So a store's sweep waits for such loads after it has
//!   listed the claims, and no late load brings back a row whose delete marker was collected.

use std::collections::BTreeMap;

use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, table_range},
    wire::ServiceSafePoint,
};

/// The table claims of a cluster at one moment.
#[derive(Debug, Default)]
pub struct TableClaims {
    /// The timestamp of each claim on a table, by storage id.
    timestamps: BTreeMap<u64, Vec<Timestamp>>,
}

impl TableClaims {
    /// Collects the table claims among the service safe points.
    pub fn new(points: &[ServiceSafePoint]) -> Self {
        let mut timestamps = BTreeMap::<u64, Vec<Timestamp>>::new();
        for point in points {
            for table in &point.tables {
                timestamps.entry(*table).or_default().push(Timestamp(point.ts));
            }
        }
        TableClaims { timestamps }
    }

    /// Returns the number of claims on the table with this storage id.
    pub fn count(&self, table: u64) -> usize {
        self.timestamps.get(&table).map_or(0, Vec::len)
    }

    /// Returns whether a claim keeps the table's snapshot `ts`.
    pub fn keeps(&self, table: u64, ts: Timestamp) -> bool {
        self.timestamps.get(&table).is_some_and(|timestamps| timestamps.contains(&ts))
    }

    /// Returns the parts of `range` outside of the claimed tables, in key order.
    pub fn unclaimed_parts(&self, range: &KeyRange) -> Vec<KeyRange> {
        let claimed_parts =
            self.timestamps.keys().filter_map(|table| table_range(SQL_KEYSPACE, *table).intersect(range));

        let mut parts = Vec::new();
        let mut start = range.start.clone();
        for claimed in claimed_parts {
            if start < claimed.start {
                parts.push(KeyRange::new(start, claimed.start));
            }
            start = claimed.end;
        }
        parts.extend(Some(KeyRange::new(start, range.end.clone())).filter(|rest| !rest.is_empty()));
        parts
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proto::keyspace::{index_prefix, table_prefix};

    use super::*;

    fn claims() -> TableClaims {
        let point = |ts, tables: &[u64]| ServiceSafePoint { ts, tables: tables.to_vec(), ..Default::default() };
        TableClaims::new(&[point(5, &[200, 201]), point(7, &[200, 300]), point(3, &[])])
    }

    #[test]
    fn a_claim_keeps_one_snapshot_of_its_own_tables() {
        let claims = claims();
        assert_eq!([200, 201, 202].map(|table| claims.count(table)), [2, 1, 0]);
        assert_eq!([3, 5, 6, 7].map(|ts| claims.keeps(201, Timestamp(ts))), [false, true, false, false]);
    }

    #[test]
    fn a_sweep_leaves_the_claimed_tables_out() {
        let table = |table| table_prefix(SQL_KEYSPACE, table);
        let parts = |start: Bytes, end: Bytes| claims().unclaimed_parts(&KeyRange::new(start, end));

        let all = [("".into(), table(200)), (table(202), table(300)), (table(301), Bytes::new())];
        assert_eq!(parts(Bytes::new(), Bytes::new()), all.map(|(start, end)| KeyRange::new(start, end)));
        assert_eq!(parts(index_prefix(SQL_KEYSPACE, 200, 3), index_prefix(SQL_KEYSPACE, 201, 3)), []);
        assert_eq!(parts(table(201), table(250)), [KeyRange::new(table(202), table(250))]);
    }
}
