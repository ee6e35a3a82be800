//! Works out the catalog that a flashback leaves.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    access::past::branch::Original,
    annotation::AnnotationKind,
    configuration::placement::PARAMETERS,
    error::{Severity, SqlError, SqlResult, sql_error},
    job_pause::PauseCause,
    summary::Feature,
    table_locks::Mode,
};
use gateway::Gateway;
use kv::{Txn, sequence::Value};
use pg::{ObjectKind, extensions::pg_cron};
use proto::Timestamp;

use super::{
    links::Linker,
    rebinding::{check_index_functions, rebind},
    remains::Remains,
    renaming,
    restoration::LoadedTables,
    rights,
    scope::{ScopeBuilder, name_of, rival_of},
    sequences,
    staging::{Staging, is_same},
};
use crate::{PendingDdl, partition::partition_constraint, replication::publication, report};

/// What a user wants back.
#[derive(Clone)]
pub struct Request {
    /// The time to go back to.
    pub ts: Timestamp,
    /// The ids of the relations; `None` for the whole database.
    pub relations: Option<Vec<u32>>,
    /// The name under which the only relation returns.
    pub new_name: Option<String>,
    /// Where the rows of that time are.
    pub source: Source,
}

/// Where a flashback finds the past.
#[derive(Clone)]
pub enum Source {
    /// In the old versions of this database.
    History,
    /// In tables that were loaded before the flashback's time. Without them the plan is only a trial.
    Backup(Option<Arc<LoadedTables>>),
}

/// All that a flashback changes, apart from rows.
pub struct Plan {
    /// The time to go back to.
    pub ts: Timestamp,
    /// The catalog changes, with the target catalog.
    pub pending: PendingDdl,
    /// What the client is told, if the plan is carried out or shown.
    pub notices: Vec<SqlError>,
    /// Whether the past is that of a backup, of which this database's history tells nothing.
    pub is_restore: bool,
    pub(super) past: CatalogSnapshot,
    pub(super) today: CatalogSnapshot,
    pub(super) scope: BTreeSet<u32>,
    /// The relations that the user has named; `None` for a database.
    pub(super) named: Option<Vec<u32>>,
    /// The scope, with the outsiders whose descriptors change.
    pub(super) touched: BTreeSet<u32>,
    /// The partitions whose constraints have changed.
    pub(super) changed_partitions: Vec<u32>,
    /// The values of the sequences that have a new value id, by sequence id.
    pub(super) sequence_values: BTreeMap<u32, Value>,
}

/// Gives `to` the descriptor of `id` that `from` has, or none.
pub(super) fn copy_descriptor(from: &CatalogSnapshot, id: u32, to: &mut CatalogSnapshot) {
    drop((to.remove(id), to.remove_sequence(id), to.remove_object(id)));
    from.object(id).cloned().into_iter().for_each(|object| to.put_object(object));
    from.sequence(id).cloned().into_iter().for_each(|sequence| to.put_sequence(sequence));
    from.by_id(id).cloned().into_iter().for_each(|table| to.put(table));
}

/// Returns the table of the past with what it keeps of its `last` version.
fn with_lasting_properties(then: &TableDescriptor, last: &TableDescriptor) -> Table {
    let mut table = then.clone();
    table.next_column_id = table.next_column_id.max(last.next_column_id);
    table.family.row_security &= last.family.row_security;
    for parameter in 0..PARAMETERS.len() as u32 {
        let value = last.annotation(AnnotationKind::Placement, parameter).map(str::to_owned);
        table.annotate(AnnotationKind::Placement, parameter, value);
    }
    Arc::new(table)
}

