//! Fuzzes the parsing of login rules, user maps and password verifiers, which a login reads from the catalog.
#![no_main]

// The user maps need one module of that crate.
extern crate self as pg;

#[path = "../../../sql/pg/src/parse/login_pattern.rs"]
mod login_pattern;
#[path = "../../../sql/catalog/src/configuration/login/provider.rs"]
mod provider;
#[path = "../../../sql/catalog/src/configuration/login/rules.rs"]
mod rules;
#[path = "../../../sql/catalog/src/configuration/login/user_maps.rs"]
mod user_maps;
#[path = "../../../sql/gateway/src/login/verifier.rs"]
mod verifier;
#[path = "../../../sql/catalog/src/configuration/login/words.rs"]
mod words;

libfuzzer_sys::fuzz_target!(|input: &str| {
    let _ = input.parse::<verifier::Verifier>();
    let _ = user_maps::parse(input);
    for line in input.lines() {
        let _ = rules::check_new_line(line);
        let _ = user_maps::check_new_line(line);
    }

    let address = [10, 0, 0, 1].into();
    let request =
        rules::LoginRequest { user: "ann", database: "shop", address, tls: true, certificate: None, is_proxied: false };
    for rule in rules::parse(input).unwrap_or_default() {
        rule.matches(&request, |role| role == "staff");
    }
});
