//! Measures the strings of a page in a delta encoding, before the library decodes them. Pure logic.
//!
//! Such a page begins with runs of lengths that have their own counts, by which the library allocates. And a string may
//! repeat a prefix of the one before it, so a small page can stand for gigabytes.

use parquet::basic::Encoding;

use super::thrift::{read_varint, read_zigzag};

/// The maximum number of values in a block of deltas. Writers use 128 to 2,048.
const MAX_BLOCK_VALUES: u64 = 1 << 20;

/// Returns the bytes that decoding adds to those of the page. `values` is the page without its levels. Returns `None`
/// if it is malformed, or has more than `max_count` strings.
pub(super) fn expansion_bytes(encoding: Encoding, mut values: &[u8], max_count: u64) -> Option<u64> {
    // Some writers store nothing for a page of NULLs.
    if values.is_empty() {
        return Some(0);
    }
    let prefix_bytes = if encoding == Encoding::DELTA_BYTE_ARRAY { sum_lengths(&mut values, max_count)? } else { 0 };
    (sum_lengths(&mut values, max_count)? <= values.len() as u64).then_some(prefix_bytes)
}

/// Takes a run in the encoding DELTA_BINARY_PACKED, and returns its sum. Returns `None` for a negative length too.
fn sum_lengths(input: &mut &[u8], max_count: u64) -> Option<u64> {
    let block_values = read_varint(input).ok()?;
    let miniblocks = read_varint(input).ok()?;
    let count = read_varint(input).ok()?;
    let mut length = i32::try_from(read_zigzag(input).ok()?).ok()?;
    let miniblock_values = block_values.checked_div(miniblocks).filter(|values| *values > 0 && *values % 32 == 0)?;
    if count > max_count || block_values > MAX_BLOCK_VALUES {
        return None;
    }

    let mut sum = if count == 0 { 0 } else { u64::try_from(length).ok()? };
    let mut left = count.saturating_sub(1);
    while left > 0 {
        let min_delta = i32::try_from(read_zigzag(input).ok()?).ok()?;
        for width in take(input, miniblocks as usize)?.iter().map(|width| usize::from(*width)) {
            // The miniblocks after the last value have any width, and no bytes.
            if left == 0 {
                break;
            }

            let packed = take(input, width * miniblock_values as usize / 8).filter(|_| width <= 32)?;
            for at in 0..left.min(miniblock_values) as usize {
                length = length.wrapping_add(min_delta).wrapping_add(unpack(packed, at * width, width));
                sum += u64::try_from(length).ok()?;
            }
            left = left.saturating_sub(miniblock_values);
        }
    }
    Some(sum)
}

fn take<'a>(input: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (head, rest) = input.split_at_checked(count)?;
    *input = rest;
    Some(head)
}

/// Returns the `width` bits, at most 32, that begin at the bit `start`.
fn unpack(packed: &[u8], start: usize, width: usize) -> i32 {
    let window = packed[start / 8..].iter().take(5).rev().fold(0_u64, |bits, byte| (bits << 8) | u64::from(*byte));
    ((window >> (start % 8)) & ((1_u64 << width) - 1)) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_and_prefixes_are_measured() {
        // The strings "ab", "abc" and "abcd": the prefixes 0, 2, 3, and the suffixes 2, 1, 1.
        let prefixes = [0x80_u8, 1, 4, 3, 0, 2, 1, 0, 0, 0, 0b01, 0, 0, 0];
        let suffixes = [0x80_u8, 1, 4, 3, 4, 1, 1, 0, 0, 0, 0b10, 0, 0, 0];
        let page = [&prefixes[..], &suffixes[..], &b"abcd"[..]].concat();
        assert_eq!(expansion_bytes(Encoding::DELTA_BYTE_ARRAY, &page, 3), Some(5));
        assert_eq!(expansion_bytes(Encoding::DELTA_BYTE_ARRAY, &page, 2), None);
        assert_eq!(expansion_bytes(Encoding::DELTA_BYTE_ARRAY, &page[..page.len() - 1], 3), None);
        assert_eq!(expansion_bytes(Encoding::DELTA_LENGTH_BYTE_ARRAY, &page[prefixes.len()..], 3), Some(0));
    }
}
