//! Generates random numbers and strings as the TPC-C specification defines them (clauses 2.1.6 and 4.3.2).

use std::ops::RangeInclusive;

use rand::{Rng, RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const ALPHANUMERIC: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ";
const DIGITS: &[u8] = b"0123456789";
const SYLLABLES: [&str; 10] = ["BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"];
/// The string that TPC-C embeds in a tenth of the item and stock rows, to mark them as brand-name goods.
const ORIGINAL: &str = "ORIGINAL";

/// The parameters of NURand for one field.
#[derive(Clone, Copy)]
pub(super) struct NurandParams {
    a: i32,
    c: i32,
}

/// The NURand parameters for last names in the initial data.
pub(super) const LOADED_LAST_NAME: NurandParams = NurandParams { a: 255, c: 100 };
/// The NURand parameters for last names during a run. Clause 2.1.6.1 requires C to differ from the C of the initial
/// data by 65 to 119, but not by 96 or 112.
pub(super) const LAST_NAME: NurandParams = NurandParams { a: 255, c: 180 };
pub(super) const CUSTOMER_ID: NurandParams = NurandParams { a: 1_023, c: 417 };
pub(super) const ITEM_ID: NurandParams = NurandParams { a: 8_191, c: 2_903 };

/// A seeded generator of TPC-C's random numbers and strings.
pub(super) struct Random(pub(super) ChaCha8Rng);

impl Random {
    /// Creates a random generator from `seed`. Generators with the same seed but different `stream`s are independent.
    pub(super) fn new(seed: u64, stream: u64) -> Random {
        let mut generator = ChaCha8Rng::seed_from_u64(seed);
        generator.set_stream(stream);
        Random(generator)
    }

    pub(super) fn uniform(&mut self, range: RangeInclusive<i32>) -> i32 {
        self.0.random_range(range)
    }

    /// Returns true with a probability of `percent` %.
    pub(super) fn chance(&mut self, percent: u32) -> bool {
        self.0.random_ratio(percent, 100)
    }

    /// Returns a non-uniform random number in `range`: the function NURand of TPC-C clause 2.1.6.
    pub(super) fn nurand(&mut self, skew: NurandParams, range: RangeInclusive<i32>) -> i32 {
        let low = *range.start();
        let high = *range.end();
        ((self.uniform(0..=skew.a) | self.uniform(range)) + skew.c) % (high - low + 1) + low
    }

    fn characters(&mut self, alphabet: &[u8], length: i32) -> String {
        let mut bytes = vec![0; length as usize];
        self.0.fill_bytes(&mut bytes);
        bytes.into_iter().map(|byte| char::from(alphabet[usize::from(byte) % alphabet.len()])).collect()
    }

    /// Returns a random alphanumeric string whose length is drawn from `length` (TPC-C clause 4.3.2.2).
    pub(super) fn text(&mut self, length: RangeInclusive<i32>) -> String {
        let length = self.uniform(length);
        self.characters(ALPHANUMERIC, length)
    }

    pub(super) fn digits(&mut self, length: i32) -> String {
        self.characters(DIGITS, length)
    }

    /// Two streets, city, state and zip code (clause 4.3.2.7), separated by tabs.
    pub(super) fn address(&mut self) -> String {
        let lines = [(); 3].map(|()| self.text(10..=20)).join("\t");
        format!("{lines}\t{}\t{}11111", self.characters(LETTERS, 2), self.digits(4))
    }

    /// Returns a random string for the TPC-C columns `i_data` and `s_data`. One in ten contains "ORIGINAL".
    pub(super) fn item_data(&mut self) -> String {
        let mut data = self.text(26..=50);
        if self.chance(10) {
            let at = self.0.random_range(0..=data.len() - ORIGINAL.len());
            data.replace_range(at..at + ORIGINAL.len(), ORIGINAL);
        }
        data
    }
}

/// Builds a customer's last name from a number in 0 to 999, with one syllable per digit (TPC-C clause 4.3.2.3).
pub(super) fn last_name(number: i32) -> String {
    [100, 10, 1].map(|place| SYLLABLES[(number / place % 10) as usize]).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_last_name_has_a_syllable_for_each_digit() {
        assert_eq!(last_name(371), "PRICALLYOUGHT");
        assert_eq!(last_name(40), "BARPRESBAR");
    }

    #[test]
    fn nurand_prefers_numbers_whose_low_bits_are_set() {
        let mut random = Random::new(1, 0);
        let mut counts = [0; 1_000];
        for _ in 0..20_000 {
            counts[random.nurand(LAST_NAME, 0..=999) as usize] += 1;
        }
        // NURand ORs two random numbers, so each of the eight low bits is set with probability 3/4. The higher bits are
        // all zero a quarter of the time. So 255 has a probability of about 0.75^8 / 4, and 256 is very rare.
        assert!((400..630).contains(&counts[255 + LAST_NAME.c as usize]), "{counts:?}");
        assert!(counts[256 + LAST_NAME.c as usize] < 5, "{counts:?}");
    }
}
