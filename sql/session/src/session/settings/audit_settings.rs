//! The settings of the audit log, which have pgaudit's names. Pure logic, without I/O.

pub(crate) use catalog::configuration::audit::{AuditClass, CLASS_WORDS, CLASSES_SETTING};
use catalog::{configuration::audit::AuditClasses, error::Severity};

/// The beginning of the names of all audit settings.
const PREFIX: &str = "pgaudit.";
/// The setting with the role whose privileges select the relations that are logged.
pub(crate) const AUDIT_ROLE_SETTING: &str = "pgaudit.role";

/// The values of `pgaudit.log_level`.
pub(crate) const LEVELS: &[&str] =
    &["debug5", "debug4", "debug3", "debug2", "debug1", "info", "notice", "warning", "log"];

/// The parsed audit settings of a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AuditSettings {
    /// Whether a class or an audit role is set. If not, a statement looks at nothing else.
    pub is_on: bool,
    classes: AuditClasses,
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
        let classes = AuditClasses::parse(show(CLASSES_SETTING));
        let has_role = !show(AUDIT_ROLE_SETTING).is_empty();
        let severity = match show("pgaudit.log_level") {
            "log" => Severity::Log,
            "info" => Severity::Info,
            "notice" => Severity::Notice,
            "warning" => Severity::Warning,
            _ => Severity::Debug,
        };

        AuditSettings {
            is_on: classes != AuditClasses::default() || has_role,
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
            classes: self.classes.union(other.classes),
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
        self.classes.contains(class)
    }
}

/// Returns whether `name` is that of an audit setting, in any case.
pub(crate) fn is_audit_setting(name: &str) -> bool {
    name.get(..PREFIX.len()).is_some_and(|head| head.eq_ignore_ascii_case(PREFIX))
}
