//! Statements about views, types, functions, triggers, schemas and comments: the crate `pg` runs them on what is there, and what they have
//! made, changed and dropped is kept as statements.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor, Table,
    descriptor::{PUBLIC_SCHEMA, TEMPORARY},
    error::{Severity, SqlError, SqlResult, SqlState},
    names,
};
use pg::{Defined, ObjectKind};

use super::{
    Pending, authorize, comment, constraint, expressions, extension, family, foreign_key, materialized, policy,
};
use crate::{dml::special_indexes, gateway::Gateway};

/// What the names of a statement that makes or changes objects mean; schemas for what is temporary are there.
fn names_for(parsed: &pg::Parsed, facts: &pg::Facts, catalog: &CatalogSnapshot) -> SqlResult<pg::Names> {
    let mut names = Arc::unwrap_or_clone(match parsed.stands_alone() {
        true => names::for_definition(parsed.text(), catalog)?,
        false => names::for_change(parsed, catalog)?,
    });
    for temporary in facts.schemas.iter().filter(|schema| schema.starts_with(TEMPORARY)) {
        names.add_schema(temporary)?;
    }
    Ok(names)
}

/// 0A000 when rows have values of a type whose shape has changed.
fn check_reshaped(catalog: &CatalogSnapshot, defined: &Defined, is_reshaped: impl Fn(u32) -> bool) -> SqlResult<()> {
    let reshaped = defined.changed.iter().copied().filter(|id| is_reshaped(*id));
    reshaped.into_iter().try_for_each(|id| check_stored(catalog, id))
}

/// Runs one in `pending`; its notices. Errors are PostgreSQL's.
pub async fn define(
    gateway: &Gateway,
    pending: &mut Pending,
    sql: &str,
    facts: &pg::Facts,
) -> SqlResult<Vec<SqlError>> {
    let parsed = pg::parse(sql).map_err(|error| SqlError::located(error, sql))?.pop();
    let parsed = parsed.ok_or_else(|| SqlError::syntax("syntax error at end of input"))?;

    if let Some(statement) = pg::extensions::Statement::of(&parsed)? {
        return extension::run(gateway, pending, statement, facts).await;
    }
    let id = gateway.new_ids(1).await?;
    if let Some((commented, text)) = parsed.comment()
        && let Some(found) = comment::find(&pending.catalog, &commented)?
    {
        return comment::put(pending, id, found, text).map(|()| Vec::new());
    }
    let mut names = names_for(&parsed, facts, &pending.catalog)?;
    let before = names.clone();
    let reworded = |report| policy::reworded(&pending.catalog, report);
    let defined = names.define(&parsed, id, facts).map_err(|error| reworded(SqlError::located(error, sql)))?;
    authorize::definition(&pending.catalog, &defined, (id, &names))?;
    if let Some((schema, name)) = renamed_schema(&pending.catalog, &defined, &names) {
        return super::schema::rename(pending, &schema, &name).map(|()| Vec::new());
    }
    let said = defined.notices.iter().cloned().map(notice).map(reworded);
    let mut notices: Vec<SqlError> = said.map(|notice| without_queries(notice, &pending.catalog)).collect();
    let (made, text) = (defined.made.clone(), parsed.text().to_owned());
    let schemas = dropped_schemas(&pending.catalog, &defined);
    drop_extensions(pending, &schemas);
    check_members(&pending.catalog, &defined.dropped)?;
    shed_parts(pending, &defined, (&before, &names))?;
    let touched = defined.dropped.iter().chain(&defined.changed).filter_map(|id| pending.catalog.object(*id));
    let operators: Vec<Object> = touched.filter(|object| object.kind == ObjectKind::Operator).cloned().collect();
    drop_tables(pending, &defined)?;
    drop_sequences(pending, &schemas);
    defined.dropped.iter().for_each(|id| pending.drop_object(*id));
    change_objects(pending, &defined, &names, (&text, facts))?;
    check_apart(&pending.catalog, &defined.changed)?;
    let is_reshaped = |id: u32| before.attributes(id) != names.attributes(id);
    check_reshaped(&pending.catalog, &defined, is_reshaped)?;
    operators.iter().try_for_each(|operator| check_users(&pending.catalog, operator))?;
    restate(pending, &before.users_of_renamed(&defined.changed, &names), (&before, &names))?;
    let others = made.as_ref().map(|made| made.others.clone()).unwrap_or_default();
    let rule_of = made.as_ref().and_then(|made| made.rule_of);
    let new = |kind, schema, name, (tables, objects)| -> Object {
        Arc::new(ObjectDescriptor {
            id,
            kind,
            schema,
            name,
            version: 1,
            statements: vec![text.clone()],
            path: facts.schemas.clone(),
            tables,
            objects,
            others: others.clone(),
            rule_of,
            extension: None,
        })
    };
    if defined.dropped_public {
        let gone = new(ObjectKind::Schema, PUBLIC_SCHEMA.to_owned(), PUBLIC_SCHEMA.to_owned(), Default::default());
        pending.put_object(Arc::new(ObjectDescriptor { statements: Vec::new(), ..(*gone).clone() }));
    }
    let public = made.as_ref().filter(|made| made.kind == ObjectKind::Schema && made.name == PUBLIC_SCHEMA);
    if public.is_some() {
        restore_public(pending);
    } else if let Some(object) = made {
        pending.put_object(new(object.kind, object.schema, object.name, (object.tables, object.objects)));
    }
    notices.retain(|notice| !notice.message.is_empty());
    check_remade(&pending.catalog, defined.changed.iter().copied().chain([id])).map(|()| notices)
}

