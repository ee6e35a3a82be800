//! Hashes a password for SCRAM-SHA-256 as PostgreSQL and libpq do.
//!
//! ```text
//!   password ── prepare ── PBKDF2 with the salt ─┬─ StoredKey ─┬─ verifier
//!                                                └─ ServerKey ─┘
//! ```
//!
//! SASLprep (RFC 4013) normalises a password, and then checks it. PostgreSQL checks first, and takes a password that
//! fails as it is. The two disagree on characters such as `ᵃ`, which is newer than the RFC's tables, and normalises to
//! `a`. A verifier must be the one that libpq computes, so no library's SASLprep may see such a password.
//!
//! `CREATE ROLE`, `flaredb ctl` and the logins that get a password as it is share this crate. It knows no SQL.

use std::{borrow::Cow, num::NonZeroU32};

use base64::{Engine, engine::general_purpose::STANDARD};
use ring::{digest, hmac, pbkdf2};
use stringprep::tables;
use unicode_normalization::UnicodeNormalization;

/// PostgreSQL's length of a salt, in bytes.
pub const SALT_BYTES: usize = 16;
/// PostgreSQL's count of PBKDF2 iterations for a new password.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();

/// The characters that RFC 4013 prohibits (sections 2.3 and 2.5).
const PROHIBITED: [fn(char) -> bool; 9] = [
    tables::ascii_control_character,
    tables::non_ascii_control_character,
    tables::private_use,
    tables::non_character_code_point,
    tables::inappropriate_for_plain_text,
    tables::inappropriate_for_canonical_representation,
    tables::change_display_properties_or_deprecated,
    tables::tagging_character,
    tables::unassigned_code_point,
];

/// Returns the text that is hashed for `password`.
fn prepare(password: &str) -> Cow<'_, str> {
    let spaced = password.chars().map(|letter| if tables::non_ascii_space_character(letter) { ' ' } else { letter });
    let mapped = String::from_iter(spaced.filter(|letter| !tables::commonly_mapped_to_nothing(*letter)));

    let has_prohibited = PROHIBITED.iter().any(|is_prohibited| mapped.contains(*is_prohibited));
    if mapped.is_empty() || has_prohibited || mixes_directions(&mapped) {
        return Cow::Borrowed(password);
    }
    Cow::Owned(mapped.nfkc().collect())
}

/// Returns whether `text` breaks the rule for right-to-left text (RFC 3454, section 6).
fn mixes_directions(text: &str) -> bool {
    let is_enclosed = text.starts_with(tables::bidi_r_or_al) && text.ends_with(tables::bidi_r_or_al);
    text.contains(tables::bidi_r_or_al) && (text.contains(tables::bidi_l) || !is_enclosed)
}

/// Returns the verifier of `password`, as `pg_authid.rolpassword` has it. `salt` must be random.
pub fn verifier(password: &str, salt: &[u8; SALT_BYTES]) -> String {
    let [stored_key, server_key] = keys(password, salt, ITERATIONS).map(|key| STANDARD.encode(key));
    format!("SCRAM-SHA-256${ITERATIONS}:{}${stored_key}:{server_key}", STANDARD.encode(salt))
}

/// Returns the StoredKey and the ServerKey of `password` (RFC 5802, section 3).
pub fn keys(password: &str, salt: &[u8], iterations: NonZeroU32) -> [Vec<u8>; 2] {
    let mut salted = [0; digest::SHA256_OUTPUT_LEN];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, prepare(password).as_bytes(), &mut salted);

    let salted = hmac::Key::new(hmac::HMAC_SHA256, &salted);
    let stored_key = digest::digest(&digest::SHA256, hmac::sign(&salted, b"Client Key").as_ref());
    let server_key = hmac::sign(&salted, b"Server Key");
    [stored_key.as_ref().to_vec(), server_key.as_ref().to_vec()]
}
