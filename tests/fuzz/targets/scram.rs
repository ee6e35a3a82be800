//! Fuzzes the SCRAM exchange. The input is both client messages, separated by a newline. A `$` in the second is
//! replaced by the exchange's nonce.
#![no_main]

use pgwire::api::auth::sasl::scram::{ScramSecret, ScramServerAuth};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut messages = input.splitn(2, |byte| *byte == b'\n');
    let (first, last) = (messages.next().unwrap_or_default(), messages.next().unwrap_or_default());
    let secret =
        ScramSecret::Verifier { salt: vec![1; 16], iterations: 4096, stored_key: vec![2; 32], server_key: vec![3; 32] };
    let Ok((challenge, pending)) = ScramServerAuth::new().on_client_first_message_with_secret(first, secret) else {
        return;
    };
    let nonce = challenge.split(',').next().unwrap_or_default().as_bytes();
    let last = Vec::from_iter(last.splitn(2, |byte| *byte == b'$')).join(nonce);
    assert!(pending.on_client_final_message(&last).is_err(), "no password has this verifier");
});
