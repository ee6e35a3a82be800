//! Why a pattern has no answer.

use std::fmt;

/// The result of this crate's functions.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a pattern has no answer.
#[derive(Debug)]
pub enum Error {
    /// The regular expression cannot be compiled.
    Invalid(Invalid),
    /// A LIKE pattern ends with its escape character.
    TrailingEscape,
    /// The result would be a text of more than 1 GiB.
    ResultTooLarge,
    /// The caller's [`Check`](crate::Check) has failed with this error.
    Interrupted(Box<dyn std::error::Error + Send + Sync>),
}

/// What is wrong with a regular expression. It is displayed in PostgreSQL's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invalid {
    /// A back reference to a group that has not been closed, or inside of a lookahead or lookbehind.
    BackReference,
    /// A bound without its closing brace.
    Braces,
    /// A bracket expression without its end.
    Brackets,
    /// An unknown name in `[:name:]`.
    Class,
    /// An unknown name in `[.name.]` or `[=name=]`.
    CollatingElement,
    /// An unknown letter in the leading `(?…)`.
    EmbeddedOption,
    /// An unknown or incomplete escape.
    Escape,
    /// The flag for a literal pattern, together with one for white space or newlines.
    Flags,
    /// A parenthesis without its partner.
    Parentheses,
    /// A quantifier that follows no atom.
    QuantifierOperand,
    /// A range whose ends are in the wrong order, or are no characters.
    Range,
    /// A bound that is malformed, descending or above 255.
    RepetitionCount,
    /// The pattern exceeds a bound on its size or its depth.
    TooComplex,
    /// The prefix `***?`, which asks for the version of the library.
    VersionRequest,
}

impl From<Invalid> for Error {
    fn from(invalid: Invalid) -> Self {
        Error::Invalid(invalid)
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Invalid::BackReference => "invalid backreference number",
            Invalid::Braces => "braces {} not balanced",
            Invalid::Brackets => "brackets [] not balanced",
            Invalid::Class => "invalid character class",
            Invalid::CollatingElement => "invalid collating element",
            Invalid::EmbeddedOption => "invalid embedded option",
            Invalid::Escape => "invalid escape \\ sequence",
            Invalid::Flags => "invalid argument to regex function",
            Invalid::Parentheses => "parentheses () not balanced",
            Invalid::QuantifierOperand => "quantifier operand invalid",
            Invalid::Range => "invalid character range",
            Invalid::RepetitionCount => "invalid repetition count(s)",
            Invalid::TooComplex => "regular expression is too complex",
            Invalid::VersionRequest => "invalid regexp (reg version 0.8)",
        })
    }
}
