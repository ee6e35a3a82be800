//! Verifies JSON Web Tokens (RFC 7519) with the crate `jsonwebtoken`, which gets its signature checks from `ring`.
//!
//! The issuer's key decides the algorithm, never the token. So an unsigned token fails, and so does one that uses the
//! public key as an HMAC secret.

use std::time::Duration;

use gateway::login::provider::OAuth;
use jsonwebtoken::{
    Algorithm, DecodingKey, DecodingKeyKind, Validation,
    crypto::{CryptoProvider, JwtVerifier, KeyUtils},
    errors::ErrorKind,
    signature::{Error as SignatureError, Verifier},
};
use ring::signature::{ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use super::verdict::Failure;

/// How far the issuer's clock may be ahead for the claim `nbf`. The claim `exp` gets no such allowance.
const CLOCK_SKEW_SECONDS: f64 = 60.0;

static RING_PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: new_verifier,
    key_utils: KeyUtils::new_unimplemented(),
};

/// A public key of an issuer.
#[derive(Clone)]
pub(super) struct PublicKey {
    id: Option<String>,
    algorithm: Algorithm,
    key: DecodingKey,
}

fn new_verifier(algorithm: &Algorithm, key: &DecodingKey) -> jsonwebtoken::errors::Result<Box<dyn JwtVerifier>> {
    Ok(Box::new(PublicKey { id: None, algorithm: *algorithm, key: key.clone() }))
}

impl Verifier<Vec<u8>> for PublicKey {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), SignatureError> {
        let verdict = match (self.algorithm, self.key.kind()) {
            (Algorithm::RS256, DecodingKeyKind::RsaModulusExponent { n, e }) => {
                // Some issuers write the modulus with a leading zero, which `ring` refuses.
                let n = n.strip_prefix(&[0u8]).unwrap_or(n.as_slice());
                RsaPublicKeyComponents { n, e: e.as_slice() }.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature)
            }
            (Algorithm::ES256, DecodingKeyKind::SecretOrDer(point)) => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point.as_slice()).verify(message, signature)
            }
            _ => Err(ring::error::Unspecified),
        };
        verdict.map_err(|_| SignatureError::new())
    }
}

impl JwtVerifier for PublicKey {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl PublicKey {
    /// Reads a JSON Web Key (RFC 7517). Returns `None` unless it is a signature key for RS256 or ES256.
    pub fn from_jwk(jwk: &Value) -> Option<PublicKey> {
        let field = |name: &str| jwk[name].as_str();
        if field("use").is_some_and(|usage| usage != "sig") {
            return None;
        }

        let (algorithm, key) = match (field("kty")?, field("alg"), field("crv")) {
            ("RSA", None | Some("RS256"), _) => {
                (Algorithm::RS256, DecodingKey::from_rsa_components(field("n")?, field("e")?))
            }
            ("EC", None | Some("ES256"), Some("P-256")) => {
                (Algorithm::ES256, DecodingKey::from_ec_components(field("x")?, field("y")?))
            }
            _ => return None,
        };
        Some(PublicKey { id: field("kid").map(str::to_owned), algorithm, key: key.ok()? })
    }

