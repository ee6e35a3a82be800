//! The actions of ALTER TABLE that the crate `pg` reads ([`pg::TableChange`]). None of them rewrites rows.

use std::sync::Arc;

use catalog::{
    Identity, Object, Table,
    access::denied,
    error::{Severity, SqlError, SqlResult, SqlState},
    foreign_key::Deferral,
    name::quoted,
};
use pg::{
    ObjectKind, TableAction, TableChange, TableName,
    alter_table::{ColumnChange, Switched},
};

use super::{
    Pending, alter,
    family::{self, Place},
    foreign_key, hint, sequence,
};

/// IF EXISTS makes a notice of an error.
fn skipped(error: SqlError, if_exists: bool) -> SqlResult<Option<SqlError>> {
    match if_exists {
        true => Ok(Some(SqlError::notice(Severity::Notice, SqlState::SUCCESS, format!("{}, skipping", error.message)))),
        false => Err(error),
    }
}

/// Runs an action in `pending`. Returns its notice.
pub async fn run(place: Place<'_>, pending: &mut Pending, action: &TableAction) -> SqlResult<Option<SqlError>> {
    let catalog = Arc::clone(&pending.catalog);
    let find = |(schema, name): &TableName| catalog.resolve(schema.as_deref(), name);
    let of_index = catalog.table_of_index(action.table.0.as_deref(), &action.table.1);
    let table = match (find(&action.table), of_index) {
        (Ok(table), _) => table,
        (_, Some(table))
            if matches!(
                action.change,
                TableChange::AttachIndex(_) | TableChange::RenameIndex(_) | TableChange::Hint(_)
            ) =>
        {
            table
        }
        _ if let (Ok(found), TableChange::Move(schema)) =
            (catalog.resolve_sequence(action.table.0.as_deref(), &action.table.1), &action.change) =>
        {
            return sequence::move_to(pending, found, schema).map(|()| None);
        }
        _ if catalog.securable_relation(&action.table).is_ok() => {
            return Err(SqlError::unsupported("this action of ALTER TABLE on a view, a sequence or an index"));
        }
        (Err(error), _) => return skipped(error, action.if_exists),
    };
    match &action.change {
        TableChange::Attach(other, bound) => family::attach(place, pending, (table, find(other)?), bound).await?,
        TableChange::AttachIndex(other) => family::attach_index(pending, &action.table, other)?,
        TableChange::Detach(other) => family::detach(place, pending, table, find(other)?).await?,
        TableChange::Inherit(other) => family::inherit(place, pending, table, find(other)?).await?,
        TableChange::Disinherit(other) => family::disinherit(pending, table, find(other)?)?,
        TableChange::Move(schema) => alter::move_table(pending, table, schema)?,
        TableChange::RenameIndex(to) => alter::rename_relation(pending, table, &action.table.1, to)?,
        TableChange::Hint(said) => {
            let mut new = foreign_key::next(table);
            hint::alter(&mut new, &action.table.1, said)?;
            pending.put(Arc::new(new));
        }
        TableChange::Column(name, ColumnChange::DropExpression(if_exists)) => {
            return drop_expression(pending, table, name, (*if_exists, action.only));
        }
        TableChange::Column(name, change) => return change_identity(place, pending, (table, name), change).await,
        TableChange::Deferral { constraint, deferrable, deferred } => {
            let deferral = if *deferred {
                Deferral::Deferred
            } else if *deferrable {
                Deferral::Immediate
            } else {
                Deferral::Never
            };
            set_deferral(pending, table, constraint, deferral)?;
        }
        TableChange::Switch(which, verb) => switch_triggers(pending, table, (which, verb), action.only)?,
    }
    Ok(None)
}

