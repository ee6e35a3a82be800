//! Finds the time and the relations that FLASHBACK TABLE means.
//!
//! A name means what it meant at the flashback's time, as with AS OF SYSTEM TIME. Only a name that was free then is
//! looked up today, so that a renamed table goes back under either name.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, Table,
    access::{Class, Securable},
    descriptor::TEMPORARY,
    error::{Severity, SqlError, SqlResult, SqlState, sql_bail, sql_error},
    garbage::Garbage,
    name::RelationName,
    store::{
        self,
        dropped::{self, DroppedNote, DroppedObject, Operation},
    },
};
use ddl::flashback::{Request, Source};
use proto::Timestamp;

use crate::session::Session;

const DROPPED_HINT: &str = "flaredb.dropped lists what can return. For changed rows, say TO SYSTEM TIME.";

/// A drop or a truncation, with the last timestamp before it.
pub(super) type Ending = (Timestamp, DroppedObject);

/// Returns the id of a relation that may be named. Fails with 42809 or 0A000.
fn id_of(relation: &Securable, catalog: &CatalogSnapshot) -> SqlResult<u32> {
    if relation.schema.as_ref().is_some_and(|schema| schema.starts_with(TEMPORARY)) {
        return Err(SqlError::unsupported("FLASHBACK of a temporary relation"));
    }
    if relation.class == Class::Index || !catalog.has(relation.oid) {
        sql_bail!(WRONG_OBJECT_TYPE, "\"{}\" is not a table, a view or a sequence of this database", relation.name);
    }
    Ok(relation.oid)
}

fn not_yet_created(name: &RelationName) -> SqlError {
    sql_error!(UNDEFINED_TABLE, "relation \"{}\" did not exist at that time", name.name)
        .with_hint("Name a later time. To be rid of it, drop it.")
}

/// Returns the id of the relation `name` of the `past`.
fn find_relation(name: &RelationName, past: &CatalogSnapshot, today: &CatalogSnapshot) -> SqlResult<u32> {
    let named_today = today.securable_relation(&name.pair());
    if let Some(temporary) =
        named_today.iter().find(|it| it.schema.as_ref().is_some_and(|it| it.starts_with(TEMPORARY)))
    {
        return id_of(temporary, today);
    }

    match past.securable_relation(&name.pair()) {
        Err(error) if error.sqlstate == SqlState::UNDEFINED_TABLE => {
            let id = id_of(&named_today?, today)?;
            if past.has(id) { Ok(id) } else { Err(not_yet_created(name)) }
        }
        named_then => id_of(&named_then?, past),
    }
}

/// Warns of the tables that were emptied or dropped together with the `named` ones, as by CASCADE, and stay so.
fn left_out_warning(endings: &[Ending], named: &[(Timestamp, u32)], past: &CatalogSnapshot) -> Option<SqlError> {
    let is_named = |id: u32| past.upwards(id).any(|table| named.iter().any(|(_, named)| *named == table.id));
    let companions = endings.iter().filter(|(ts, _)| named.iter().any(|(named_ts, _)| named_ts == ts));
    let tables = companions.filter_map(|(_, object)| past.by_id(object.oid)).filter(|table| !is_named(table.id));
    let is_visible = |table: &&Table| table.family.materialized.is_none() && !table.is_temporary();
    let roots = tables.filter(is_visible).filter_map(|table| past.upwards(table.id).last());
    let names = Vec::from_iter(BTreeSet::from_iter(roots.map(|table| table.shown_name().to_string()))).join(", ");

    let message = format!("the same transaction has dropped or truncated {names}, which this flashback leaves out");
    let warning = SqlError::notice(Severity::Warning, SqlState::WARNING, message);
    (!names.is_empty()).then(|| warning.with_hint("Flash those back TO BEFORE DROP too."))
}

impl Session {
    /// Returns the drops, truncations and flashbacks that still have notes, the newest first. `database` is 0 for those
    /// of databases.
    pub(super) async fn endings_in(&mut self, database: u32) -> SqlResult<Vec<Ending>> {
        let mut endings = Vec::new();
        let mut add = |storage: Option<Garbage>, note: DroppedNote| {
            let object = note.object.filter(|it| it.database == database && it.operation() != Operation::Rewrite);
            let object = object.filter(|_| !matches!(storage, Some(Garbage::Index(..))));
            endings.extend(object.map(|object| (Timestamp(note.seen_ts), object)));
        };
        let client = self.gateway.client();
        self.guard().run(async { dropped::visit(&client.begin().await?, &mut add).await }).await?;

        endings.sort_by_key(|(ts, _)| std::cmp::Reverse(*ts));
        Ok(endings)
    }