impl Plan {
    /// Plans `request` for the user of `original.today`, who must own all that changes (42501). Fails with 2BP01 if the
    /// scope does not fit the outsiders, with 42P07 if a name is taken, and with 72000 if the time is too old.
    pub async fn new(gateway: &Gateway, request: &Request, mut original: Original) -> SqlResult<Plan> {
        let today = original.today.clone();
        if let (Some(name), Some([id])) = (&request.new_name, request.relations.as_deref()) {
            original.then = renaming::rename(&original.then, &today, *id, name)?;
        }
        let (mut scope, mut notices) = Self::choose_scope(request, &original)?;
        let past = original.then.clone();

        let client = gateway.client();
        let present = client.begin().await?;
        let (remains, loaded) = match &request.source {
            Source::History => (Remains::read(client, &past, &today, &scope).await?, None),
            Source::Backup(loaded) => (Remains::default(), loaded.as_deref()),
        };
        let mut hybrid = Self::mix_catalogs(&past, &today, &scope, &remains)?;
        let readers = (&loaded.map_or_else(|| client.begin_at(request.ts), |loaded| loaded.txn.clone()), &present);
        let sequence_values =
            Self::keep_sequences(gateway, readers, (&past, &today), &scope, &remains, &mut hybrid).await?;

        let mut scratch = PendingDdl::new(&hybrid);
        let mut linker = Linker { past: &past, today: &today, ids: &scope, scratch: &mut scratch };
        let changed_partitions = linker.link_children()?;
        notices.extend(linker.link_foreign_keys()?);
        rebind(&mut scratch, &past, &|id| scope.contains(&id))?;
        rebind(&mut scratch, &today, &|id| !scope.contains(&id))?;
        if request.relations.is_some() {
            Self::settle_outsiders(gateway, &today, &scope, &mut scratch).await?;
        }
        Self::keep_publications_and_placement(&today, &scope, &mut scratch)?;
        scratch.draw_part_oids(gateway, &hybrid).await?;

        let mut touched = BTreeSet::from_iter(scratch.changes.put.iter().map(|table| table.id));
        touched.extend(scratch.changes.put_objects.iter().map(|object| object.id));
        let mut target = Arc::unwrap_or_clone(scratch.catalog);
        notices.extend(rights::closing_warning(&rights::protect(&mut target, original, &mut scope)));
        rights::authorize(&target, &today, &scope)?;
        touched.retain(|id| !is_same(&target, &today, *id));
        touched.extend(&scope);
        rights::check_outsiders(&target, (&past, &today), &scope)?;
        check_index_functions(&target, &past, &scope)?;
        rights::authorize_links(&target, &today, &scope, &touched)?;

        let pauses_database = Self::pause_jobs(gateway, request, &mut target, &scope, &mut notices);
        let mut pending = Staging::stage((&today, &target), &remains, &touched, present.start_ts());
        if let Some(database) = today.database_by_id(today.database_id()).filter(|_| pauses_database) {
            let paused =
                if database.are_jobs_paused() { database.clone() } else { database.with_pause(PauseCause::Flashback) };
            notices.extend(paused.pause_notice(Severity::Notice));
            pending.put_database(paused);
        }

        if let Some(loaded) = loaded {
            pending.unpublished.clone_from(&loaded.storage_ids);
            pending.changes.ended_values.extend(&loaded.value_ids);
        }

        let is_restore = matches!(request.source, Source::Backup(_));
        let named = request.relations.clone();
        Ok(Plan {
            ts: request.ts,
            pending,
            notices,
            is_restore,
            past,
            today,
            scope,
            named,
            touched,
            changed_partitions,
            sequence_values,
        })
    }

    fn choose_scope(request: &Request, original: &Original) -> SqlResult<(BTreeSet<u32>, Vec<SqlError>)> {
        let Original { then: past, today, .. } = original;
        let may_take = |id: u32| {
            today.is_superuser()
                || rights::last_owner(original, id).is_some_and(|owner| today.acts_as(today.user(), owner))
        };

        let mut builder = ScopeBuilder { past, today, may_take: &may_take, ids: BTreeSet::new(), notices: Vec::new() };
        match &request.relations {
            Some(roots) => {
                if let Some(foreign) = roots.iter().find(|id| !may_take(**id)) {
                    return Err(catalog::access::denied(format!("must be owner of {}", name_of(past, *foreign))));
                }
                builder.add_relations(roots)?;
            }
            None => {
                today.check_owner(&today.own_database())?;
                builder.add_database();
            }
        }

        // The user would become the owner of what a dropped role has owned.
        match builder.ids.iter().find(|id| !today.has(**id) && past.securable(**id).is_some() && !may_take(**id)) {
            Some(foreign) => Err(catalog::access::denied(format!("must be owner of {}", name_of(past, *foreign)))),
            None => Ok((builder.ids, builder.notices)),
        }
    }

