//! Fuzzes the decoding of a SQL client's startup packets and protocol messages.
#![no_main]

#[path = "../../../server/sql_port/src/guard.rs"]
mod guard;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut buffer = bytes::BytesMut::from(input);
    while let Ok(Some(_)) = guard::opening(&mut buffer) {}
    let mut buffer = bytes::BytesMut::from(input);
    while let Ok(Some(frame)) = guard::Frame::cut(&mut buffer) {
        if let Ok(pgwire::messages::PgWireFrontendMessage::PasswordMessageFamily(message)) = frame.decode() {
            match input.len() % 2 {
                0 => drop(message.into_sasl_initial_response()),
                _ => drop(message.into_sasl_response()),
            }
        }
    }
});
