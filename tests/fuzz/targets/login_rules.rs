//! Fuzzes the parsing of login rules and password verifiers, which a login reads from the catalog.
#![no_main]

#[path = "../../../sql/gateway/src/login/provider.rs"]
mod provider;
#[path = "../../../sql/gateway/src/login/rules.rs"]
mod rules;
#[path = "../../../sql/gateway/src/login/verifier.rs"]
mod verifier;

libfuzzer_sys::fuzz_target!(|input: &str| {
    let _ = input.parse::<verifier::Verifier>();
    let address = [10, 0, 0, 1].into();
    let request = rules::LoginRequest { user: "ann", database: "shop", address, tls: true, certificate: None };
    for rule in rules::parse(input).unwrap_or_default() {
        rule.matches(&request, |role| role == "staff");
    }
});