    /// Returns today's catalog with the descriptors of the past for the scope. Fails with 42P07 if a name is taken.
    fn mix_catalogs(
        past: &CatalogSnapshot,
        today: &CatalogSnapshot,
        scope: &BTreeSet<u32>,
        remains: &Remains,
    ) -> SqlResult<CatalogSnapshot> {
        let mut hybrid = today.clone();
        let changed = Vec::from_iter(scope.iter().copied().filter(|id| !is_same(past, today, *id)));
        for &id in &changed {
            if past.has(id) && !today.has(id) && today.is_oid_in_use(id) {
                return Err(report::wrong_state_error(format!(
                    "another object has got the oid of {}",
                    name_of(past, id)
                )));
            }
            drop((hybrid.remove(id), hybrid.remove_sequence(id), hybrid.remove_object(id)));
        }

        for &id in &changed {
            copy_descriptor(past, id, &mut hybrid);
            if let (Some(then), Some(last)) = (past.by_id(id), today.by_id(id).or(remains.last_tables.get(&id))) {
                hybrid.put(with_lasting_properties(then, last));
            }
        }

        for id in changed {
            if let Some((rival, name)) = rival_of(&hybrid, id).filter(|(rival, _)| !scope.contains(rival)) {
                let detail =
                    format!("The former {} needs it, but today's {} has it.", name_of(past, id), name_of(today, rival));
                let hint = "Rename that one first. A dropped table can also return under another name: RENAME TO, or restore --as.";
                return Err(sql_error!(DUPLICATE_TABLE, "the name \"{name}\" is taken")
                    .with_detail(detail)
                    .with_hint(hint));
            }
        }
        Ok(hybrid)
    }

    /// Gives the sequences of the scope their values in `hybrid`, and returns those that have to be stored.
    async fn keep_sequences(
        gateway: &Gateway,
        readers: (&Txn, &Txn),
        (past, today): (&CatalogSnapshot, &CatalogSnapshot),
        scope: &BTreeSet<u32>,
        remains: &Remains,
        hybrid: &mut CatalogSnapshot,
    ) -> SqlResult<BTreeMap<u32, Value>> {
        let mut values = BTreeMap::new();
        for then in Vec::from_iter(scope.iter().filter_map(|id| past.sequence(*id))) {
            let kept =
                sequences::keep(gateway, readers, (then, today), remains.last_seen.get(&then.id).copied()).await?;
            hybrid.put_sequence(kept.descriptor);
            values.extend(kept.value.map(|value| (then.id, value)));
        }
        Ok(values)
    }

    /// Updates what is derived from the links between the scope and outsiders.
    async fn settle_outsiders(
        gateway: &Gateway,
        today: &CatalogSnapshot,
        scope: &BTreeSet<u32>,
        scratch: &mut PendingDdl,
    ) -> SqlResult<()> {
        let mut roots = BTreeSet::from_iter(scratch.changes.put.iter().map(|table| table.id));
        for id in scope.iter().copied().filter(|id| !is_same(&scratch.catalog, today, *id)).collect::<Vec<_>>() {
            let versions = [today.by_id(id), scratch.catalog.by_id(id)].into_iter().flatten();
            roots.extend(versions.flat_map(|table| table.foreign_keys.iter().map(|key| key.parent).chain([id])));
            // That gives a partition its copies of today's triggers.
            scratch.update_by_id(id, |_| {});
        }
        partition_constraint::update(gateway, scratch, roots).await
    }

    /// Has today's row filters follow the columns, and keeps the constraints that a table only inherits today.
    fn keep_publications_and_placement(
        today: &CatalogSnapshot,
        scope: &BTreeSet<u32>,
        scratch: &mut PendingDdl,
    ) -> SqlResult<()> {
        for now in scope.iter().filter_map(|id| today.by_id(*id)) {
            let Some(table) = scratch.catalog.by_id(now.id).cloned() else { continue };
            let constraints = today.declared_constraints(now);
            if constraints.is_some() && constraints != scratch.catalog.declared_constraints(&table) {
                let mut placed = TableDescriptor::clone(&table);
                placed.set_placement(catalog::snapshot::placement::CONSTRAINTS, constraints)?;
                scratch.put(Arc::new(placed));
            } else if today.publishes(now.id) && table.columns != now.columns {
                scratch.put(table);
            }
        }
        publication::settle(today, scratch)
    }