    /// Returns whether this key may have signed a token that names `key_id`.
    pub fn has_id(&self, key_id: Option<&str>) -> bool {
        key_id.is_none() || self.id.as_deref() == key_id
    }
}

/// Returns the id of the key that a token names. The error does not quote the text, which may be a password.
pub(super) fn key_id(token: &str) -> Result<Option<String>, Failure> {
    match jsonwebtoken::decode_header(token) {
        Ok(header) => Ok(header.kid),
        Err(_) => Err(Failure::Rejected("the token is not a signed JWT".to_owned())),
    }
}

/// Returns the identity in a token that one of `keys` has signed, that has not expired, and whose issuer and audience
/// are those of `options`. `now_us` is cluster time, in microseconds since 1970 UTC.
pub(super) fn verify(token: &str, keys: &[PublicKey], options: &OAuth, now_us: u64) -> Result<String, Failure> {
    // This fails only when the provider is installed already.
    let _ = RING_PROVIDER.install_default();

    let mut reason = "the issuer has no key with the token's key id".to_owned();
    for key in keys {
        let mut validation = Validation::new(key.algorithm);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.set_issuer(&[&options.issuer]);
        validation.set_audience(&[&options.audience]);
        // The crate would compare the times with this node's own clock, which may be wrong.
        validation.validate_exp = false;
        validation.validate_nbf = false;

        match jsonwebtoken::decode::<Value>(token, &key.key, &validation) {
            Ok(data) => {
                check_lifetime(&data.claims, now_us)?;
                return identity(&data.claims, &options.claim);
            }
            Err(error) => reason = format!("the token is invalid: {error}"),
        }
    }
    Err(Failure::Rejected(reason))
}

/// Fails unless `now_us` lies between the claims `nbf`, which may be absent, and `exp`.
fn check_lifetime(claims: &Value, now_us: u64) -> Result<(), Failure> {
    let now = Duration::from_micros(now_us).as_secs_f64();
    if claims["exp"].as_f64().is_none_or(|end| end <= now) {
        return Err(Failure::Rejected("the token has expired".to_owned()));
    }

    let start = &claims["nbf"];
    if !start.is_null() && start.as_f64().is_none_or(|start| start > now + CLOCK_SKEW_SECONDS) {
        return Err(Failure::Rejected("the token is not valid yet".to_owned()));
    }
    Ok(())
}

fn identity(claims: &Value, claim: &str) -> Result<String, Failure> {
    let verified = &claims["email_verified"];
    if claim == "email" && verified.is_null() {
        let reason =
            "the token lacks email_verified, as those of Entra ID do: give the rule another claim, such as claim=oid";
        return Err(Failure::Rejected(reason.to_owned()));
    }
    if claim == "email" && verified.as_bool() != Some(true) && verified.as_str() != Some("true") {
        return Err(Failure::Rejected("the issuer has not verified the token's email address".to_owned()));
    }

    let identity = claims[claim].as_str().filter(|identity| !identity.is_empty() && !identity.contains('\0'));
    identity.map(str::to_owned).ok_or_else(|| Failure::Rejected(format!("the token has no claim \"{claim}\"")))
}

#[cfg(test)]
mod tests {
    use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
    use ring::{
        rand::SystemRandom,
        signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair},
    };
    use serde_json::json;

    use super::*;

    #[test]
    fn expired_unsigned_and_foreign_tokens_are_refused() {
        let random = SystemRandom::new();
        let [own, foreign] = [(); 2].map(|()| {
            let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
            EcdsaKeyPair::from_pkcs8(&ES256, pkcs8.as_ref(), &random).unwrap()
        });
        let (x, y) = own.public_key().as_ref()[1..].split_at(32);
        let jwk = json!({ "kty": "EC", "crv": "P-256", "x": BASE64.encode(x), "y": BASE64.encode(y) });
        let keys = [PublicKey::from_jwk(&jwk).unwrap()];
        let options = OAuth::parse(&mut [("issuer", "https://a"), ("scope", ""), ("audience", "db")].into()).unwrap();
        // This time is far from that of the machine's clock.
        let now: u64 = 1_000_000;

        for (key, alg, iss, aud, exp, is_valid) in [
            (&own, "ES256", "https://a", "db", now + 600, true),
            (&own, "ES256", "https://a", "db", now - 5, false),
            (&own, "none", "https://a", "db", now + 600, false),
            (&own, "ES256", "https://b", "db", now + 600, false),
            (&own, "ES256", "https://a", "other", now + 600, false),
            (&foreign, "ES256", "https://a", "db", now + 600, false),
        ] {
            let parts = [json!({ "alg": alg }), json!({ "sub": "ann", "iss": iss, "aud": aud, "exp": exp })];
            let message = parts.map(|part| BASE64.encode(part.to_string())).join(".");
            let token = format!("{message}.{}", BASE64.encode(key.sign(&random, message.as_bytes()).unwrap()));
            assert_eq!(verify(&token, &keys, &options, now * 1_000_000).is_ok(), is_valid, "{alg} {iss} {aud} {exp}");
        }
    }

    #[test]
    fn an_address_without_email_verified_is_refused_with_advice() {
        let claims = json!({ "email": "ann@example.com", "xms_edov": true });
        assert!(matches!(identity(&claims, "email"), Err(Failure::Rejected(reason)) if reason.contains("claim=oid")));
    }

    #[test]
    fn only_the_start_of_a_token_allows_for_clock_skew() {
        for (claims, is_valid) in [
            (json!({ "exp": 1000.5 }), true),
            (json!({ "exp": 1000 }), false),
            (json!({}), false),
            (json!({ "exp": 2000, "nbf": 1060 }), true),
            (json!({ "exp": 2000, "nbf": 1061 }), false),
            (json!({ "exp": 2000, "nbf": "soon" }), false),
        ] {
            assert_eq!(check_lifetime(&claims, 1_000_000_000).is_ok(), is_valid, "{claims}");
        }
    }
}
