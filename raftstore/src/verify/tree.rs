//! A Merkle tree over a range of records. The keys themselves determine the node boundaries, so two replicas build the
//! same nodes wherever their data agrees.
//!
//! ```text
//!  8 bits  │            a ──────────────────────────────────────── │     a node of a level begins at every key whose
//!  6 bits  │            a ──────────────── m ───────────────────── │     checksum ends in so many zero bits
//!  4 bits  │            a ─── d ── g ───── m ── q ─────────── w ── │     (and at the range's start)
//!  records │ (border)   a b c d e f g h …  m …  q …           w …  │
//! ```
//!
//! A changed or missing record affects only the nodes above it, so two trees are compared from the top, descending only
//! where they differ. For a large region the lowest levels are dropped ([`NODES_KEPT`]). That keeps the tree small, but
//! makes the reported ranges wider.

use std::collections::BTreeSet;

use bytes::Bytes;
use proto::{Cf, KeyRange};
use sha2::{Digest, Sha256};

/// Sets the fan-out of the Merkle tree to about 2² = 4 children per node. A key starts a new node if its CRC-32 has
/// enough trailing zero bits, and each level needs this many more than the level below.
const ZERO_BITS_PER_LEVEL: u32 = 2;
/// A leaf starts at each key whose CRC-32 ends in this many zero bits, which gives it 16 records on average.
const LEAF_BOUNDARY_ZERO_BITS: u32 = 4;
/// The largest possible `Level::bits` of a Merkle tree level, since a key's CRC-32 has only 32 bits.
const MAX_NODE_BOUNDARY_HASH_BITS: u32 = 32;
/// The maximum number of nodes in one level of a finished Merkle tree. Larger levels are dropped to bound its size, but
/// the top level is always kept.
pub const NODES_KEPT: usize = 4096;

/// A SHA-256 digest.
pub type Hash = [u8; 32];

/// A tree node, which covers a part of the range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The first key that the tree node covers. Its range ends at the `start` of the next node on the same level.
    pub start: Bytes,
    /// The hash of all records in the node.
    pub hash: Hash,
}

/// One level of the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Level {
    /// Determines this level's node boundaries: a key starts a new node if its CRC-32 has at least this many trailing
    /// zero bits.
    pub bits: u32,
    /// The level's nodes in key order. The first starts at the start of the range.
    pub nodes: Vec<Node>,
}

/// The Merkle tree of a key range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MerkleTree {
    /// The range that the tree covers.
    pub range: KeyRange,
    /// The number of records in the range.
    pub records: u64,
    /// The hash of all records.
    pub root: Hash,
    /// The levels, from the coarsest to the finest.
    pub levels: Vec<Level>,
}

/// Builds a `MerkleTree` from records in key order.
pub struct Builder {
    tree_key_range: KeyRange,
    record_count: u64,
    leaf_hasher: Sha256,
    leaf_start_key: Bytes,
    last_key: Vec<u8>,
    finished_leaves: Vec<Node>,
}

fn key_crc_trailing_zeros(key: &[u8]) -> u32 {
    crc32fast::hash(key).trailing_zeros()
}

fn hash_length_prefixed(hash: &mut Sha256, bytes: &[u8]) {
    hash.update((bytes.len() as u64).to_be_bytes());
    hash.update(bytes);
}

impl Builder {
    /// Creates a builder for `range`, with no records yet.
    pub fn new(range: KeyRange) -> Builder {
        let start = range.start.clone();
        Builder {
            tree_key_range: range,
            record_count: 0,
            leaf_hasher: Sha256::new(),
            leaf_start_key: start,
            last_key: Vec::new(),
            finished_leaves: Vec::new(),
        }
    }

    /// Adds the next record. Keys must not decrease, and a key may occur once per column family.
    pub fn add(&mut self, cf: Cf, key: &[u8], value: &[u8]) {
        assert!(self.record_count == 0 || *self.last_key <= *key, "records come in key order");
        // The records of one key, in several column families, stay in one leaf.
        if *self.last_key != *key
            && *key != *self.leaf_start_key
            && key_crc_trailing_zeros(key) >= LEAF_BOUNDARY_ZERO_BITS
        {
            self.finish_leaf(Bytes::copy_from_slice(key));
        }

        self.leaf_hasher.update([cf as u8]);
        hash_length_prefixed(&mut self.leaf_hasher, key);
        hash_length_prefixed(&mut self.leaf_hasher, value);
        self.record_count += 1;
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
    }