/// Fails for an object that can't be made again. It would be in the way of every statement that names it.
fn check_remade(catalog: &CatalogSnapshot, ids: impl Iterator<Item = u32>) -> SqlResult<()> {
    ids.filter_map(|id| catalog.object(id)).try_for_each(|known| names::about(known.id, catalog).map(drop))
}

/// `public` is a schema that every database has, once more.
fn restore_public(pending: &mut Pending) {
    let gone: Vec<u32> = pending.catalog.objects().filter(|object| object.is_gone()).map(|gone| gone.id).collect();
    gone.into_iter().for_each(|gone| pending.drop_object(gone));
}

/// 2BP01 for something that an extension came with.
fn check_members(catalog: &CatalogSnapshot, dropped: &[u32]) -> SqlResult<()> {
    let of = |id: &u32| Some((catalog.object(*id)?, catalog.object(catalog.object(*id)?.extension?)?));
    let Some((object, extension)) = dropped.iter().find_map(of) else { return Ok(()) };
    let (object, extension) = (described(object, catalog)?, format!("extension {}", extension.name));
    let message = format!("cannot drop {object} because {extension} requires it");
    Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint(format!("You can drop {extension} instead.")))
}

/// Defaults, constraints and indexes that went with a function or a type. 0A000 for a generated column.
fn shed_parts(pending: &mut Pending, defined: &Defined, (before, now): (&pg::Names, &pg::Names)) -> SqlResult<()> {
    if defined.dropped.is_empty() {
        return Ok(());
    }
    let calling = |table: &&Table| !table.family.callable.is_empty() && !defined.dropped_tables.contains(&table.id);
    let calling: Vec<Table> = pending.catalog.tables().filter(calling).cloned().collect();
    for table in calling {
        // The names have only some tables, and only some of their parts.
        let (had, left) = (before.parts(table.id), now.parts(table.id));
        let (defaults, checks) = (&had.defaults - &left.defaults, &had.checks - &left.checks);
        let indexes = &had.indexes - &left.indexes;
        let mut new = foreign_key::next(&table);
        for column in new.columns.iter_mut().filter(|column| defaults.contains(&column.name)) {
            if column.generated.is_some() {
                return Err(SqlError::unsupported("CASCADE to a generated column"));
            }
            if column.sequence.is_none() {
                column.default = None;
            }
        }
        new.checks.retain(|check| !checks.contains(&check.name));
        super::special_index::remove(pending, &mut new, |index| indexes.contains(&index.name));
        if (&new.columns, &new.checks, &new.special_indexes) != (&table.columns, &table.checks, &table.special_indexes)
        {
            pending.put(Arc::new(new));
        }
    }
    Ok(())
}

