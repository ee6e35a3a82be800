//! The settings of the audit log, which have pgaudit's names. Pure logic, without I/O.

use catalog::{Roles, error::Severity};

/// The beginning of the names of all audit settings.
const PREFIX: &str = "pgaudit.";
/// The setting with the classes of statements that are logged.
pub(crate) const CLASSES_SETTING: &str = "pgaudit.log";
/// The setting with the role whose privileges select the relations that are logged.
pub(crate) const AUDIT_ROLE_SETTING: &str = "pgaudit.role";

/// The words of `pgaudit.log`. A minus sign removes a class from those before it.
pub(crate) const CLASS_WORDS: &[&str] = &[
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

/// The values of `pgaudit.log_level`.
pub(crate) const LEVELS: &[&str] =
    &["debug5", "debug4", "debug3", "debug2", "debug1", "info", "notice", "warning", "log"];

/// A class of statements in `pgaudit.log`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuditClass {
    Read,
    Write,
    Function,
    Role,
    Ddl,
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

/// The parsed audit settings of a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AuditSettings {
    /// Whether a class or an audit role is set. If not, a statement looks at nothing else.
    pub is_on: bool,
    classes: u8,
    pub has_role: bool,
    pub logs_catalog: bool,
    pub logs_relations: bool,
    pub logs_parameters: bool,
    /// The length of the longest parameter that is logged, in bytes of its text; `None` for any.
    pub max_parameter_bytes: Option<usize>,
    pub logs_statement: bool,
    pub logs_statement_once: bool,
    /// The severity with which the client gets each line; `None` unless `pgaudit.log_client` is on.
    pub client_severity: Option<Severity>,
}

impl AuditSettings {
    /// Parses the audit settings. `show` returns the value of a named setting, formatted as by SHOW.
    pub fn parse<'a>(show: impl Fn(&str) -> &'a str) -> Self {
        let classes = parse_classes(show(CLASSES_SETTING));
        let has_role = !show(AUDIT_ROLE_SETTING).is_empty();
        let severity = match show("pgaudit.log_level") {
            "log" => Severity::Log,
            "info" => Severity::Info,
            "notice" => Severity::Notice,
            "warning" => Severity::Warning,
            _ => Severity::Debug,
        };

        AuditSettings {
            is_on: classes != 0 || has_role,
            classes,
            has_role,
            logs_catalog: show("pgaudit.log_catalog") == "on",
            logs_relations: show("pgaudit.log_relation") == "on",
            logs_parameters: show("pgaudit.log_parameter") == "on",
            max_parameter_bytes: show("pgaudit.log_parameter_max_size").parse().ok().filter(|bytes| *bytes > 0),
            logs_statement: show("pgaudit.log_statement") == "on",
            logs_statement_once: show("pgaudit.log_statement_once") == "on",
            client_severity: (show("pgaudit.log_client") == "on").then_some(severity),
        }
    }

    /// Returns these settings, changed so that they also select the lines that `other` selects.
    pub fn with_lines_of(self, other: AuditSettings) -> Self {
        if !other.is_on {
            return self;
        }
        AuditSettings {
            is_on: true,
            classes: self.classes | other.classes,
            has_role: self.has_role || other.has_role,
            logs_catalog: self.logs_catalog || other.logs_catalog,
            logs_relations: self.logs_relations || other.logs_relations,
            logs_parameters: self.logs_parameters || other.logs_parameters,
            logs_statement: self.logs_statement || other.logs_statement,
            ..self
        }
    }

    /// Returns whether `pgaudit.log` has this class.
    pub fn logs(&self, class: AuditClass) -> bool {
        self.classes & class.bit() != 0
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
pub(crate) fn union_of_classes<'a>(lists: impl IntoIterator<Item = &'a str>) -> String {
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

/// Returns whether `name` is that of an audit setting, in any case.
pub(crate) fn is_audit_setting(name: &str) -> bool {
    name.get(..PREFIX.len()).is_some_and(|head| head.eq_ignore_ascii_case(PREFIX))
}

/// Returns whether ALTER SYSTEM has turned on the audit of writes, or else of reads. That decides for the services
/// that have no sessions.
pub fn is_audited_in_cluster(roles: &Roles, is_write: bool) -> bool {
    let class = if is_write { AuditClass::Write } else { AuditClass::Read };
    roles.system_settings.get(CLASSES_SETTING).is_some_and(|list| parse_classes(list) & class.bit() != 0)
}
