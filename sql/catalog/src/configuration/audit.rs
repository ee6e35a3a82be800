//! The classes of statements that `pgaudit.log` selects for the audit log. Pure logic, without I/O.

/// The setting with the classes of statements that are logged.
pub const CLASSES_SETTING: &str = "pgaudit.log";

/// The words of `pgaudit.log`. A minus sign removes a class from those before it.
pub const CLASS_WORDS: &[&str] = &[
    "none",
    "all",
    "read",
    "write",
    "function",
    "role",
    "ddl",
    "misc",
    "misc_set",
    "-none",
    "-all",
    "-read",
    "-write",
    "-function",
    "-role",
    "-ddl",
    "-misc",
    "-misc_set",
];

/// A class of statements in `pgaudit.log`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditClass {
    /// Queries, and COPY TO.
    Read,
    /// Statements that change rows.
    Write,
    /// Calls of functions, and DO blocks.
    Function,
    /// Statements about roles and privileges.
    Role,
    /// All other DDL.
    Ddl,
    /// The remaining commands.
    Misc,
    /// SET and RESET, which are a part of `Misc` that can be chosen by itself.
    MiscSet,
}

impl AuditClass {
    fn bit(self) -> u8 {
        1 << (self as u8)
    }

    /// Returns whether a statement of this class gets its lines once it has run: under the new names of its objects, or
    /// under its new settings.
    pub fn is_logged_afterwards(self) -> bool {
        matches!(self, AuditClass::Ddl | AuditClass::Role | AuditClass::MiscSet)
    }

    /// Returns the class as a line shows it.
    pub fn name(self) -> &'static str {
        match self {
            AuditClass::Read => "READ",
            AuditClass::Write => "WRITE",
            AuditClass::Function => "FUNCTION",
            AuditClass::Role => "ROLE",
            AuditClass::Ddl => "DDL",
            AuditClass::Misc | AuditClass::MiscSet => "MISC",
        }
    }
}

/// A set of classes. The default is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditClasses(u8);

impl AuditClasses {
    /// Parses a valid value of `pgaudit.log`.
    pub fn parse(list: &str) -> Self {
        AuditClasses(parse_classes(list))
    }

    /// Returns whether the set has this class.
    #[inline]
    pub fn contains(self, class: AuditClass) -> bool {
        self.0 & class.bit() != 0
    }

    /// Returns the classes of both sets.
    #[must_use]
    pub fn union(self, other: AuditClasses) -> Self {
        AuditClasses(self.0 | other.0)
    }
}

/// Returns the bits of the classes in a valid value of `pgaudit.log`.
fn parse_classes(list: &str) -> u8 {
    let mut classes = 0;
    for word in list.to_lowercase().split(',').map(str::trim) {
        let bits = match word.trim_start_matches('-') {
            "all" => (AuditClass::MiscSet.bit() << 1) - 1,
            "read" => AuditClass::Read.bit(),
            "write" => AuditClass::Write.bit(),
            "function" => AuditClass::Function.bit(),
            "role" => AuditClass::Role.bit(),
            "ddl" => AuditClass::Ddl.bit(),
            "misc" => AuditClass::Misc.bit() | AuditClass::MiscSet.bit(),
            "misc_set" => AuditClass::MiscSet.bit(),
            _ => 0,
        };
        classes = if word.starts_with('-') { classes & !bits } else { classes | bits };
    }
    classes
}

/// Returns the value of `pgaudit.log` that has the classes of all of these values.
pub fn union_of_classes<'a>(lists: impl IntoIterator<Item = &'a str>) -> String {
    let classes = lists.into_iter().map(parse_classes).fold(0, |all, classes| all | classes);
    let is_listed =
        |word: &&str| !matches!(*word, "none" | "all") && !word.starts_with('-') && parse_classes(word) & !classes == 0;
    let mut words = Vec::from_iter(CLASS_WORDS.iter().copied().filter(is_listed));
    // The word `misc` includes `misc_set`, so the class without it takes two words.
    if classes & AuditClass::Misc.bit() != 0 && classes & AuditClass::MiscSet.bit() == 0 {
        words.extend(["misc", "-misc_set"]);
    }
    words.join(", ")
}
