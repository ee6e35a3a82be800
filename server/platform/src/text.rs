//! Turns the bytes of a file that a person has saved into text: UTF-8, or the encoding that a byte order mark names.
//! The text may be a key, so no error quotes it.

use anyhow::bail;
use zeroize::Zeroizing;

/// Fails, and names the line, if the bytes are no such text.
pub fn decode(bytes: &[u8]) -> anyhow::Result<Zeroizing<String>> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let text = Zeroizing::new(text.into_owned());
    if is_malformed && let Some(line) = line_with(&text, char::REPLACEMENT_CHARACTER) {
        bail!(
            "line {line} is not UTF-8: the file is binary, or has another encoding such as Latin-1; save it as UTF-8"
        );
    }

    check_no_nul(&text)?;
    Ok(text)
}

/// Like [`decode`], for a format that ignores all but its ASCII. Invalid bytes become U+FFFD.
pub(crate) fn decode_lossy(bytes: &[u8]) -> Zeroizing<String> {
    Zeroizing::new(encoding_rs::UTF_8.decode(bytes).0.into_owned())
}

/// Fails for a NUL, which is valid UTF-8 but in no text.
pub(crate) fn check_no_nul(text: &str) -> anyhow::Result<()> {
    if let Some(line) = line_with(text, '\0') {
        bail!("line {line} has a NUL byte: the file is binary, damaged, or in UTF-16 or UTF-32; save it as UTF-8");
    }
    Ok(())
}

fn line_with(text: &str, character: char) -> Option<usize> {
    text.lines().position(|line| line.contains(character)).map(|index| index + 1)
}