/// Keeps what a statement has changed of objects.
fn change_objects(
    pending: &mut Pending,
    defined: &Defined,
    names: &pg::Names,
    (text, facts): (&str, &pg::Facts),
) -> SqlResult<()> {
    // What a new object changes of others comes again with it: a rule's view, a type whose array gives its name away.
    for changed in defined.changed.iter().filter(|_| defined.made.is_none()) {
        let Some(old) = pending.catalog.object(*changed).cloned() else { continue };
        let Some(now) = names.object(*changed) else {
            // Of an operator only its name is left, for others that name it.
            pending.drop_object(old.id);
            continue;
        };
        let is_anew = is_replacing(text);
        let statements = match old.kind {
            // Another operator may have come under its name, and each may go alone.
            ObjectKind::Operator => names.operators_of(old.id)?,
            _ if is_anew => vec![text.to_owned()],
            _ => [old.statements.clone(), vec![text.to_owned()]].concat(),
        };
        let path = if is_anew { facts.schemas.clone() } else { old.path.clone() };
        let (schema, name, others) = (now.schema, now.name, now.others);
        let new =
            ObjectDescriptor { schema, name, others, statements, path, version: old.version + 1, ..(*old).clone() };
        pending.put_object(Arc::new(ObjectDescriptor { tables: now.tables, objects: now.objects, ..new }));
        expressions::follow(pending, &old)?;
    }
    Ok(())
}

/// The schema that a statement has renamed, and its new name.
fn renamed_schema(catalog: &CatalogSnapshot, defined: &Defined, names: &pg::Names) -> Option<(Object, String)> {
    let schemas =
        defined.changed.iter().filter_map(|id| catalog.object(*id)).filter(|old| old.kind == ObjectKind::Schema);
    schemas.filter_map(|old| Some((Arc::clone(old), names.object(old.id)?.name))).find(|(old, now)| old.name != *now)
}

/// 2BP01 when an object can't be made any more without an operator that has gone. The crates behind `pg` know of each expression only the function
/// behind the operator.
fn check_users(catalog: &CatalogSnapshot, operator: &Object) -> SqlResult<()> {
    let names = || std::iter::once(&operator.name).chain(&operator.others);
    let speaks = |object: &&Object| {
        object.id != operator.id && object.statements.iter().any(|text| names().any(|name| text.contains(name)))
    };
    for user in catalog.objects().filter(speaks) {
        if names::about(user.id, catalog).is_err() {
            let name = format!("operator {}", operator.name);
            let message = format!("cannot drop {name} because other objects depend on it");
            let kind = format!("{:?}", user.kind).to_lowercase();
            let error = SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message);
            return Err(error.with_detail(format!("{kind} {} depends on {name}", user.name)));
        }
    }
    Ok(())
}

/// What is made of itself could not be made again. 42P16 for a type, 0A000 for anything else.
pub fn check_apart(catalog: &CatalogSnapshot, changed: &[u32]) -> SqlResult<()> {
    for object in changed.iter().filter_map(|id| catalog.object(*id)) {
        let (mut next, mut seen) = (object.objects.clone(), BTreeSet::new());
        while let Some(id) = next.pop() {
            if id == object.id {
                let name = &object.name;
                return Err(match object.kind {
                    ObjectKind::Type => {
                        let message = format!("composite type {name} cannot be made a member of itself");
                        SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
                    }
                    _ => SqlError::unsupported(format!("{name}, which is made of itself,")),
                });
            }
            if seen.insert(id) {
                next.extend(catalog.object(id).into_iter().flat_map(|used| &used.objects));
            }
        }
    }
    Ok(())
}

