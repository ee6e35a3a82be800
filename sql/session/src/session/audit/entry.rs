//! What one line of the audit log says about a statement.

use catalog::{access::Securable, configuration::audit::AuditClass};
use pg::parsed::qualified_name;

/// pgaudit's tag for a command that it cannot name.
pub(super) const UNKNOWN_COMMAND: &str = "???";

/// The fields of a line that differ between the lines of one statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// Whether a privilege of `pgaudit.role` has selected the line, and not its class.
    pub is_by_object: bool,
    pub class: AuditClass,
    /// The command tag.
    pub command: &'static str,
    /// The kind of the object in capitals, or nothing.
    pub object_type: String,
    /// The qualified name of the object, or nothing.
    pub object_name: String,
}

impl Entry {
    /// Creates an entry without an object.
    pub fn new(class: AuditClass, command: &'static str) -> Self {
        Entry { is_by_object: false, class, command, object_type: String::new(), object_name: String::new() }
    }

    /// Returns this entry with an object.
    pub fn about(self, kind: &str, object_name: String) -> Self {
        Entry { object_type: kind.to_uppercase(), object_name, ..self }
    }

    /// Returns this entry with a table, view or sequence.
    pub fn about_relation(self, relation: &Securable) -> Self {
        self.about(&relation.class.noun(), name_of(relation))
    }

    /// Returns the field `audit_type`.
    pub fn audit_type(&self) -> &'static str {
        if self.is_by_object { "OBJECT" } else { "SESSION" }
    }
}

/// Returns the name of an object with its schema.
pub(super) fn name_of(object: &Securable) -> String {
    match &object.schema {
        Some(schema) => qualified_name(schema, &object.name),
        None => object.name.clone(),
    }
}
