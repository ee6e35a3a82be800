//! The points of a graph, and the distance between them.

use pg::extensions::vector_index::{Metric, VectorIndex, VectorType};

/// The number of sums that a distance keeps at once, so that the compiler can use SIMD instructions.
const LANES: usize = 16;
/// The number of bits of a bit string that one coordinate holds. An `f32` represents such an integer exactly.
const BITS_PER_COORDINATE: usize = 16;

/// Maps the values of an index to points, whose distances have the same order as those of the values.
#[derive(Clone, Copy)]
pub(crate) struct Space {
    pub index: VectorIndex,
}

impl Space {
    /// Decodes `NearestSearch.index`.
    pub fn decode(index: &[u8]) -> Result<Self, String> {
        Ok(Space { index: VectorIndex::decode(index).ok_or("a bad definition of a vector index")? })
    }

    /// The number of coordinates of a point.
    pub fn dimensions(self) -> usize {
        let declared = self.index.dimensions as usize;
        if self.index.of == VectorType::Bit { declared.div_ceil(BITS_PER_COORDINATE) } else { declared }
    }

    /// Returns the point of `NearestSearch.query`.
    pub fn query(self, vector: &[u8]) -> Result<Vec<f32>, String> {
        Ok(self.point(vector).ok_or("the query does not suit the vector index")?)
    }

    /// Returns the point of an index entry's value; `None` if it has no distance from any query.
    pub fn point_of_entry(self, value: &[u8]) -> Option<Vec<f32>> {
        self.point(table::codec::vector::vector_in(value)?)
    }

    fn point(self, vector: &[u8]) -> Option<Vec<f32>> {
        let mut point = self.index.coordinates(vector)?;
        if self.index.of == VectorType::Bit {
            let packed = |bits: &[f32]| bits.iter().fold(0.0_f32, |number, bit| 2.0 * number + bit);
            point = point.chunks(BITS_PER_COORDINATE).map(packed).collect();
        } else if self.index.metric == Metric::Cosine {
            // Between vectors of length 1, the Euclidean distance grows with the cosine distance.
            let length = point.iter().map(|element| f64::from(*element) * f64::from(*element)).sum::<f64>().sqrt();
            point.iter_mut().for_each(|element| *element = (f64::from(*element) / length) as f32);
        }
        Some(point)
    }

    /// Returns the distance between two points. It is always finite, as USearch assumes.
    pub fn distance(self, left: &[f32], right: &[f32]) -> f32 {
        let bits =
            |combine: fn(u32, u32) -> u32| sum(left, right, |a, b| combine(a as u32, b as u32).count_ones() as f32);
        let distance = match self.index.metric {
            Metric::L2 | Metric::Cosine => squared_distance(left, right),
            Metric::InnerProduct => -sum(left, right, |a, b| a * b),
            Metric::L1 => sum(left, right, |a, b| (a - b).abs()),
            Metric::Hamming => bits(|a, b| a ^ b),
            Metric::Jaccard => 1.0 - bits(|a, b| a & b) / bits(|a, b| a | b).max(1.0),
        };
        if distance.is_nan() { f32::MAX } else { distance.clamp(f32::MIN, f32::MAX) }
    }
}

/// The square of the Euclidean distance.
pub(crate) fn squared_distance(left: &[f32], right: &[f32]) -> f32 {
    sum(left, right, |a, b| (a - b) * (a - b))
}

#[inline]
fn sum(left: &[f32], right: &[f32], term: impl Fn(f32, f32) -> f32) -> f32 {
    let ((left, left_rest), (right, right_rest)) = (left.as_chunks::<LANES>(), right.as_chunks::<LANES>());
    let mut lanes = [0.0_f32; LANES];
    for (left, right) in left.iter().zip(right) {
        for ((lane, a), b) in lanes.iter_mut().zip(left).zip(right) {
            *lane += term(*a, *b);
        }
    }
    lanes.iter().sum::<f32>() + left_rest.iter().zip(right_rest).map(|(a, b)| term(*a, *b)).sum::<f32>()
}