/// 0A000 for a type whose values are in rows: they keep the attributes that they were written with.
fn check_stored(catalog: &CatalogSnapshot, id: u32) -> SqlResult<()> {
    let Some((table, at)) = super::domain::columns(catalog, id).next() else { return Ok(()) };
    Err(SqlError::unsupported(format!(
        "other attributes for the type of column \"{}.{}\"",
        table.name, table.columns[at].name
    )))
}

fn is_replacing(text: &str) -> bool {
    let mut words = text.split_whitespace().map(str::to_ascii_uppercase);
    words.next().as_deref() == Some("CREATE") && words.next().as_deref() == Some("OR")
}

fn notice(error: pg::Error) -> SqlError {
    let severity = if error.is_notice() { Severity::Notice } else { Severity::Warning };
    let (detail, hint) = (error.detail().map(ToOwned::to_owned), error.hint().map(ToOwned::to_owned));
    let said = SqlError::from(error);
    let mut notice = SqlError::notice(severity, said.sqlstate, said.message.clone());
    if let Some(detail) = detail {
        notice = notice.with_detail(detail);
    }
    match hint {
        Some(hint) => notice.with_hint(hint),
        None => notice,
    }
}

/// Of a materialized view the crate `pg` knows a table and a view: the client hears of one thing.
fn without_queries(notice: SqlError, catalog: &CatalogSnapshot) -> SqlError {
    const LINE: &str = "drop cascades to ";
    let Some(detail) = notice.detail.as_ref().filter(|detail| detail.contains(materialized::QUERY)) else {
        return notice;
    };
    let is_materialized = |name: &str| {
        let parts = catalog::system::oids::split_name(name);
        let schema = parts.len().checked_sub(2).map(|at| parts[at].as_str());
        let table = parts.last().and_then(|name| catalog.resolve(schema, name).ok());
        table.is_some_and(|table| table.family.materialized.is_some())
    };
    let line = |line: &str| match line.strip_prefix(LINE).and_then(|rest| rest.strip_prefix("table ")) {
        Some(name) if is_materialized(name) => format!("{LINE}materialized view {name}"),
        _ => line.to_owned(),
    };
    let lines: Vec<String> = detail.lines().filter(|line| !line.contains(materialized::QUERY)).map(line).collect();
    match lines.as_slice() {
        [one] => SqlError::notice(Severity::Notice, SqlState::SUCCESS, one.clone()),
        _ => {
            let message = format!("{LINE}{} other objects", lines.len());
            notice.with_message(message).with_detail(lines.join("\n"))
        }
    }
}

/// Tables that go with a schema, and materialized views that go with their queries.
fn drop_tables(pending: &mut Pending, defined: &Defined) -> SqlResult<()> {
    let queries = defined
        .dropped
        .iter()
        .filter_map(|id| pending.catalog.object(*id))
        .filter(|object| object.kind == ObjectKind::Query);
    with_users(&pending.catalog, queries.map(|query| (Arc::clone(query), String::new())).collect())?.drop(pending);
    for id in &defined.dropped_tables {
        let Some(table) = pending.catalog.by_id(*id).cloned() else { continue };
        let keys = foreign_key::on_table(&pending.catalog, &table, None);
        constraint::drop_keys(pending, &keys);
        let own: Vec<u32> = table.foreign_keys.iter().map(|key| key.id).collect();
        foreign_key::remove(pending, table.id, &own);
        family::leave(pending, table.id, None)?;
        if let Some(table) = pending.catalog.by_id(*id).cloned() {
            pending.drop(&table);
        }
    }
    Ok(())
}

fn dropped_schemas(catalog: &CatalogSnapshot, defined: &Defined) -> Vec<String> {
    let dropped = defined.dropped.iter().filter_map(|id| catalog.object(*id));
    let schemas = dropped.filter(|object| object.kind == ObjectKind::Schema).map(|schema| schema.name.clone());
    schemas.chain(defined.dropped_public.then(|| PUBLIC_SCHEMA.to_owned())).collect()
}