    /// Returns whether the database's jobs are to be paused. The owner of a table alone pauses only its TTL.
    fn pause_jobs(
        gateway: &Gateway,
        request: &Request,
        target: &mut CatalogSnapshot,
        scope: &BTreeSet<u32>,
        notices: &mut Vec<SqlError>,
    ) -> bool {
        let has_ttl = |table: &&Table| target.upwards(table.id).any(|above| above.ttl_expression().is_some());
        let expiring = Vec::from_iter(scope.iter().filter_map(|id| target.by_id(*id)).filter(has_ttl).cloned());
        if target.check_owner(&target.own_database()).is_ok() {
            let may_be_named =
                request.relations.is_none() && gateway.known_catalog().databases_with(Feature::Cron).next().is_some();
            return !expiring.is_empty() || target.extension(pg_cron::NAME).is_some() || may_be_named;
        }

        for paused in expiring.iter().map(|table| table.with_own_ttl_pause()) {
            let notice = report::notice(format!("row-level TTL is paused for table \"{}\"", paused.name));
            notices.push(notice.with_hint("To resume it: ALTER TABLE ... RESET (ttl_pause)."));
            target.put(Arc::new(paused));
        }
        false
    }

    /// Returns the catalog that the flashback leaves.
    pub fn target(&self) -> &Arc<CatalogSnapshot> {
        &self.pending.catalog
    }

    /// Returns the tables whose rows go back, as the flashback leaves them.
    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.scope.iter().filter_map(|id| self.target().by_id(*id))
    }

    /// Returns the table that the user has named first, as the flashback leaves it.
    pub fn first_named_table(&self) -> Option<&Table> {
        self.named.iter().flatten().find_map(|id| self.target().by_id(*id))
    }

    /// Returns today's tables that lose all their rows, because their storage is dropped or replaced.
    pub(super) fn emptied_tables(&self) -> impl Iterator<Item = &Table> {
        self.pending.changes.garbage.iter().filter_map(|storage_id| self.today.table_with_storage(*storage_id))
    }

    /// Returns whether the storage of `table` is not in use today.
    pub(super) fn has_returning_storage(&self, table: &TableDescriptor) -> bool {
        self.today.table_with_storage(table.storage_id).is_none()
    }

    /// Returns the storage id of the large objects, if they go back.
    pub(super) fn large_objects(&self) -> Option<u64> {
        let database = self.today.database_by_id(self.today.database_id())?;
        self.named.is_none().then_some(database.large_objects)
    }

    /// Returns the locks that the flashback needs. Parents come before the tables that reference them, as most writers
    /// take them.
    pub fn locks(&self) -> Vec<(u32, Mode)> {
        let mut modes = BTreeMap::new();
        for table in self.tables().chain(self.emptied_tables()) {
            let parents = table.foreign_keys.iter().flat_map(|key| self.today.with_partitions(key.parent));
            for partner in parents.map(|parent| parent.id).chain(table.family.referrers.iter().copied()) {
                modes.insert(partner, Mode::ShareRowExclusive);
            }
        }

        let reloadable = self.tables().filter(|table| !self.keeps_row_identity(table)).map(|table| table.id);
        modes.extend(self.truncated_together(reloadable).into_iter().map(|id| (id, Mode::ShareRowExclusive)));

        let is_view = |id: u32| self.today.object(id).is_some_and(|object| object.kind == ObjectKind::View);
        for &id in &self.touched {
            let is_changed_relation =
                (is_view(id) || self.today.sequence(id).is_some()) && !is_same(self.target(), &self.today, id);
            if self.today.by_id(id).is_some() || is_changed_relation {
                modes.insert(id, Mode::AccessExclusive);
            }
        }
        modes.into_iter().filter(|(id, _)| self.today.has(*id)).collect()
    }
}
