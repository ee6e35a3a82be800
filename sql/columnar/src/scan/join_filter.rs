//! Join filters: the keys of a join's smaller input, by which scans of the other input drop rows that cannot match.
//! No I/O.

use bytes::Bytes;
use prost::Message;

/// The size of a filter for each key, in bits. A hashed filter then passes less than 2 % of the other values.
const BITS_PER_KEY: u64 = 64;
/// The least and the greatest size of a hashed filter, in bits. Keys that span no more are stored exactly.
const BITS: (u64, u64) = (1 << 18, 1 << 25);

/// A set of integers that may also contain values that were not added. It is a bitmap, indexed by a value's distance
/// from the least key if the keys are dense, and otherwise by its hash.
#[derive(Clone, PartialEq, Message)]
pub struct JoinFilter {
    /// The least key; above `greatest` if there is none.
    #[prost(sint64, tag = "1")]
    pub least: i64,
    /// The greatest key.
    #[prost(sint64, tag = "2")]
    pub greatest: i64,
    /// The number of distinct keys, approximately.
    #[prost(uint64, tag = "3")]
    pub key_count: u64,
    /// The number of bits of a hash, or 0 if the bitmap is exact.
    #[prost(uint32, tag = "4")]
    hash_bits: u32,
    #[prost(bytes = "bytes", tag = "5")]
    bitmap: Bytes,
}

impl JoinFilter {
    /// Creates a filter that contains `keys`.
    pub fn new(keys: &[i64]) -> Self {
        let (least, greatest) =
            keys.iter().fold((i64::MAX, i64::MIN), |(min, max), key| (min.min(*key), max.max(*key)));
        let span = if keys.is_empty() { 0 } else { greatest.abs_diff(least) };
        let size = (keys.len() as u64 * BITS_PER_KEY).clamp(BITS.0, BITS.1).next_power_of_two();
        let (hash_bits, size) = if span < size { (0, span + 1) } else { (size.ilog2(), size) };
        let filter = JoinFilter { least, greatest, hash_bits, ..JoinFilter::default() };

        let mut bitmap = vec![0_u8; size.div_ceil(8) as usize];
        for key in keys {
            let bit = filter.bit_of(*key);
            bitmap[bit / 8] |= 1 << (bit % 8);
        }
        let key_count = bitmap.iter().map(|byte| u64::from(byte.count_ones())).sum();
        JoinFilter { key_count, bitmap: bitmap.into(), ..filter }
    }

    /// Creates a filter that only has an estimated number of keys, for a plan that is explained but not run.
    pub fn estimated(key_count: u64) -> Self {
        JoinFilter { key_count, ..JoinFilter::default() }
    }

    #[inline]
    fn bit_of(&self, value: i64) -> usize {
        let distance = value.wrapping_sub(self.least) as u64;
        match self.hash_bits {
            0 => distance as usize,
            // Knuth, "The Art of Computer Programming", 6.4: multiplication by the golden ratio.
            bits => distance.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_shr(64_u32.wrapping_sub(bits)) as usize,
        }
    }

    /// Returns `false` only if `value` is none of the keys.
    #[inline]
    pub fn may_contain(&self, value: i64) -> bool {
        let bit = self.bit_of(value);
        self.bitmap.get(bit / 8).is_some_and(|byte| byte >> (bit % 8) & 1 == 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_has_all_its_keys_and_few_others() {
        for keys in [vec![], vec![i64::MIN, -1, i64::MAX], Vec::from_iter((0..9000).map(|key| key * 7919 - 500))] {
            let filter = JoinFilter::new(&keys);
            assert!(keys.iter().all(|key| filter.may_contain(*key)));
            assert!((1..100_000).filter(|value| filter.may_contain(*value)).count() < 3000);
        }

        let dense = JoinFilter::new(&[-2, 5, 5]);
        assert_eq!(
            (dense.key_count, Vec::from_iter((-99..99).filter(|value| dense.may_contain(*value)))),
            (2, vec![-2, 5])
        );
    }
}