/// Extensions that go with their schemas. The crate `pg` has dropped their members.
fn drop_extensions(pending: &mut Pending, schemas: &[String]) {
    let gone = pending.catalog.of_kind(pg::ObjectKind::Extension).filter(|known| schemas.contains(&known.schema));
    Vec::from_iter(gone.map(|known| known.id)).into_iter().for_each(|id| pending.drop_object(id));
}

/// Sequences that go with their schemas.
fn drop_sequences(pending: &mut Pending, schemas: &[String]) {
    let sequences: Vec<_> =
        pending.catalog.sequences().filter(|sequence| schemas.contains(&sequence.schema)).cloned().collect();
    sequences.iter().for_each(|sequence| pending.drop_sequence(sequence));
}

/// Objects, and all that is made of them, each behind what it depends on.
pub struct Users(Vec<(Object, constraint::Dependent)>);

impl Users {
    /// As messages name them.
    pub fn lines(&self) -> impl Iterator<Item = constraint::Dependent> {
        let is_of_view =
            |object: &Object| matches!(object.kind, ObjectKind::Trigger | ObjectKind::Rule) && object.tables.is_empty();
        // The two conditions of a policy are one line.
        let mut lines: Vec<_> =
            self.0.iter().filter(|(object, _)| !is_of_view(object)).map(|(_, line)| line.clone()).collect();
        lines.dedup();
        lines.into_iter()
    }
    /// Drops them.
    pub fn drop(&self, pending: &mut Pending) {
        for (object, _) in &self.0 {
            let table = object.rule_of.filter(|_| object.kind == ObjectKind::Query);
            match table.and_then(|id| pending.catalog.by_id(id)).cloned() {
                Some(table) => pending.drop(&table),
                None => pending.drop_object(object.id),
            }
        }
    }
}

/// Objects that depend on something, as messages name that, and what is made of them.
pub fn with_users(catalog: &CatalogSnapshot, first: Vec<(Object, String)>) -> SqlResult<Users> {
    let mut found: Vec<(Object, constraint::Dependent)> = Vec::new();
    let mut next: Vec<(Object, String)> = first.into_iter().rev().collect();
    while let Some((object, on)) = next.pop() {
        if found.iter().any(|(known, _)| known.id == object.id) {
            continue;
        }
        let name = described(&object, catalog)?;
        let rows = object.rule_of.filter(|_| object.kind == ObjectKind::Query);
        let of_rows = rows.into_iter().flat_map(|table| catalog.made_of(table));
        let users = catalog.users_of(object.id);
        let users: Vec<Object> = users.chain(of_rows).cloned().collect();
        next.extend(users.into_iter().rev().map(|user| (user, name.clone())));
        found.push((object, (name, on)));
    }
    Ok(Users(found))
}

/// Drops the objects that cannot be made any more since `what` has gone, a sequence or a part of a table. 2BP01 without `cascade`.
///
/// No record lists such a dependency. An example is a view that groups by a primary key and shows other columns.
pub fn drop_broken(pending: &mut Pending, table: u32, what: &str, cascade: bool) -> SqlResult<Vec<SqlError>> {
    let catalog = Arc::clone(&pending.catalog);
    let direct: Vec<u32> = catalog.made_of(table).map(|object| object.id).collect();
    let users =
        catalog.objects().filter(|object| direct.iter().any(|id| object.id == *id || object.objects.contains(id)));
    let broken = users.filter(|object| names::about(object.id, &catalog).is_err());
    let broken = with_users(&catalog, broken.map(|object| (Arc::clone(object), what.to_owned())).collect())?;
    let lines: Vec<_> = broken.lines().collect();
    if !lines.is_empty() && !cascade {
        return Err(constraint::depended_on(what, &lines));
    }
    if broken.0.iter().any(|(object, _)| object.kind == ObjectKind::Type) {
        return Err(SqlError::unsupported("CASCADE to a domain's default"));
    }
    broken.drop(pending);
    Ok(constraint::cascades(&lines))
}

