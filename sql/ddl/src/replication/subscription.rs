//! What the statements about subscriptions change in the catalog. Pure logic, without I/O.

use analyzer::ddl::{PublicationEdit, SubscriptionAction, SubscriptionOptions, SubscriptionStatement};
use catalog::{
    CatalogSnapshot, ObjectDescriptor,
    access::{Class, Securable, denied},
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    object::properties::{Properties, Subscription},
};
use pg::ObjectKind;
use replication::Lsn;

use super::publication::check_name_unused;

/// Returns the subscription as the statement leaves it, or as it is before a DROP. A new one has the id 0. Fails with
/// 42501 unless the user may run the statement, and with 55000 if the subscription's state forbids it.
pub fn changed(catalog: &CatalogSnapshot, statement: &SubscriptionStatement) -> SqlResult<ObjectDescriptor> {
    let mut name = statement.name.clone();
    if let SubscriptionAction::Create { connection, publications, options } = &statement.action {
        if !catalog.is_superuser() {
            if catalog.acts_as(catalog.user(), catalog::role::CREATE_SUBSCRIPTION) {
                return Err(SqlError::unsupported("a subscription whose owner is no superuser"));
            }
            return Err(denied("permission denied to create subscription").with_detail(
                "Only roles with privileges of the \"pg_create_subscription\" role may create subscriptions.",
            ));
        }
        check_name_unused(catalog, Class::Subscription, &name)?;

        let mut properties = Subscription {
            connection: connection.clone(),
            slot_name: Some(name.clone()),
            enabled: options.enabled.unwrap_or(true),
            synchronous_commit: "off".to_owned(),
            streaming: true,
            parallel: true,
            ..Subscription::default()
        };
        edit_publications(&mut properties.publications, PublicationEdit::Set, publications, &name)?;
        set_options(&mut properties, options);
        let properties = Some(Properties::Subscription(properties));
        return Ok(ObjectDescriptor::with_properties(0, ObjectKind::Subscription, name, properties));
    }

    let object = catalog.unqualified(Class::Subscription, &name)?;
    if let Some(securable) = Securable::object(object) {
        catalog.check_owner(&securable)?;
    }

    let mut subscription = object.subscription().cloned().unwrap_or_default();
    check_state(&subscription, statement)?;
    match &statement.action {
        SubscriptionAction::Create { .. } | SubscriptionAction::Drop { .. } | SubscriptionAction::Refresh(_) => {}
        SubscriptionAction::SetOptions(options) => set_options(&mut subscription, options),
        SubscriptionAction::SetConnection(connection) => subscription.connection.clone_from(connection),
        SubscriptionAction::ChangePublications(edit, names, _) => {
            edit_publications(&mut subscription.publications, *edit, names, &name)?;
        }
        SubscriptionAction::Enable(enabled) => subscription.enabled = *enabled,
        SubscriptionAction::Skip(lsn) => subscription.skip_lsn = lsn.as_deref().map_or(Ok(0), parse_skip_lsn)?,
        SubscriptionAction::Comment(text) => subscription.comment.clone_from(text),
        SubscriptionAction::Rename(new) => {
            check_name_unused(catalog, Class::Subscription, new)?;
            name.clone_from(new);
        }
    }

    Ok(ObjectDescriptor { name, ..object.changed(Properties::Subscription(subscription)) })
}

/// Fails with 55000 if the statement needs an enabled or a disabled subscription, or one with a slot.
fn check_state(subscription: &Subscription, statement: &SubscriptionStatement) -> SqlResult<()> {
    let refused = |message: &str| SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    Err(match &statement.action {
        SubscriptionAction::SetOptions(options) if subscription.enabled && options.slot_name == Some(None) => {
            refused("cannot set slot_name = NONE for enabled subscription")
        }
        SubscriptionAction::Enable(true) if subscription.slot_name.is_none() => {
            refused("cannot enable subscription that does not have a slot name")
        }
        SubscriptionAction::Refresh(_) if !subscription.enabled => {
            refused("ALTER SUBSCRIPTION ... REFRESH is not allowed for disabled subscriptions")
        }
        SubscriptionAction::ChangePublications(edit, ..)
            if !subscription.enabled && statement.fetches_tables().is_some() =>
        {
            let verb = match edit {
                PublicationEdit::Set => "SET",
                PublicationEdit::Add => "ADD",
                PublicationEdit::Drop => "DROP",
            };
            refused("ALTER SUBSCRIPTION with refresh is not allowed for disabled subscriptions")
                .with_hint(format!("Use ALTER SUBSCRIPTION ... {verb} PUBLICATION ... WITH (refresh = false)."))
        }
        _ => return Ok(()),
    })
}

fn set_options(subscription: &mut Subscription, options: &SubscriptionOptions) {
    subscription.binary = options.binary.unwrap_or(subscription.binary);
    subscription.streaming = options.streaming.unwrap_or(subscription.streaming);
    subscription.parallel = options.parallel.unwrap_or(subscription.parallel);
    subscription.password_optional = options.password_required.map_or(subscription.password_optional, |is_on| !is_on);
    subscription.run_as_owner = options.run_as_owner.unwrap_or(subscription.run_as_owner);
    subscription.only_local = options.only_local.unwrap_or(subscription.only_local);
    subscription.disable_on_error = options.disable_on_error.unwrap_or(subscription.disable_on_error);

    if let Some(slot_name) = &options.slot_name {
        subscription.slot_name.clone_from(slot_name);
    }
    if let Some(level) = &options.synchronous_commit {
        subscription.synchronous_commit.clone_from(level);
    }
}

fn edit_publications(
    list: &mut Vec<String>,
    edit: PublicationEdit,
    names: &[String],
    subscription: &str,
) -> SqlResult<()> {
    if let Some((_, name)) = names.iter().enumerate().find(|(at, name)| names[..*at].contains(name)) {
        sql_bail!(DUPLICATE_OBJECT, "publication name \"{name}\" used more than once");
    }

    if edit == PublicationEdit::Set {
        list.clear();
    }
    let invalid = SqlState("42P17");
    for name in names {
        let (state, is) = match (list.iter().position(|candidate| candidate == name), edit) {
            (None, PublicationEdit::Drop) => (invalid, "is not"),
            (Some(at), PublicationEdit::Drop) => {
                list.remove(at);
                continue;
            }
            (Some(_), _) => (SqlState::DUPLICATE_OBJECT, "is already"),
            (None, _) => {
                list.push(name.clone());
                continue;
            }
        };
        return Err(SqlError::new(state, format!("publication \"{name}\" {is} in subscription \"{subscription}\"")));
    }

    if list.is_empty() {
        return Err(SqlError::new(invalid, "cannot drop all the publications from a subscription"));
    }
    Ok(())
}

fn parse_skip_lsn(text: &str) -> SqlResult<u64> {
    match text.parse::<Lsn>()? {
        Lsn(0) => Err(sql_error!(INVALID_PARAMETER_VALUE, "invalid WAL location (LSN): {text}")),
        Lsn(lsn) => Ok(lsn),
    }
}

/// Fails with 55006 if the database `name`, whose catalog this is, has a subscription and so cannot be dropped.
pub fn check_none(catalog: &CatalogSnapshot, name: &str) -> SqlResult<()> {
    let detail = match catalog.subscriptions().count() {
        0 => return Ok(()),
        1 => "There is 1 subscription.".to_owned(),
        count => format!("There are {count} subscriptions."),
    };
    let message = format!("database \"{name}\" is being used by logical replication subscription");
    Err(SqlError::new(SqlState::OBJECT_IN_USE, message).with_detail(detail))
}