    /// Returns the catalog of the session's database at `ts`, with the session's search path. Fails with 3D000 if there
    /// was no such database.
    pub(super) async fn catalog_at(&mut self, ts: Timestamp) -> SqlResult<CatalogSnapshot> {
        self.check_in_timeline(ts).await?;
        let database = self.backend.database.clone();
        let present = self.catalog.of(database.id);
        let mut past = self.guard().run(store::load_past(&self.gateway.client().begin_at(ts), &present)).await?;
        if past.database_by_id(database.id).is_none_or(|then| then.unique_id() != database.unique_id()) {
            sql_bail!(INVALID_CATALOG_NAME, "database \"{}\" did not exist at that time", database.name);
        }

        let mut with_roles_of_today = past.clone();
        with_roles_of_today.set_roles(Arc::clone(present.roles()));
        past.search(self.view().search_path_and_role(&with_roles_of_today, false));
        Ok(past)
    }

    /// Returns the request for the relations `names` at `ts`, or else before the earliest of their last drops.
    pub(super) async fn request_for_relations(
        &mut self,
        names: &[RelationName],
        ts: Option<Timestamp>,
        new_name: Option<String>,
    ) -> SqlResult<Request> {
        let today = self.snapshot();
        if let Some(ts) = ts {
            let mut past = self.catalog_at(ts).await?;
            past.set_roles(Arc::clone(today.roles()));
            let ids = names.iter().map(|name| find_relation(name, &past, &today)).collect::<SqlResult<_>>()?;
            return Ok(Request { ts, relations: Some(ids), new_name, source: Source::History });
        }

        let mut endings = self.endings_in(today.database_id()).await?;
        endings.retain(|(_, object)| new_name.is_none() || !today.has(object.oid));
        let found = names.iter().map(|name| self.last_ending(name, &endings)).collect::<SqlResult<Vec<_>>>()?;
        let ts = found.iter().map(|(ts, _)| *ts).min().unwrap_or_default();

        let past = self.catalog_at(ts).await?;
        let id_then = |(name, (_, id)): (&RelationName, &(Timestamp, u32))| match past.securable(*id) {
            Some(relation) => id_of(&relation, &past),
            None => Err(not_yet_created(name).with_hint("Bring the tables back one by one.")),
        };
        let ids: Vec<u32> = names.iter().zip(&found).map(id_then).collect::<SqlResult<_>>()?;
        self.outbox.notices.extend(left_out_warning(&endings, &found, &past));
        Ok(Request { ts, relations: Some(ids), new_name, source: Source::History })
    }

    /// Returns the time before the last drop or truncation of `name`, and the id of that relation. Fails with 42P01.
    fn last_ending(&self, name: &RelationName, endings: &[Ending]) -> SqlResult<(Timestamp, u32)> {
        let today = self.snapshot();
        let user = today.roles().name_of(today.user());
        let path = self.state.settings.search_path().iter().map(|it| if it == "$user" { &user } else { it });
        let schemas = name.schema.as_ref().map_or_else(|| path.collect(), |schema| vec![schema]);

        // A partitioned table has no rows of its own, so its truncation is that of its partitions.
        let current = today.relation(name).ok();
        let family = BTreeSet::from_iter(current.iter().flat_map(|it| today.with_partitions(it.id)).map(|it| it.id));
        let is_relation =
            |object: &DroppedObject| ["table", "view", "sequence"].iter().any(|it| object.kind.ends_with(it));
        let last_in = |schema: &&String| {
            let is_current_schema = current.is_some_and(|table| table.schema == **schema);
            endings.iter().filter(|(_, object)| is_relation(object)).find_map(|(ts, object)| match current {
                Some(table) if is_current_schema && family.contains(&object.oid) => Some((*ts, table.id, object)),
                _ => (object.name == name.name && object.schema.as_ref() == Some(schema))
                    .then_some((*ts, object.oid, object)),
            })
        };

        // The version of a descriptor that returns is the timestamp of its flashback.
        let has_returned_since =
            |ts: Timestamp, object: &DroppedObject| today.by_id(object.oid).is_some_and(|it| it.version > ts.0);
        match schemas.iter().find_map(last_in) {
            Some((ts, _, object)) if object.operation() == Operation::Flashback || has_returned_since(ts, object) => {
                let message =
                    format!("table \"{}\" has been flashed back since it was last dropped or truncated", name.name);
                Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint(DROPPED_HINT))
            }
            Some((ts, id, _)) => Ok((ts, id)),
            None => {
                let error = sql_error!(UNDEFINED_TABLE, "no table \"{}\" was dropped or truncated lately", name.name);
                Err(error.with_hint(DROPPED_HINT))
            }
        }
    }
}