/// Fails if a table or an object cannot be made again after a statement. Later statements would all fail on it.
pub fn check_changed(before: &CatalogSnapshot, pending: &Pending) -> SqlResult<()> {
    let (catalog, changes) = (&pending.catalog, &pending.changes);
    let gone =
        changes.dropped_objects.iter().chain(&pending.created_objects).filter(|id| catalog.object(**id).is_none());
    let mut dropped = gone.filter_map(|id| before.object(*id));
    dropped.try_for_each(|object| expressions::check_dropped(before, catalog, object))?;
    let mut changed: BTreeSet<u32> =
        changes.dropped_sequences.iter().copied().filter(|id| before.sequence(*id).is_some()).collect();
    let renamed = changes
        .put_sequences
        .iter()
        .filter(|new| before.sequence(new.id).is_some_and(|old| (&old.schema, &old.name) != (&new.schema, &new.name)));
    changed.extend(renamed.map(|sequence| sequence.id));
    changed.iter().filter_map(|id| before.sequence(*id)).try_for_each(|old| expressions::check_drawn(catalog, old))?;
    changed.extend(
        changes
            .put_objects
            .iter()
            .filter(|new| before.object(new.id).is_some_and(|old| old != *new))
            .map(|object| object.id),
    );
    let is_other =
        |new: &&Table| before.by_id(new.id).is_none_or(|old| (&old.name, &old.columns) != (&new.name, &new.columns));
    for table in pending.tables_since(before).filter(is_other) {
        changed.insert(table.id);
        special_indexes::of(table).iter().try_for_each(|index| index.check())?;
        if table.columns.iter().any(|column| column.generated.is_some() || column.drawing_default().is_some()) {
            names::of_table(table, catalog)?;
        }
    }
    let says_more =
        |new: &&Table| before.by_id(new.id).is_some_and(|old| new.expressions().count() > old.expressions().count());
    for table in pending.tables_since(before).filter(says_more) {
        if !table.family.callable.is_empty() {
            names::around(table, catalog)?;
        }
    }
    // The second round finds the views of a function that returns a changed table's rows.
    for _ in 0..2 {
        let users = changed.iter().flat_map(|id| catalog.users_of(*id));
        changed.extend(Vec::from_iter(users.map(|object| object.id)));
    }
    let objects: Vec<&Object> =
        changed.iter().filter_map(|id| catalog.object(*id)).filter(|object| object.kind != ObjectKind::Note).collect();
    if objects.is_empty() || names::groups(objects.iter().map(|object| object.id), catalog).is_ok() {
        return Ok(());
    }
    objects.into_iter().try_for_each(|object| {
        names::about(object.id, catalog).map(drop).map_err(|error| {
            SqlError::unsupported(format!("such a change of what {} is made of", object.name))
                .with_detail(error.message.clone())
                .with_hint("Drop the object, and create it again afterwards.")
        })
    })
}

/// An object as messages name it.
pub fn described(object: &ObjectDescriptor, catalog: &CatalogSnapshot) -> SqlResult<String> {
    let kind = match object.kind {
        ObjectKind::Schema => "schema",
        ObjectKind::View => "view",
        ObjectKind::Type => "type",
        ObjectKind::Function | ObjectKind::Operator => {
            let signature = names::about(object.id, catalog)?.signature(object.id);
            let kind = if object.kind == ObjectKind::Operator { "operator" } else { "function" };
            return Ok(format!("{kind} {}", signature.as_ref().unwrap_or(&object.name)));
        }
        ObjectKind::Trigger => {
            let table = object.tables.iter().find_map(|id| catalog.by_id(*id));
            return Ok(format!("trigger {} on table {}", object.name, table.map_or("", |table| &table.name)));
        }
        ObjectKind::Rule => {
            let table = object.rule_of.and_then(|id| catalog.by_id(id)).map(|table| format!("table {}", table.name));
            let views = object.objects.iter().filter_map(|id| catalog.object(*id));
            let view = views.filter(|of| of.kind == ObjectKind::View).map(|view| format!("view {}", view.name)).next();
            return Ok(format!("rule {} on {}", object.name, table.or(view).unwrap_or_default()));
        }
        ObjectKind::Condition => return Ok(policy::described(catalog, object)),
        ObjectKind::Note => "comment",
        ObjectKind::Query => {
            let table = object.rule_of.and_then(|id| catalog.by_id(id));
            return Ok(format!("materialized view {}", table.map_or("", |table| &table.name)));
        }
        ObjectKind::OperatorClass => "operator class",
        ObjectKind::Extension => "extension",
        ObjectKind::Database => "database",
    };
    Ok(format!("{kind} {}", object.name))
}

