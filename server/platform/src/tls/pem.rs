//! Reads certificates, revocation lists and private keys from PEM files (RFC 7468), as editors, shells and `cat` leave them.

use std::{fs, io, path::Path};

use tokio_rustls::rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer,
    pem::{Error, PemObject},
};
use zeroize::Zeroizing;

use super::TlsError;

/// Returns the text of a PEM file, with each boundary at the start of a line. A parser skips any other in silence.
pub fn read(path: &Path) -> Result<Zeroizing<String>, TlsError> {
    let bytes = Zeroizing::new(fs::read(path).map_err(|error| TlsError::File(path.to_owned(), error))?);
    let text = crate::text::decode_lossy(&bytes);
    // A part in UTF-16, as PowerShell appends it, would be skipped. A file that is binary as a whole is named below.
    if text.contains("-----BEGIN ") || !text.contains(char::REPLACEMENT_CHARACTER) {
        let not_text = |error| TlsError::File(path.to_owned(), io::Error::other(error));
        crate::text::check_no_nul(text.trim_end_matches('\0')).map_err(not_text)?;
    }

    let mut lines = Zeroizing::new(String::with_capacity(2 * text.len()));
    // Files that were joined keep their byte order marks, and may have lacked their last line break.
    for line in text.split(['\n', '\r', '\u{feff}']).map(str::trim).filter(|line| !line.is_empty()) {
        let joint = line.find("-----BEGIN ").filter(|_| line.starts_with("-----END "));
        let (end, begin) = line.split_at(joint.unwrap_or(line.len()));
        lines.extend([end, if begin.is_empty() { "" } else { "\n" }, begin, "\n"]);
    }
    Ok(lines)
}

/// Returns the certificates of a file, which must have at least one.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    all_of_kind(path, "certificate")
}

/// Returns the revocation lists of a file, which must have at least one.
pub fn revocation_lists(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    all_of_kind(path, "revocation list")
}

fn all_of_kind<T: PemObject>(path: &Path, kind: &'static str) -> Result<Vec<T>, TlsError> {
    let text = read(path)?;
    let refusal = |error| unreadable(path, kind, &text, &error);
    let all = T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>().map_err(refusal)?;
    if all.is_empty() {
        return Err(refusal(Error::NoItemsFound));
    }
    Ok(all)
}

/// Returns the first private key of a file. Errors never show what was read.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text = read(path)?;
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| {
        // PKCS #8 has a label of its own for it, and OpenSSL's older format a header.
        if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
            return TlsError::EncryptedKey(path.to_owned());
        }
        unreadable(path, "private key", &text, &error)
    })
}

fn unreadable(path: &Path, wanted: &'static str, text: &str, error: &Error) -> TlsError {
    let label = text.lines().find_map(|line| Some(line.strip_prefix("-----BEGIN ")?.split_once('-')?.0));
    let is_on_one_line = text.lines().any(|line| line.starts_with("-----BEGIN ") && line.contains("-----END "));
    let cause = match (error, label) {
        (Error::NoItemsFound, Some(label)) => format!("it begins with {label:?}"),
        (Error::NoItemsFound, None) if text.contains(char::REPLACEMENT_CHARACTER) => {
            "it is binary, and PEM is expected; openssl converts DER and PKCS #12".to_owned()
        }
        (Error::NoItemsFound, None) => "PEM is expected, and no line begins with -----BEGIN".to_owned(),
        (Error::MissingSectionEnd { .. } | Error::IllegalSectionStart { .. }, _) if is_on_one_line => {
            "-----BEGIN and -----END are on one line, so its line breaks are lost".to_owned()
        }
        (Error::MissingSectionEnd { .. }, _) => "a line -----END is missing; is the file cut short?".to_owned(),
        (Error::IllegalSectionStart { .. }, _) => "a line -----BEGIN does not end with five dashes".to_owned(),
        _ => "the text between -----BEGIN and -----END is not base64".to_owned(),
    };
    TlsError::Pem(path.to_owned(), wanted, cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(bytes: impl AsRef<[u8]>) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), bytes).unwrap();
        file
    }

    #[test]
    fn no_certificate_of_a_saved_file_is_skipped() {
        let made = [(); 2].map(|()| rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap().cert);
        let [first, second] = made.each_ref().map(|certificate| certificate.pem());
        let both = format!("{first}{second}");
        let utf16 = Vec::from_iter(format!("\u{feff}{both}").encode_utf16().flat_map(u16::to_le_bytes));

        for bytes in [
            format!("\u{feff}{first}\u{feff}{second}").into_bytes(),
            format!("{}{second}", first.trim_end()).into_bytes(),
            format!("subject=a\n{first}\n# {}\n{second}", second.replace('\n', "\n# ")).into_bytes(),
            both.replace('\n', "\r\n").into_bytes(),
            both.replace('\n', " \n\t").into_bytes(),
            utf16,
        ] {
            let read = certificates(file(&bytes).path()).unwrap();
            assert_eq!(read, made.each_ref().map(|made| made.der().clone()), "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn a_refusal_names_its_cause() {
        let made = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
        let key = made.signing_key.serialize_pem();
        let utf16 = Vec::from_iter(key.encode_utf16().flat_map(u16::to_le_bytes));
        for (bytes, cause) in [
            (key.replace("PRIVATE", "ENCRYPTED PRIVATE").into_bytes(), "passphrase"),
            (key.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n", 1).into_bytes(), "passphrase"),
            (key.as_bytes()[..80].to_vec(), "cut short"),
            (key.replacen('\n', "\n?", 1).into_bytes(), "base64"),
            (made.signing_key.serialize_der(), "DER"),
            (utf16.clone(), "UTF-16"),
            ([made.cert.pem().as_bytes(), b"\xff\xfe", &utf16].concat(), "UTF-16"),
            (key.replace('\n', " ").into_bytes(), "line breaks"),
            (key.replace('\n', "\\n").into_bytes(), "line breaks"),
            (made.cert.pem().into_bytes(), "CERTIFICATE"),
        ] {
            let error = private_key(file(bytes).path()).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
