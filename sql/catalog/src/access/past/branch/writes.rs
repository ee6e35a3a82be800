//! The rules and triggers that run as another role than the writer who sets them off: rules, SECURITY DEFINER triggers,
//! and all triggers that a foreign key's action fires. They can hand what they read to the writer.

use std::collections::BTreeMap;

use pg::{Catalog, ObjectKind, oids};

use crate::{
    CatalogSnapshot, ForeignKeyDescriptor,
    descriptor::foreign_key::Action,
    role::acl::{self, Privileges},
};

/// The privileges whose use sets off rules and triggers.
const WRITING: Privileges = acl::INSERT | acl::UPDATE | acl::DELETE | acl::TRUNCATE;

/// A rule, or a trigger with a user's function. Two rules are equal if they do the same.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct RuleOrTrigger {
    pub id: u32,
    /// The oid of its table or view.
    pub relation: u32,
    /// The oid of a trigger's function; `None` for a rule.
    pub function: Option<u32>,
    /// Whether it runs as its owner for any writer, and not only for a foreign key's action.
    runs_as_owner: bool,
    /// The statements of a rule, and of the functions that it names.
    code: Vec<String>,
}

/// Returns the rules and triggers that were created on the table or view with this oid.
pub(super) fn rules_and_triggers_of(catalog: &CatalogSnapshot, relation: u32) -> Vec<RuleOrTrigger> {
    let statements = |id: u32| catalog.object(id).map(|object| object.statements.clone()).unwrap_or_default();
    let is_function = |id: &u32| catalog.object(*id).is_some_and(|object| object.kind == ObjectKind::Function);
    let mut all = Vec::new();

    for rule in Catalog::rules(catalog, relation) {
        let named = catalog.object(rule.oid).into_iter().flat_map(|object| object.referenced_ids());
        let mut code = statements(rule.oid);
        code.extend(named.filter(is_function).flat_map(statements));
        all.push(RuleOrTrigger { id: rule.oid, relation, function: None, runs_as_owner: true, code });
    }

    for trigger in Catalog::triggers(catalog, relation) {
        // The trigger functions that are compiled into the server read no other rows.
        let function = Catalog::function(catalog, trigger.function);
        if function.as_ref().is_some_and(|row| [oids::C, oids::INTERNAL].contains(&row.language)) {
            continue;
        }

        all.push(RuleOrTrigger {
            id: trigger.oid,
            relation,
            function: Some(trigger.function),
            runs_as_owner: function.is_none_or(|row| row.options.is_security_definer),
            code: Vec::new(),
        });
    }
    all
}

/// Who writes to a relation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Writer {
    /// The user of a statement.
    User,
    /// A foreign key's action, which runs as the owner of the table that it changes.
    Action,
}

/// Returns what a write to a relation may set off as another role, each with the privileges for such a write.
pub(super) fn fired_by_writes(
    catalog: &CatalogSnapshot,
    relation: u32,
    writer: Writer,
) -> Vec<(RuleOrTrigger, Privileges)> {
    if catalog.of_kind(ObjectKind::Rule).chain(catalog.of_kind(ObjectKind::Trigger)).next().is_none() {
        return Vec::new();
    }

    // A partition also has the triggers of its ancestors.
    let mut holders = BTreeMap::<(u32, Writer), Privileges>::new();
    for ((id, writer), privileges) in written_with(catalog, relation, writer) {
        for holder in catalog.upwards(id).map(|table| table.id).chain([id]) {
            *holders.entry((holder, writer)).or_default() |= privileges;
        }
    }

    let mut fired = Vec::new();
    for ((holder, writer), privileges) in holders {
        let mut all = rules_and_triggers_of(catalog, holder);
        all.retain(|code| code.runs_as_owner || writer == Writer::Action);
        fired.extend(all.into_iter().map(|code| (code, privileges)));
    }
    fired
}

/// Returns whether a foreign key has an action that changes its table.
pub(super) fn has_action(key: &ForeignKeyDescriptor) -> bool {
    [&key.on_update, &key.on_delete].into_iter().any(|action| !matches!(action, Action::NoAction | Action::Restrict))
}

/// Returns the relations that a write to `relation` may reach without a grant of their own, each with the privileges
/// for such a write: its children, what its query or its rules name, and the tables that foreign keys change.
fn written_with(catalog: &CatalogSnapshot, relation: u32, writer: Writer) -> BTreeMap<(u32, Writer), Privileges> {
    let is_view = |id: u32| catalog.object(id).is_some_and(|object| object.kind == ObjectKind::View);
    let mut reached = BTreeMap::<(u32, Writer), Privileges>::new();
    let mut next = vec![(relation, writer, WRITING)];

    while let Some((id, writer, privileges)) = next.pop() {
        let known = reached.get(&(id, writer)).copied().unwrap_or(0);
        if privileges & !known == 0 || !(is_view(id) || catalog.by_id(id).is_some()) {
            continue;
        }
        reached.insert((id, writer), known | privileges);

        let definitions = Catalog::rules(catalog, id).into_iter().map(|rule| rule.oid).chain([id]);
        for definition in definitions.filter_map(|id| catalog.object(id)) {
            next.extend(definition.referenced_ids().map(|named| (named, writer, privileges)));
        }

        let Some(table) = catalog.by_id(id) else { continue };
        next.extend(table.family.children.iter().map(|child| (*child, writer, privileges)));
        for (referrer, _) in catalog.keys_on(table).into_iter().filter(|(_, key)| has_action(key)) {
            next.push((referrer.id, Writer::Action, privileges & (acl::UPDATE | acl::DELETE)));
        }
    }
    reached
}
