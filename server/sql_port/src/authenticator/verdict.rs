//! The ways in which a check by an identity provider fails.

/// The reason why a provider has not confirmed an identity. The text is for the log, and holds no secret.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The token or password is wrong.
    Rejected(String),
    /// The provider gave no usable answer.
    Unavailable(String),
}
