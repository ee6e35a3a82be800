//! Sums over the elements of two vectors, written so that the compiler can use SIMD instructions. They are always
//! inlined, and so get the instruction set of their caller.

use pg::extensions::vector_index::VectorType;

/// The number of partial sums that are kept at once: two AVX2 registers.
const LANES: usize = 16;
/// The factor between a half-precision number and the single-precision number with the same exponent bits: 2¹¹².
const HALF_SCALE: f32 = f32::from_bits((127 + 112) << 23);

/// Sums `term` over the elements of two values of type `vector` or `halfvec`, given in their binary format.
#[inline(always)]
pub(crate) fn sum(vector_type: VectorType, left: &[u8], right: &[u8], term: impl Fn(f32, f32) -> f32) -> f32 {
    if vector_type == VectorType::Halfvec {
        sum_of(left.as_chunks::<2>().0, right.as_chunks::<2>().0, |a, b| term(decode_f16(a), decode_f16(b)))
    } else {
        let single = f32::from_be_bytes;
        sum_of(left.as_chunks::<4>().0, right.as_chunks::<4>().0, |a, b| term(single(a), single(b)))
    }
}

/// Sums `term` over two lists of equal length.
#[inline(always)]
pub(crate) fn sum_of<T: Copy>(left: &[T], right: &[T], term: impl Fn(T, T) -> f32) -> f32 {
    let (left, left_rest) = left.as_chunks::<LANES>();
    let (right, right_rest) = right.as_chunks::<LANES>();
    let rest = left_rest.iter().zip(right_rest).map(|(a, b)| term(*a, *b)).sum();
    if left.is_empty() {
        return rest;
    }

    let mut lanes = [0.0_f32; LANES];
    for (left, right) in left.iter().zip(right) {
        for ((lane, a), b) in lanes.iter_mut().zip(left).zip(right) {
            *lane += term(*a, *b);
        }
    }
    lanes.iter().sum::<f32>() + rest
}

/// Decodes a finite half-precision number. Unlike the conversion of the crate `half`, it has no branches.
#[inline(always)]
fn decode_f16(bytes: [u8; 2]) -> f32 {
    let bits = u32::from(u16::from_be_bytes(bytes));
    f32::from_bits(((bits & 0x8000) << 16) | ((bits & 0x7fff) << 13)) * HALF_SCALE
}

/// The inner product of two lists of signed bytes. It cannot overflow for the dimensions that an index may have.
#[inline(always)]
pub(crate) fn inner_product_i8(left: &[u8], right: &[u8]) -> i32 {
    let product = |(a, b): (&u8, &u8)| i32::from(a.cast_signed()).wrapping_mul(i32::from(b.cast_signed()));
    left.iter().zip(right).map(product).fold(0, i32::wrapping_add)
}

/// Counts the set bits in the combination of two bit strings of equal length.
#[inline(always)]
pub(crate) fn count_bits(left: &[u8], right: &[u8], combine: impl Fn(u64, u64) -> u64) -> f32 {
    let (left, left_rest) = left.as_chunks::<8>();
    let (right, right_rest) = right.as_chunks::<8>();
    let words = left.iter().zip(right).map(|(a, b)| (u64::from_ne_bytes(*a), u64::from_ne_bytes(*b)));
    let rest = left_rest.iter().zip(right_rest).map(|(a, b)| (u64::from(*a), u64::from(*b)));
    words.chain(rest).map(|(a, b)| combine(a, b).count_ones()).fold(0, u32::wrapping_add) as f32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_precision_numbers_are_decoded() {
        let smallest = 1.0 / 16_777_216.0;
        for (bits, number) in [(0x3c00_u16, 1.0), (0xc100, -2.5), (0x7bff, 65504.0), (1, smallest), (0, 0.0)] {
            assert_eq!(decode_f16(bits.to_be_bytes()), number);
        }
    }
}
