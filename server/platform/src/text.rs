//! Turns the bytes of a file that a person has saved into text.

use zeroize::Zeroizing;

/// Decodes UTF-8, or the encoding that a byte order mark names. Invalid bytes become U+FFFD. The text may be a key.
pub(crate) fn decode(bytes: &[u8]) -> Zeroizing<String> {
    Zeroizing::new(encoding_rs::UTF_8.decode(bytes).0.into_owned())
}
