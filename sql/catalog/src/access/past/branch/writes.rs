//! The rules and SECURITY DEFINER triggers that a write sets off. They read as their owners, and can hand what they
//! read to the writer. So a grant to write may be one to read.

use std::collections::BTreeMap;

use pg::{Catalog, ObjectKind};

use crate::{
    CatalogSnapshot,
    descriptor::foreign_key::Action,
    role::acl::{self, Privileges},
};

/// The privileges whose use sets off rules and triggers.
const WRITING: Privileges = acl::INSERT | acl::UPDATE | acl::DELETE | acl::TRUNCATE;

/// A rule, or a trigger with a SECURITY DEFINER function. Two are equal if they do the same.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct RuleOrTrigger {
    pub id: u32,
    /// The oid of its table or view.
    pub relation: u32,
    /// The oid of a trigger's function; `None` for a rule.
    pub function: Option<u32>,
    /// When a trigger fires, and with which arguments. Its statements would change with the name of its table.
    settings: String,
    /// The statements of a rule and of the functions that it names, or those of a trigger's function.
    code: Vec<String>,
}

/// Returns the reactions that were created on the table or view with this oid.
pub(super) fn rules_and_triggers_of(catalog: &CatalogSnapshot, relation: u32) -> Vec<RuleOrTrigger> {
    let statements = |id: u32| catalog.object(id).map(|object| object.statements.clone()).unwrap_or_default();
    let is_function = |id: &u32| catalog.object(*id).is_some_and(|object| object.kind == ObjectKind::Function);
    let mut reactions = Vec::new();

    for rule in Catalog::rules(catalog, relation) {
        let named = catalog.object(rule.oid).into_iter().flat_map(|object| object.referenced_ids());
        let mut code = statements(rule.oid);
        code.extend(named.filter(is_function).flat_map(statements));
        reactions.push(RuleOrTrigger { id: rule.oid, relation, function: None, settings: String::new(), code });
    }

    for trigger in Catalog::triggers(catalog, relation) {
        if Catalog::function(catalog, trigger.function).is_some_and(|row| !row.options.is_security_definer) {
            continue;
        }
        let events = (trigger.flags, trigger.enabled, trigger.enabled_in_partitions, &trigger.columns);
        let condition = trigger.condition.as_ref().map(|condition| condition.text());
        let settings = format!("{events:?} {condition:?} {:?}", trigger.arguments);
        let code = statements(trigger.function);
        reactions.push(RuleOrTrigger { id: trigger.oid, relation, function: Some(trigger.function), settings, code });
    }
    reactions
}

/// Returns the reactions that a write to a relation may set off, each with the privileges for such a write.
pub(super) fn fired_by_writes(catalog: &CatalogSnapshot, relation: u32) -> Vec<(RuleOrTrigger, Privileges)> {
    if catalog.of_kind(ObjectKind::Rule).chain(catalog.of_kind(ObjectKind::Trigger)).next().is_none() {
        return Vec::new();
    }

    // A partition also has the triggers of its ancestors.
    let mut holders = BTreeMap::<u32, Privileges>::new();
    for (id, privileges) in written_with(catalog, relation) {
        for holder in catalog.upwards(id).map(|table| table.id).chain([id]) {
            *holders.entry(holder).or_default() |= privileges;
        }
    }

    let mut reactions = Vec::new();
    for (holder, privileges) in holders {
        reactions.extend(rules_and_triggers_of(catalog, holder).into_iter().map(|reaction| (reaction, privileges)));
    }
    reactions
}

/// Returns the relations that a write to `relation` may reach without a grant of their own, each with the privileges
/// for such a write: its children, what its query or its rules name, and the tables that foreign keys change.
fn written_with(catalog: &CatalogSnapshot, relation: u32) -> BTreeMap<u32, Privileges> {
    let is_view = |id: u32| catalog.object(id).is_some_and(|object| object.kind == ObjectKind::View);
    let changes_rows = |action: &Action| !matches!(action, Action::NoAction | Action::Restrict);
    let mut reached = BTreeMap::<u32, Privileges>::new();
    let mut next = vec![(relation, WRITING)];

    while let Some((id, privileges)) = next.pop() {
        let known = reached.get(&id).copied().unwrap_or(0);
        if privileges & !known == 0 || !(is_view(id) || catalog.by_id(id).is_some()) {
            continue;
        }
        reached.insert(id, known | privileges);

        let definitions = Catalog::rules(catalog, id).into_iter().map(|rule| rule.oid).chain([id]);
        for definition in definitions.filter_map(|id| catalog.object(id)) {
            next.extend(definition.referenced_ids().map(|named| (named, privileges)));
        }

        let Some(table) = catalog.by_id(id) else { continue };
        next.extend(table.family.children.iter().map(|child| (*child, privileges)));
        for (referrer, key) in catalog.keys_on(table) {
            if changes_rows(&key.on_update) || changes_rows(&key.on_delete) {
                next.push((referrer.id, privileges & (acl::UPDATE | acl::DELETE)));
            }
        }
    }
    reached
}