    fn finish_leaf(&mut self, next: Bytes) {
        let hash = std::mem::replace(&mut self.leaf_hasher, Sha256::new()).finalize().into();
        self.finished_leaves.push(Node { start: std::mem::replace(&mut self.leaf_start_key, next), hash });
    }

    /// Builds the upper levels and returns the tree.
    pub fn finish(mut self) -> MerkleTree {
        self.finish_leaf(Bytes::new());
        let mut levels = vec![Level { bits: LEAF_BOUNDARY_ZERO_BITS, nodes: self.finished_leaves }];
        while let Some(parent) = levels.last().filter(|level| level.nodes.len() > 1).and_then(build_parent_level) {
            levels.push(parent);
        }
        levels.reverse();

        let top = levels.first().expect("there is the lowest");
        let root = if let [only] = &*top.nodes { only.hash } else { hash_children(&top.nodes) };

        // Drop the lowest levels of a large tree to bound its size. Differences are then located less exactly.
        let kept_levels = levels.iter().take_while(|level| level.nodes.len() <= NODES_KEPT).count();
        levels.truncate(kept_levels.max(1));
        MerkleTree { range: self.tree_key_range, records: self.record_count, root, levels }
    }
}

fn hash_children(children: &[Node]) -> Hash {
    let mut hash = Sha256::new();
    for child in children {
        hash_length_prefixed(&mut hash, &child.start);
        hash.update(child.hash);
    }
    hash.finalize().into()
}

/// Builds the level above `level`; `None` if that is the highest possible.
fn build_parent_level(level: &Level) -> Option<Level> {
    let bits = level.bits + ZERO_BITS_PER_LEVEL;
    if bits > MAX_NODE_BOUNDARY_HASH_BITS {
        return None;
    }

    // A parent begins at each child whose start key hashes to at least `bits` zero bits. The boundaries thus depend
    // only on the keys, and are the same on all replicas.
    let mut nodes: Vec<Node> = Vec::new();
    let mut rest = &level.nodes[..];
    while let Some((first, others)) = rest.split_first() {
        let count = 1 + others.iter().take_while(|node| key_crc_trailing_zeros(&node.start) < bits).count();
        let (children, next) = rest.split_at(count);
        nodes.push(Node { start: first.start.clone(), hash: hash_children(children) });
        rest = next;
    }
    Some(Level { bits, nodes })
}

/// Returns the key ranges in which two Merkle trees differ, as narrow as the levels of both trees allow. The ranges are
/// sorted, and adjacent ones are joined.
pub fn differences(a: &MerkleTree, b: &MerkleTree) -> Vec<KeyRange> {
    if a.range != b.range {
        return vec![KeyRange::new(a.range.start.clone().min(b.range.start.clone()), max_end_key(&a.range, &b.range))];
    }
    if a.root == b.root {
        return vec![];
    }

    // Each level narrows the ranges that the coarser ones have left.
    let mut ranges = vec![a.range.clone()];
    for level in &a.levels {
        let Some(other) = b.levels.iter().find(|other| other.bits == level.bits) else { continue };
        ranges = ranges.iter().flat_map(|range| differing_ranges(range, &level.nodes, &other.nodes)).collect();
    }
    coalesce_ranges(ranges)
}

fn max_end_key(a: &KeyRange, b: &KeyRange) -> Bytes {
    if a.end.is_empty() || b.end.is_empty() { Bytes::new() } else { a.end.clone().max(b.end.clone()) }
}

/// Compares the nodes `a` and `b` of the same level of two Merkle trees, and returns the parts of `range` in which they
/// differ. The parts are cut only at node boundaries that both trees have.
fn differing_ranges(range: &KeyRange, a: &[Node], b: &[Node]) -> Vec<KeyRange> {
    let a = nodes_in_range(range, a);
    let b = nodes_in_range(range, b);
    let starts: BTreeSet<_> = b.iter().map(|node| &node.start).collect();
    let common_starts: Vec<_> = a.iter().map(|node| &node.start).filter(|start| starts.contains(start)).collect();

    let mut different = Vec::new();
    for (index, &start) in common_starts.iter().enumerate() {
        let end = common_starts.get(index + 1).map_or(&range.end, |end| end);
        let part = KeyRange::new(start.clone(), end.clone());
        // This compares the nodes' start keys as well as their hashes.
        if nodes_in_range(&part, a) != nodes_in_range(&part, b) {
            different.push(part);
        }
    }
    different
}

