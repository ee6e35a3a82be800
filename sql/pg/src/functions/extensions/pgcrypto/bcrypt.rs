//! The password hash of OpenBSD whose salts begin with `$2a$` (Provos and Mazières, "A Future-Adaptable Password
//! Scheme"). Its cost can ask for days of work, so the rounds of the key schedule are driven from here.

use base64::{
    Engine,
    alphabet::BCRYPT,
    engine::{GeneralPurpose, general_purpose::NO_PAD},
};
use blowfish::Blowfish;
use rupg_common::Result;

use crate::{extensions::invalid_parameter_error, interrupt};

/// The start of each salt and hash.
const PREFIX: &str = "$2a$";
/// The last letter of a salt has four bits too many, which PostgreSQL ignores.
const BASE_64: GeneralPurpose = GeneralPurpose::new(&BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));
/// The cost is the binary logarithm of the number of rounds.
pub(super) const COSTS: std::ops::RangeInclusive<i32> = 4..=31;
pub(super) const DEFAULT_COST: i32 = 6;
/// The length of a salt in characters, after the cost.
const SALT_LETTERS: usize = 22;
/// Only so many bytes of a password count.
const MAX_KEY_BYTES: usize = 72;
/// A round encrypts about a thousand blocks.
const STEPS_PER_ROUND: usize = 1024;
/// The hash is this text, encrypted 64 times, without its last byte.
const PLAINTEXT: &[u8; 24] = b"OrpheanBeholderScryDoubt";

/// Returns the salt for a cost and these random bytes.
pub(super) fn salt(cost: i32, random: [u8; 16]) -> String {
    format!("{PREFIX}{cost:02}${}", BASE_64.encode(random))
}

fn parse_salt(setting: &str) -> Option<(i32, [u8; 16])> {
    let (cost, rest) = setting.strip_prefix(PREFIX)?.split_once('$').filter(|(cost, _)| cost.len() == 2)?;
    let random = BASE_64.decode(rest.get(..SALT_LETTERS)?).ok()?;
    Some((cost.parse().ok().filter(|cost| COSTS.contains(cost))?, random.try_into().ok()?))
}

/// Hashes a password. `setting` is a salt or an existing hash. Fails with 22023 if it is neither.
pub(super) fn hash(password: &[u8], setting: &str) -> Result<String> {
    let (cost, random) = parse_salt(setting).ok_or_else(|| invalid_parameter_error("invalid salt"))?;
    let key = Vec::from_iter(password.iter().copied().chain([0]).take(MAX_KEY_BYTES));

    let mut cipher = Blowfish::bc_init_state();
    cipher.salted_expand_key(&random, &key);
    for _ in 0..1_u64 << cost {
        interrupt::step(STEPS_PER_ROUND)?;
        cipher.bc_expand_key(&key);
        cipher.bc_expand_key(&random);
    }

    let mut digest = Vec::new();
    for block in PLAINTEXT.as_chunks::<8>().0 {
        let block = u64::from_be_bytes(*block);
        let halves = (0..64).fold([(block >> 32) as u32, block as u32], |halves, _| cipher.bc_encrypt(halves));
        digest.extend(halves.into_iter().flat_map(u32::to_be_bytes));
    }
    digest.pop();
    Ok(salt(cost, random) + &BASE_64.encode(digest))
}
