//! CREATE and ALTER EVENT TRIGGER, and the choice of the triggers that an event fires (PostgreSQL manual, chapter 40).

use std::sync::Arc;

use analyzer::ddl::{DdlEvent, EventTriggerAction, EventTriggerStatement, ObjectReference};
use catalog::{
    CatalogSnapshot, ObjectDescriptor,
    access::{Class, Securable, denied},
    error::{SqlError, SqlResult, SqlState},
    object::properties::{EventTrigger, Properties},
};
use gateway::Gateway;
use pg::ObjectKind;
use system::object_address;

use crate::{PendingDdl, replication::publication::check_name_unused};

/// Runs a statement about an event trigger, adding its changes to `pending`. Returns the command tag.
pub async fn run(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    statement: &EventTriggerStatement,
) -> SqlResult<&'static str> {
    let catalog = Arc::clone(&pending.catalog);
    let name = &statement.name;

    if let EventTriggerAction::Create { event, tags, function } = &statement.action {
        if !catalog.is_superuser() {
            return Err(denied(format!("permission denied to create event trigger \"{name}\""))
                .with_hint("Must be superuser to create an event trigger."));
        }
        check_name_unused(&catalog, Class::EventTrigger, name)?;

        let objects = vec![trigger_function(&catalog, function)?];
        let event = event.name().to_owned();
        let tags = tags.clone();
        let properties =
            Properties::EventTrigger(EventTrigger { event, tags, enabled: b'O'.into(), comment: String::new() });

        let id = gateway.new_oids(&pending.catalog, 1).await?;
        let object = ObjectDescriptor::with_properties(id, ObjectKind::EventTrigger, name.clone(), Some(properties));
        pending.put_object(Arc::new(ObjectDescriptor { objects, ..object }));
        return Ok(statement.tag());
    }

    let object = catalog.unqualified(Class::EventTrigger, name)?;
    if let Some(securable) = Securable::object(object) {
        catalog.check_owner(&securable)?;
    }

    let mut trigger = object.event_trigger().cloned().unwrap_or_default();
    let mut name = name.clone();
    match &statement.action {
        EventTriggerAction::Create { .. } => {}
        EventTriggerAction::Enable(letter) => trigger.enabled = u32::from(*letter),
        EventTriggerAction::Comment(text) => trigger.comment.clone_from(text),
        EventTriggerAction::Rename(new) => {
            check_name_unused(&catalog, Class::EventTrigger, new)?;
            name.clone_from(new);
        }
    }

    pending.put_object(Arc::new(ObjectDescriptor { name, ..object.changed(Properties::EventTrigger(trigger)) }));
    Ok(statement.tag())
}

/// Returns the id of the function with this name and no arguments. Fails with 42883 if there is none, and with 42P17
/// unless it returns `event_trigger`.
fn trigger_function(catalog: &Arc<CatalogSnapshot>, name: &[String]) -> SqlResult<u32> {
    let reference = ObjectReference { arguments: Some(Vec::new()), ..ObjectReference::new("function", name.to_vec()) };
    let id = object_address::resolve(catalog, &reference)?.oid;
    if catalog.object(id).is_none() {
        return Err(wrong_return_type_error(name));
    }
    if catalog.object(id).is_some_and(|function| function.schema.starts_with(catalog::descriptor::TEMPORARY)) {
        return Err(SqlError::unsupported("an event trigger with a temporary function"));
    }

    let definition = catalog.definition_of(id)?;
    if !definition.all::<pg::catalog::Function>().any(|function| function.result == pg::oid::EVENT_TRIGGER) {
        return Err(wrong_return_type_error(name));
    }
    Ok(id)
}

fn wrong_return_type_error(function: &[String]) -> SqlError {
    SqlError::new(SqlState("42P17"), format!("function {} must return type event_trigger", function.join(".")))
}

/// Returns the ids of the functions that an event of the command `tag` calls, in the order of their triggers' names.
pub fn functions(catalog: &CatalogSnapshot, event: DdlEvent, tag: &str) -> Vec<u32> {
    let letters = [b'A', if catalog.searched().actor.replica { b'R' } else { b'O' }].map(u32::from);
    let fires = |trigger: &EventTrigger| {
        trigger.event == event.name()
            && letters.contains(&trigger.enabled)
            && (trigger.tags.is_empty() || trigger.tags.iter().any(|listed| listed == tag))
    };

    let all = catalog.of_kind(ObjectKind::EventTrigger);
    let mut triggers = Vec::from_iter(all.filter(|object| object.event_trigger().is_some_and(fires)));
    triggers.sort_by(|one, other| one.name.cmp(&other.name));
    triggers.into_iter().flat_map(|object| object.objects.iter().copied()).collect()
}