/// 55000.
fn is_not(table: &Table, column: &str, what: &str) -> SqlError {
    let message = format!("column \"{column}\" of relation \"{}\" is not {what}", table.name);
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

async fn change_identity(
    place: Place<'_>,
    pending: &mut Pending,
    (table, name): (&Table, &str),
    change: &ColumnChange,
) -> SqlResult<Option<SqlError>> {
    let mut new = foreign_key::next(table);
    let column = &mut new.columns[table.place_of(name)?];
    let Some(drawn) = column.identity.and(column.sequence).and_then(|id| pending.catalog.sequence(id)).cloned() else {
        return skipped(is_not(table, name, "an identity column"), *change == ColumnChange::DropIdentity(true));
    };
    if let ColumnChange::SetIdentity { always, options } = change {
        column.identity =
            always.map(|always| if always { Identity::Always } else { Identity::ByDefault }).or(column.identity);
        if !options.is_empty() {
            sequence::set_options(place.gateway, pending, &drawn, options).await?;
        }
    } else {
        (column.identity, column.sequence) = (None, None);
        pending.drop_sequence(&drawn);
    }
    pending.put(Arc::new(new));
    Ok(None)
}

fn drop_expression(
    pending: &mut Pending,
    table: &Table,
    name: &str,
    (if_exists, only): (bool, bool),
) -> SqlResult<Option<SqlError>> {
    let catalog = Arc::clone(&pending.catalog);
    if table.columns[table.place_of(name)?].generated.is_none() {
        return skipped(is_not(table, name, "a stored generated column"), if_exists);
    }
    if only && !table.family.children.is_empty() {
        let message = "ALTER TABLE / DROP EXPRESSION must be applied to child tables too";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if table.family.parents.iter().filter_map(|id| catalog.by_id(*id)).any(|parent| parent.position(name).is_some()) {
        return Err(SqlError::new(
            SqlState::INVALID_TABLE_DEFINITION,
            "cannot drop generation expression from inherited column",
        ));
    }
    for member in catalog.descendants(table.id) {
        let mut new = foreign_key::next(member);
        new.columns[member.place_of(name)?].generated = None;
        pending.put(Arc::new(new));
    }
    Ok(None)
}

/// The table with its partitions.
fn with_partitions(pending: &Pending, table: &Table, only: bool) -> Vec<Table> {
    let count = if only || table.family.partitioned_by.is_none() { 1 } else { usize::MAX };
    pending.catalog.descendants(table.id).into_iter().take(count).cloned().collect()
}

fn set_deferral(pending: &mut Pending, table: &Table, name: &str, deferral: Deferral) -> SqlResult<()> {
    let refused = |state, why: &str| {
        Err(SqlError::new(state, format!("constraint \"{name}\" of relation \"{}\" {why}", table.name)))
    };
    let key = match table.foreign_keys.iter().find(|key| key.name == name) {
        Some(key) if pending.catalog.inherited_key(table, key).is_none() => key,
        Some(_) => {
            return refused(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "is derived from a constraint of its partitioned table",
            );
        }
        None if table.has_constraint(name) => {
            return refused(SqlState::WRONG_OBJECT_TYPE, "is not a foreign key constraint");
        }
        None => return refused(SqlState::UNDEFINED_OBJECT, "does not exist"),
    };
    for member in with_partitions(pending, table, false) {
        let mut new = foreign_key::next(&member);
        let own = new
            .foreign_keys
            .iter_mut()
            .filter(|own| own.is_like((&member, table), key))
            .min_by_key(|own| own.name != name);
        own.into_iter().for_each(|own| own.deferral = deferral);
        pending.put(Arc::new(new));
    }
    Ok(())
}

fn switch_triggers(
    pending: &mut Pending,
    table: &Table,
    (which, verb): (&Switched, &str),
    only: bool,
) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let is_named = |trigger: &&Object| !matches!(which, Switched::Named(name) if *name != trigger.name);
    let triggers = |table: u32| {
        catalog
            .users_of(table)
            .filter(move |object| {
                object.kind == ObjectKind::Trigger && object.rule_of.or(object.tables.first().copied()) == Some(table)
            })
            .filter(is_named)
    };
    let mut above = std::iter::successors(catalog.partitioned(table.id), |table| catalog.partitioned(table.id));
    if above.any(|above| triggers(above.id).next().is_some()) {
        return Err(SqlError::unsupported("ENABLE or DISABLE of a partitioned table's trigger for one partition"));
    }
    if let (Switched::Named(name), None) = (which, triggers(table.id).next()) {
        let message = format!("trigger \"{name}\" for table \"{}\" does not exist", table.name);
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    }
    for trigger in triggers(table.id) {
        let target = format!("{}{}.{}", if only { "ONLY " } else { "" }, quoted(&table.schema), quoted(&table.name));
        let mut new = (**trigger).clone();
        // The last word counts.
        new.statements
            .retain(|statement| !statement.starts_with(if only { "ALTER TABLE ONLY " } else { "ALTER TABLE " }));
        new.statements.push(format!("ALTER TABLE {target} {verb} TRIGGER {}", quoted(&trigger.name)));
        new.version += 1;
        pending.put_object(Arc::new(new));
    }
    let has_keys = |member: &&Table| *which == Switched::All && (member.is_linked() || member.family.keys_disabled);
    for member in with_partitions(pending, table, only).iter().filter(has_keys) {
        if !catalog.is_superuser() {
            return Err(denied(format!(
                "permission denied: the foreign keys of \"{}\" are system triggers",
                member.name
            )));
        }
        let mut new = foreign_key::next(member);
        new.family.keys_disabled = verb == "DISABLE";
        pending.put(Arc::new(new));
    }
    Ok(())
}
