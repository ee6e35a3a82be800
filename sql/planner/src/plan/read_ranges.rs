//! The key ranges that a plan announces for its read barrier; see `kv::Txn::expect_reads`.

use proto::KeyRange;
use table::{codec::IndexCodec, read::cursor::FIRST_BATCH_ROWS};

use super::{Access, KeySet, NodeKind, Plan, Scan};

impl Plan {
    /// Computes [`Plan::read_ranges`].
    pub(crate) fn collect_read_ranges(&self) -> Vec<KeyRange> {
        let nodes = self.nodes();
        let has_limit = nodes.iter().any(|node| matches!(*node.kind, NodeKind::Limit(_)));

        let mut ranges = Vec::new();
        for node in nodes {
            let NodeKind::Scan(scan) = &*node.kind else { continue };
            let start = ranges.len();
            ranges.extend(scan.indexes().into_iter().map(|index| match index {
                Some(index) => index.form().range(),
                None => scan.table.rows(),
            }));

            let is_wide = matches!(&scan.access, Access::Index(index) if index.bounds.equal.is_empty());
            let has_many_batches =
                (is_wide && !scan.filter.is_empty()) || (!has_limit && node.estimate.rows > FIRST_BATCH_ROWS as f64);
            if has_many_batches || !node.outer_columns.is_empty() {
                ranges.extend_from_within(start..);
            }
        }
        ranges
    }
}

impl Scan {
    /// Returns the indexes that the scan reads by keys or spans. `None` stands for the table's rows.
    fn indexes(&self) -> Vec<Option<&IndexCodec>> {
        match &self.access {
            Access::Index(scan) => match scan.bounds.index.as_deref() {
                Some(index) if !scan.is_index_only => vec![Some(index), None],
                index => vec![index],
            },
            Access::KeySet(set) => {
                let indexes = set.leaves().into_iter().filter_map(|leaf| match leaf {
                    KeySet::Index(bounds) => Some(bounds.index.as_deref()),
                    KeySet::Terms(search) => Some(Some(&*search.index)),
                    _ => None,
                });
                indexes.chain([None]).collect()
            }
            Access::Nearest(_) => vec![None],
        }
    }
}
