//! Typed forms of DROP and ALTER DOMAIN.

use pg::{
    ParsedStatement, Result, TableName,
    ast::{AlterDomainType, DropBehavior, Node, ObjectType},
    parsed::name_of,
};

use crate::ddl::{access::Class, policy};

/// The entry of [`pg::Object::others`] that marks a cast whose function replaces the automatic
/// conversion to or from a string type.
pub const REPLACES_CONVERSION: &str = "replaces a conversion";

/// A DROP statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DropStatement {
    /// The kind and the names of the dropped objects, if they are relations.
    pub relations: Option<(Class, Vec<TableName>)>,
    /// The kind and the names of the dropped objects, if they are publications, subscriptions or event triggers.
    pub unqualified: Option<(Class, Vec<String>)>,
    /// True if IF EXISTS was given.
    pub if_exists: bool,
    /// True if CASCADE was given.
    pub cascade: bool,
    /// True for DROP INDEX CONCURRENTLY.
    pub concurrently: bool,
}

impl DropStatement {
    /// Returns the details of a DROP statement, or `None` for any other statement.
    pub fn of(parsed: &ParsedStatement) -> Option<Self> {
        if let Node::DropSubscriptionStmt(drop) = parsed.node() {
            let unqualified = Some((Class::Subscription, vec![policy::text_or_empty(&drop.subname)]));
            let if_exists = drop.missing_ok;
            let cascade = drop.behavior == DropBehavior::DROP_CASCADE;
            return Some(DropStatement { relations: None, unqualified, if_exists, cascade, concurrently: false });
        }

        let Node::DropStmt(drop) = parsed.node() else { return None };
        let among = |classes: &[Class]| classes.iter().copied().find(|class| class.object_type() == drop.removeType);
        let relation = among(&[Class::Table, Class::View, Class::MaterializedView, Class::Index, Class::Sequence]);
        let name = |name: &Node| if let Node::List(parts) = name { Some(name_of(parts)) } else { None };
        Some(DropStatement {
            unqualified: among(&[Class::Publication, Class::EventTrigger])
                .map(|class| (class, policy::name_parts(&drop.objects))),
            relations: relation.map(|class| (class, drop.objects.iter().flatten().filter_map(name).collect())),
            if_exists: drop.missing_ok,
            concurrently: drop.concurrent,
            cascade: drop.behavior == DropBehavior::DROP_CASCADE,
        })
    }
}

/// An ALTER DOMAIN that changes the default or a constraint.
#[derive(Clone, Debug)]
pub struct AlterDomain {
    /// The name of the domain.
    pub name: TableName,
    /// Whether the statement may have to check the stored values.
    pub validates: bool,
    /// The statement.
    pub parsed: ParsedStatement,
}

impl AlterDomain {
    /// Converts a parsed statement, or returns `None` if it is of another kind.
    pub fn of(parsed: &ParsedStatement) -> Result<Option<Self>> {
        let (name, validates) = match parsed.node() {
            Node::RenameStmt(rename)
                if let (ObjectType::OBJECT_DOMCONSTRAINT, Some(Node::List(name))) =
                    (rename.renameType, &rename.object) =>
            {
                (name, false)
            }
            Node::AlterDomainStmt(alter) => match &alter.def {
                Some(Node::Constraint(new)) => (&alter.typeName, !new.skip_validation),
                _ => (
                    &alter.typeName,
                    [AlterDomainType::AD_SetNotNull, AlterDomainType::AD_ValidateConstraint].contains(&alter.subtype),
                ),
            },
            _ => return Ok(None),
        };
        Ok(Some(AlterDomain { name: name_of(name), validates, parsed: parsed.clone() }))
    }
}