/// Writes the statements of objects anew: names that they say have changed from the first ones to the second ones.
fn restate(pending: &mut Pending, objects: &[u32], (before, now): (&pg::Names, &pg::Names)) -> SqlResult<()> {
    for object in objects.iter().filter_map(|id| pending.catalog.object(*id).cloned()).collect::<Vec<_>>() {
        let statements = before.restated((object.id, &object.statements), now)?;
        let version = object.version + 1;
        pending.put_object(Arc::new(ObjectDescriptor { statements, version, ..(*object).clone() }));
    }
    Ok(())
}

/// Objects that are made of a table follow it after a change of its names or columns. What was written as `*` means the columns that there
/// were.
pub fn follow(pending: &mut Pending, before: &Table) -> SqlResult<()> {
    let Some(now) = pending.catalog.by_id(before.id).cloned() else { return Ok(()) };
    let columns = |table: &Table| table.visible().map(|(_, column)| column.name.clone()).collect::<Vec<_>>();
    if (&now.schema, &now.name) == (&before.schema, &before.name) && columns(&now) == columns(before) {
        return Ok(());
    }
    let made: Vec<Object> = pending
        .catalog
        .users_of(before.id)
        .filter(|object| object.kind != ObjectKind::Note && object.tables.contains(&before.id))
        .cloned()
        .collect();
    if made.is_empty() {
        return Ok(());
    }
    let name_now = |id: u32| now.columns.iter().find(|column| column.id == id).map(|column| column.name.clone());
    let altered = pg::Altered {
        table: before.id,
        name: (now.schema.clone(), now.name.clone()),
        columns: before.visible().map(|(_, column)| name_now(column.id)).collect(),
    };
    let was = names_before(pending, before)?;
    let is = was.altered(&altered)?;
    // Of columns that are new only a view's `*` knows.
    let named = |table: &Table| (table.schema.clone(), table.name.clone(), columns(table));
    let mut known = named(&now);
    known.2.truncate(altered.columns.len());
    let adds = known == named(before);
    let made =
        made.into_iter().filter(|object| !adds || matches!(object.kind, ObjectKind::View | ObjectKind::Condition));
    restate(pending, &Vec::from_iter(made.map(|object| object.id)), (&was, &is))
}

/// What names meant when a table was so.
fn names_before(pending: &Pending, table: &Table) -> SqlResult<Arc<pg::Names>> {
    let mut catalog = (*pending.catalog).clone();
    catalog.put(Arc::clone(table));
    names::around(table, &catalog)
}

/// Views, triggers and functions that use a column of a table.
pub fn users_of_column(pending: &Pending, table: &Table, column: usize) -> SqlResult<Vec<Object>> {
    if pending.catalog.users_of(table.id).next().is_none() {
        return Ok(Vec::new());
    }
    let at = table.visible().position(|(at, _)| at == column).unwrap_or(usize::MAX - 1);
    let users = names_before(pending, table)?.users_of_column(table.id, at);
    Ok(users.into_iter().filter_map(|id| pending.catalog.object(id).cloned()).collect())
}
