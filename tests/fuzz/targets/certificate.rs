//! Fuzzes the parsing of a peer's certificate, and of the PEM files in `--certs-dir`.
#![no_main]

#[path = "../../../server/platform/src/tls/certificate.rs"]
mod certificate;

use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    certificate::Subject::of(input);
    let _ = PrivateKeyDer::from_pem_slice(input);
    if let Ok(chain) = CertificateDer::pem_slice_iter(input).collect::<Result<Vec<_>, _>>() {
        let _ = certificate::check_is_node(&chain);
    }
});
