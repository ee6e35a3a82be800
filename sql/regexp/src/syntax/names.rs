//! The names that a bracket expression knows: those of POSIX's classes, and of its portable character set.

use crate::locale::Class;

/// The names of the characters from the given one on, separated by blanks. Commas separate the names of one character.
const CHARACTER_NAMES: [(u8, &str); 6] = [
    (0, "NUL SOH STX ETX EOT ENQ ACK BEL,alert BS,backspace HT,tab LF,newline VT,vertical-tab FF,form-feed"),
    (b'\r', "CR,carriage-return SO SI DLE DC1 DC2 DC3 DC4 NAK SYN ETB CAN EM SUB ESC IS4,FS IS3,GS IS2,RS IS1,US"),
    (
        b' ',
        "space exclamation-mark quotation-mark number-sign dollar-sign percent-sign ampersand apostrophe \
         left-parenthesis right-parenthesis asterisk plus-sign comma hyphen,hyphen-minus period,full-stop slash,solidus \
         zero one two three four five six seven eight nine colon semicolon less-than-sign equals-sign greater-than-sign \
         question-mark commercial-at",
    ),
    (b'[', "left-square-bracket backslash,reverse-solidus right-square-bracket circumflex,circumflex-accent"),
    (b'_', "underscore,low-line grave-accent"),
    (b'{', "left-brace,left-curly-bracket vertical-line right-brace,right-curly-bracket tilde DEL"),
];

/// Returns the character that `[.name.]` stands for.
pub(super) fn collating_element(name: &str) -> Option<char> {
    let by_name = || {
        let mut characters = CHARACTER_NAMES.iter().flat_map(|(first, names)| names.split(' ').zip(*first..));
        characters.find(|(names, _)| names.split(',').any(|known| known == name)).map(|(_, code)| code.into())
    };
    name.parse().ok().or_else(by_name)
}

/// Returns the class of `[:name:]`, if its members depend on the locale.
pub(super) fn class(name: &str) -> Option<Class> {
    Some(match name {
        "alnum" => Class::Alnum,
        "alpha" => Class::Alpha,
        "digit" => Class::Digit,
        "graph" => Class::Graph,
        "lower" => Class::Lower,
        "print" => Class::Print,
        "punct" => Class::Punct,
        "space" => Class::Space,
        "upper" => Class::Upper,
        "word" => Class::Word,
        _ => return None,
    })
}

/// Returns the ranges of `[:name:]`, if they are the same in every locale.
pub(super) fn fixed_class(name: &str) -> Option<&'static [(char, char)]> {
    Some(match name {
        "ascii" => &[('\0', '\x7f')],
        "blank" => &[('\t', '\t'), (' ', ' ')],
        "cntrl" => &[('\0', '\x1f'), ('\x7f', '\u{9f}')],
        "xdigit" => &[('0', '9'), ('A', 'F'), ('a', 'f')],
        _ => return None,
    })
}
