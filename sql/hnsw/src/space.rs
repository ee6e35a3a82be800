//! The points of a graph, and the distance between them.
//!
//! ```text
//!   point   header: four f32 ‖ a code for each dimension, i8 ‖ the vector in its binary format
//! ```
//!
//! A search mostly waits for memory. So it compares the codes, which are the elements rounded to eight bits (scalar
//! quantization). Only if two points are too close for that, it reads their vectors.

use pg::extensions::vector_index::{Metric, VectorIndex, VectorType};

use crate::kernel::{count_bits, inner_product_i8, sum};

/// The reason for refusing a query that has other dimensions than the index, or no distance from anything.
pub(crate) const BAD_QUERY: &str = "the query does not suit the vector index";

/// Vectors with fewer dimensions get no codes. They are short anyway, and their rounding errors do not average out.
const MIN_CODED_DIMENSIONS: u32 = 64;
/// The codes decide if the distance of two points is at least ten times their rounding error. This is the square.
const ERROR_MARGIN: f32 = 100.0;
/// The lowest squared error of a point relative to its squared length. It covers the rounding of `f32` arithmetic.
const MIN_ERROR: f32 = 1e-6;
/// The size of a [`Header`], in bytes.
const HEADER_BYTES: usize = 16;
/// The bytes that precede the elements in the binary format of every indexed type.
const LENGTH_BYTES: usize = 4;

/// The numbers at the start of a point.
#[derive(Clone, Copy)]
struct Header {
    /// The factor that turns an element into a coordinate. For the cosine distance, it gives the vector length 1.
    factor: f32,
    /// The factor that turns a code into a rounded coordinate.
    step: f32,
    /// The sum of the squares of the rounded coordinates.
    squared_length: f32,
    /// The sum of the squares of their rounding errors.
    squared_error: f32,
}

impl Header {
    fn encode(self) -> impl Iterator<Item = u8> {
        [self.factor, self.step, self.squared_length, self.squared_error].into_iter().flat_map(f32::to_ne_bytes)
    }

    #[inline(always)]
    fn decode(point: &[u8]) -> Self {
        let words = point[..HEADER_BYTES].as_chunks::<4>().0;
        let word = |at: usize| f32::from_ne_bytes(words[at]);
        Header { factor: word(0), step: word(1), squared_length: word(2), squared_error: word(3) }
    }
}

/// Maps the values of an index to points, whose distances have about the same order as those of the values.
#[derive(Clone, Copy)]
pub(crate) struct Space {
    pub index: VectorIndex,
    /// The number of codes in a point: one for each dimension, or none.
    code_count: usize,
    /// The size of a vector in its binary format, in bytes.
    vector_bytes: usize,
}

impl Space {
    /// Creates the space of an index.
    pub fn new(index: VectorIndex) -> Self {
        let dimensions = index.dimensions as usize;
        let has_codes = index.dimensions >= MIN_CODED_DIMENSIONS
            && matches!(index.metric, Metric::L2 | Metric::Cosine | Metric::InnerProduct);
        let element_bytes = match index.of {
            VectorType::Vector => 4 * dimensions,
            VectorType::Halfvec => 2 * dimensions,
            VectorType::Bit => dimensions.div_ceil(8),
        };
        Space { index, code_count: if has_codes { dimensions } else { 0 }, vector_bytes: LENGTH_BYTES + element_bytes }
    }

    /// Decodes `NearestSearch.index`.
    pub fn decode(index: &[u8]) -> Result<Self, String> {
        Ok(Space::new(VectorIndex::decode(index).ok_or("a bad definition of a vector index")?))
    }

    /// The size of a point, in bytes.
    pub fn point_bytes(self) -> usize {
        HEADER_BYTES + self.code_count + self.vector_bytes
    }

    /// Returns the vector of a point, in its binary format.
    #[inline(always)]
    pub fn vector(self, point: &[u8]) -> &[u8] {
        &point[HEADER_BYTES + self.code_count..]
    }

    /// Returns [`Header::factor`] for a vector. `None` if it has another size than those of the index, or no distance
    /// from anything: the cosine distance of a vector without length is NaN.
    fn factor(self, vector: &[u8]) -> Option<f32> {
        let elements = vector.get(LENGTH_BYTES..).filter(|_| vector.len() == self.vector_bytes)?;
        if self.index.metric != Metric::Cosine {
            return Some(1.0);
        }
        Some(sum(self.index.of, elements, elements, |a, _| a * a).sqrt().recip()).filter(|factor| factor.is_finite())
    }

