//! Gives an older installation of the extension `unaccent` the present rules. Index keys and partitions hold results of
//! the old ones, so none may depend on the extension meanwhile.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor,
    error::{SqlError, SqlResult, SqlState},
};
use gateway::Gateway;
use pg::{ObjectKind, ParsedStatement, catalog::Function, extensions::unaccent::Rules};
use proto::version::Feature;

use crate::{PendingDdl, report};

pub(super) const NAME: &str = "unaccent";

/// Replaces the statements of the outdated `members` by those of `script`, and returns a notice. Returns `None` if no
/// member is outdated. Fails with 55000 before the upgrade is finalized, and with 2BP01 while an index or a partition
/// key may use the extension.
pub(super) async fn update_rules(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    members: &[Object],
    script: &[ParsedStatement],
) -> SqlResult<Option<SqlError>> {
    let mut updated = Vec::new();
    for member in members.iter().filter(|member| member.name == NAME) {
        let definition = pending.catalog.definition_of(member.id)?;
        let is_outdated = |function: &&Arc<Function>| Rules::of_symbol(&function.source).is_outdated();
        let Some(function) = definition.first::<Function>().filter(is_outdated) else { continue };

        // The script has the function of one argument first. The statements after a member's first one alter it.
        let Some(created) = script.get(function.input_types.len().saturating_sub(1)) else { continue };
        let statements = [&[created.text().to_owned()][..], member.statements.get(1..).unwrap_or_default()].concat();
        updated.push(Arc::new(ObjectDescriptor { statements, version: member.version + 1, ..(**member).clone() }));
    }
    if updated.is_empty() {
        return Ok(None);
    }

    gateway.check_cluster_version(&[Feature::UnaccentRules]).await?;
    check_no_keys(&pending.catalog, &possible_callers(&pending.catalog, members))?;
    pending.put_objects(updated);

    let message = "unaccent now has the rules of PostgreSQL 18";
    let hint = "Columns and materialized views keep the values that the older rules have computed.";
    Ok(Some(report::notice(message).with_hint(hint)))
}

/// Returns the ids of `members`, and of the functions, operators and text search objects that may lead to them. A body
/// in a string records no dependencies, so it counts if it has the name of one of these.
fn possible_callers(catalog: &CatalogSnapshot, members: &[Object]) -> BTreeSet<u32> {
    let can_call = |object: &&Object| {
        matches!(object.kind, ObjectKind::Function | ObjectKind::Operator) || object.kind.is_text_search()
    };
    let mut others = Vec::from_iter(catalog.objects().filter(can_call));
    let mut unvisited = Vec::from_iter(members);
    let mut found = BTreeSet::new();

    while let Some(callee) = unvisited.pop() {
        found.insert(callee.id);
        let may_call = |caller: &mut &Object| {
            caller.objects.contains(&callee.id) || caller.statements.iter().any(|text| has_name(text, &callee.name))
        };
        unvisited.extend(others.extract_if(.., may_call));
    }
    found
}

/// Returns whether `text` has `name` in any case, and not just as a part of a longer word.
fn has_name(text: &str, name: &str) -> bool {
    let text = text.to_lowercase();
    let name = name.to_lowercase();
    let ends_word = |sign: char| !sign.is_alphanumeric() && sign != '_';
    if name.contains(ends_word) { text.contains(&name) } else { text.split(ends_word).any(|word| word == name) }
}

/// Fails with 2BP01 if an index or a partition key names one of `callers`.
fn check_no_keys(catalog: &CatalogSnapshot, callers: &BTreeSet<u32>) -> SqlResult<()> {
    let calls = |text: &String| !catalog.callable([text.as_str()].into_iter()).named().is_disjoint(callers);
    let mut users = Vec::new();
    for table in catalog.tables() {
        for index in &table.expression_indexes {
            if index.keys.iter().map(|key| &key.expr).chain(&index.predicate).any(calls) {
                users.push(format!("index {}.{}", table.schema, index.name));
            }
        }
        if table.family.partitioned_by.iter().any(calls) {
            users.push(format!("the partition key of {}.{}", table.schema, table.name));
        }
    }
    if users.is_empty() {
        return Ok(());
    }

    let message = "cannot update the rules of extension \"unaccent\" because stored keys may depend on them";
    Err(SqlError::new(SqlState("2BP01"), message)
        .with_detail(format!("These may call it: {}.", users.join(", ")))
        .with_hint("Drop them, update the extension, and create them again."))
}