/// Returns those of the sorted Merkle tree `nodes` whose first key lies in `range`.
fn nodes_in_range<'a>(range: &KeyRange, nodes: &'a [Node]) -> &'a [Node] {
    let first = nodes.partition_point(|node| node.start < range.start);
    let end = if range.end.is_empty() { nodes.len() } else { nodes.partition_point(|node| node.start < range.end) };
    &nodes[first..end]
}

fn coalesce_ranges(ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    let mut joined: Vec<KeyRange> = Vec::new();
    for range in ranges {
        match joined.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => joined.push(range),
        }
    }
    joined
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    type Records = BTreeMap<(Vec<u8>, u8), Vec<u8>>;

    fn tree(records: &Records) -> MerkleTree {
        let mut builder = Builder::new(KeyRange::new("a", "z"));
        for ((key, cf), value) in records {
            builder.add(if *cf == 0 { Cf::Data } else { Cf::Lock }, key, value);
        }
        builder.finish()
    }

    fn many(count: u32) -> Records {
        (0..count).map(|n| ((format!("k{n:06}").into_bytes(), 0), n.to_be_bytes().to_vec())).collect()
    }

    fn touches(ranges: &[KeyRange], key: &[u8]) -> bool {
        ranges.iter().any(|range| range.contains(key))
    }

    #[test]
    fn equal_records_have_equal_trees_and_a_changed_one_is_found_narrowly() {
        let records = many(20_000);
        let whole = tree(&records);
        assert_eq!((tree(&records), differences(&whole, &whole.clone()).len()), (whole.clone(), 0));
        assert!(whole.levels.len() > 4 && whole.levels.iter().all(|l| l.nodes.len() <= NODES_KEPT));

        let mut other = records.clone();
        other.insert((b"k012345".to_vec(), 0), b"?".to_vec());
        let ranges = differences(&whole, &tree(&other));
        assert!(ranges.len() == 1 && touches(&ranges, b"k012345"), "{ranges:?}");
        let inside = records.keys().filter(|(key, _)| touches(&ranges, key)).count();
        assert!(inside < 200, "{inside} records are named for one that differs");

        // Add two more differences: a missing record, and an extra lock.
        other.remove(&(b"k000777".to_vec(), 0));
        other.insert((b"k019000".to_vec(), 1), b"lock".to_vec());
        let ranges = differences(&whole, &tree(&other));
        assert_eq!(ranges.len(), 3, "{ranges:?}");
        assert!([&b"k000777"[..], b"k012345", b"k019000"].iter().all(|key| touches(&ranges, key)));
    }

    #[test]
    fn nothing_at_all_has_a_tree_and_other_ranges_differ_as_a_whole() {
        let empty = tree(&Records::new());
        let one = tree(&many(1));
        assert_eq!(differences(&empty, &one), [KeyRange::new("a", "z")]);
        let wider = Builder::new(KeyRange::new("a", "")).finish();
        assert_eq!(differences(&empty, &wider), [KeyRange::new("a", "")]);
    }

    proptest! {
        #[test]
        fn every_record_that_differs_lies_in_a_named_range(
            keys in prop::collection::btree_map((prop::collection::vec(b'a'..b'e', 1..6), 0u8..2), 0u8..3, 0..200),
            changes in prop::collection::btree_map((prop::collection::vec(b'a'..b'e', 1..6), 0u8..2), 0u8..3, 0..8),
        ) {
            let before: Records = keys.iter().map(|(k, v)| (k.clone(), vec![*v])).collect();
            let mut after = before.clone();
            for (key, value) in &changes {
                if *value == 0 { after.remove(key); } else { after.insert(key.clone(), vec![*value]); }
            }
            let found = differences(&tree(&before), &tree(&after));
            prop_assert_eq!(found.is_empty(), before == after);
            for key in before.keys().chain(after.keys()).filter(|k| before.get(k) != after.get(k)) {
                prop_assert!(touches(&found, &key.0), "{:?} is not in {:?}", key, found);
            }
        }
    }
}