    /// Returns the coordinates of a vector, which is in its binary format. `None` if it cannot be a point.
    pub fn coordinates(self, vector: &[u8]) -> Option<Vec<f32>> {
        let factor = self.factor(vector)?;
        let mut coordinates = self.index.coordinates(vector)?;
        coordinates.iter_mut().for_each(|coordinate| *coordinate *= factor);
        Some(coordinates)
    }

    /// Returns the point of a vector, which is in its binary format. `None` if it has no distance from any query.
    pub fn point(self, vector: &[u8]) -> Option<Vec<u8>> {
        let factor = self.factor(vector)?;
        let coordinates = self.coordinates(vector)?;
        let coded = coordinates.get(..self.code_count)?;
        let step = coded.iter().fold(0.0_f32, |most, coordinate| most.max(coordinate.abs())) / f32::from(i8::MAX);

        let mut codes = Vec::with_capacity(self.code_count);
        let mut squared_length = 0.0;
        let mut squared_error = 0.0_f32;
        for coordinate in coded {
            let code = (coordinate / step + 0.5_f32.copysign(*coordinate)) as i8;
            let rounded = f32::from(code) * step;
            codes.push(code.cast_unsigned());
            squared_length += rounded * rounded;
            squared_error += (rounded - coordinate) * (rounded - coordinate);
        }

        let header = Header { factor, step, squared_length, squared_error: squared_error + squared_length * MIN_ERROR };
        Some([&Vec::from_iter(header.encode())[..], &codes[..], vector].concat())
    }

    /// Returns the distance of a vector from a point without using codes. `None` if the vector cannot be a point.
    pub fn exact_distance(self, vector: &[u8], point: &[u8]) -> Option<f32> {
        Some(self.compare_vectors(vector, self.factor(vector)?, self.vector(point), Header::decode(point).factor))
    }

    /// Returns about the distance between two points. It is always finite, as USearch assumes.
    pub fn distance(self, left: &[u8], right: &[u8]) -> f32 {
        #[cfg(target_arch = "x86_64")]
        if is_x86_feature_detected!("avx2") && is_x86_feature_detected!("popcnt") {
            #[allow(unsafe_code)]
            // SAFETY: the processor has the features for which the function is compiled.
            return unsafe { self.compare_points_with_avx2(left, right) };
        }
        self.compare_points(left, right)
    }

    #[cfg(target_arch = "x86_64")]
    #[target_feature(enable = "avx2,popcnt")]
    fn compare_points_with_avx2(self, left: &[u8], right: &[u8]) -> f32 {
        self.compare_points(left, right)
    }

    #[inline(always)]
    fn compare_points(self, left: &[u8], right: &[u8]) -> f32 {
        let a = Header::decode(left);
        let b = Header::decode(right);
        if self.code_count > 0 {
            let left = &left[HEADER_BYTES..][..self.code_count];
            let right = &right[HEADER_BYTES..][..self.code_count];
            let product = inner_product_i8(left, right) as f32 * a.step * b.step;
            let squared = a.squared_length + b.squared_length - 2.0 * product;
            if squared.is_finite() && squared > ERROR_MARGIN * (a.squared_error + b.squared_error) {
                return if self.index.metric == Metric::InnerProduct { -product } else { squared };
            }
        }

        self.compare_vectors(self.vector(left), a.factor, self.vector(right), b.factor)
    }

    /// Returns the distance between two vectors, each with its [`Header::factor`]. The Euclidean distance is squared.
    #[inline(always)]
    fn compare_vectors(self, left: &[u8], left_factor: f32, right: &[u8], right_factor: f32) -> f32 {
        let vector_type = self.index.of;
        let left = &left[LENGTH_BYTES..];
        let right = &right[LENGTH_BYTES..];
        let square = |difference: f32| difference * difference;

        let distance = match self.index.metric {
            Metric::L2 => sum(vector_type, left, right, |a, b| square(a - b)),
            // Between vectors of length 1, the Euclidean distance grows with the cosine distance.
            Metric::Cosine => sum(vector_type, left, right, |a, b| square(a * left_factor - b * right_factor)),
            Metric::InnerProduct => -sum(vector_type, left, right, |a, b| a * b),
            Metric::L1 => sum(vector_type, left, right, |a, b| (a - b).abs()),
            Metric::Hamming => count_bits(left, right, |a, b| a ^ b),
            Metric::Jaccard => {
                1.0 - count_bits(left, right, |a, b| a & b) / count_bits(left, right, |a, b| a | b).max(1.0)
            }
        };

        if distance.is_nan() { f32::MAX } else { distance.clamp(f32::MIN, f32::MAX) }
    }
}
