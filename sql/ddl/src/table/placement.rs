//! Checks that the stores can satisfy the placement policies that a statement has changed, places its new storage, and
//! finds the existing rows that its commit must wait for ([`gateway::placement`]).

use std::{collections::BTreeSet, sync::Arc};

use analyzer::ddl::{AlterAction, Ddl, Hint};
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    error::{SqlError, SqlResult, sql_error},
    snapshot::placement::{CONSTRAINTS, DEFAULT_REPLICAS, PlacementNotes, StorageConstraints, assign, system_policy},
    store,
    summary::Feature,
};
use gateway::{Gateway, placement::Goal};
use proto::{
    placement::PlacementPolicy,
    wire::{Store, StoreState},
};
use table::statistics::object::objects_of;

use crate::PendingDdl;

/// Checks the placement policies that a statement has changed since `before`. Fails with 22023 for a policy that the
/// stores cannot satisfy, 54000 for too many rules, and 0A000 for constraints of a temporary table.
///
/// A new table that only inherits its policy is not checked, so CREATE TABLE works while stores are missing. If a policy
/// was already unsatisfiable, only the changed parameters are checked, so that it can be fixed one parameter at a time.
pub async fn check(gateway: &Gateway, before: &CatalogSnapshot, pending: &PendingDdl) -> SqlResult<()> {
    let is_new_default = !before.configuration().has_same_placement(pending.catalog.configuration());
    let changed = pending.tables_since(before).filter(|table| has_placement_changed(before, table));
    let below = changed.flat_map(|table| pending.catalog.descendants(table.id));
    let gets_constraints = |table: &Table| {
        let new = pending.catalog.constraints_of(table);
        new.is_some() && before.by_id(table.id).is_some_and(|old| before.constraints_of(old) != new)
    };
    let changed = Vec::from_iter(below.filter(|table| table.has_placement() || gets_constraints(table)));
    if changed.is_empty() && !is_new_default {
        return Ok(());
    }

    // Temporary tables share the regions of their blocks of storage.
    let is_constrained = |table: &Table| pending.catalog.constraints_of(table).is_some_and(|text| !text.is_empty());
    if changed.iter().any(|table| table.is_temporary() && is_constrained(table)) {
        return Err(SqlError::unsupported("the parameter \"constraints\" of a temporary table")
            .with_hint("Temporary tables follow the constraints of the cluster. Use an ordinary table."));
    }

    let committed = gateway.known_catalog();
    let all = pending.catalog.with_placement_of(&committed);
    gateway::placement::check_rules_size(&all.placement_rules(&PlacementNotes::default())?)?;

    let old_default = before.default_policy()?;
    let default = all.default_policy()?;
    // The policies to check, as (what the policy applies to, old policy, new policy).
    let mut policies =
        Vec::from_iter(is_new_default.then(|| ("the cluster".to_owned(), old_default.clone(), default.clone())));
    let tables = if is_new_default { all.tables().filter(|table| table.has_placement()).collect() } else { changed };
    for table in tables {
        let old = before.policy_of(table.id, &old_default)?.unwrap_or_else(|| old_default.clone());
        policies.extend(all.policy_of(table.id, &default)?.map(|new| (format!("table \"{}\"", table.name), old, new)));
    }

    if is_new_default {
        policies.extend(policies_of_other_databases(&all, &old_default, &default)?);
    }

    let system = system_policy(&default, policies.iter().map(|(_, _, new)| new));
    if system != default {
        let old = system_policy(&old_default, policies.iter().map(|(_, old, _)| old));
        policies.push(("the system tables, which have as many replicas as any table".to_owned(), old, system));
    }

    let stores = gateway.config().pd.stores().await?.into_iter();
    let stores = stores.filter(|status| !status.draining).filter_map(|status| status.store);
    let stays = |store: &Store| !matches!(store.state(), StoreState::Down | StoreState::Draining | StoreState::Removed);
    let stores = Vec::from_iter(stores.filter(stays));
    let Some((subject, reason)) =
        policies.iter().find_map(|(name, old, new)| Some((name, new_unsatisfiable_reason(old, new, &stores)?)))
    else {
        return Ok(());
    };
    Err(sql_error!(INVALID_PARAMETER_VALUE, "cannot place {subject}: {reason}")
        .with_hint("flaredb.stores shows the stores with their labels, flaredb.placement the policies in force."))
}

/// Returns whether a table has rows of its own that other sessions can read.
pub(crate) fn has_shared_rows(table: &TableDescriptor) -> bool {
    table.family.partitioned_by.is_none() && !table.is_temporary()
}

/// Returns the storage of `table` with the constraints that it must be placed by, if it has any. The descriptor may be
/// newer than the one in `catalog`.
pub fn constrained_storage(catalog: &CatalogSnapshot, table: &TableDescriptor) -> StorageConstraints {
    let constraints = catalog.constraints_of(table).filter(|_| has_shared_rows(table));
    StorageConstraints::from_iter(constraints.map(|constraints| (table.storage_id, constraints.to_owned())))
}

/// Places the transaction's own storage that the statement has made, or has given other constraints, since `before`.
/// Fails with 55000 if the stores are lacking.
pub async fn place_new_storage(
    gateway: &Arc<Gateway>,
    before: &CatalogSnapshot,
    pending: &PendingDdl,
) -> SqlResult<()> {
    let is_new = |table: &Table| before.table_with_storage(table.storage_id).is_none();
    let changed = pending.tables_since(before).filter(|table| is_new(table) || has_placement_changed(before, table));

    let mut storage = StorageConstraints::new();
    let mut made = Vec::new();
    for table in changed.flat_map(|table| pending.catalog.descendants(table.id)) {
        let constrained = constrained_storage(&pending.catalog, table);
        if constrained.is_empty() || !pending.unpublished.contains(&table.storage_id) {
            continue;
        }

        let old = before.by_id(table.id).filter(|old| old.storage_id == table.storage_id);
        if old.is_none() {
            made.push(table.storage_id);
        }
        if old.is_none_or(|old| constrained_storage(before, old) != constrained) {
            storage.extend(constrained);
        }
    }

    // Only this statement's storage is given up: after ROLLBACK TO, that of earlier ones may still be committed.
    let mut abandoned = AbandonedStorage { gateway, storage_ids: made };
    gateway.place_storage(storage).await?;
    abandoned.storage_ids.clear();
    Ok(())
}

/// Returns whether a statement sets or resets a table's constraints, even if it leaves them as they are.
pub fn names_constraints(statement: &Ddl) -> bool {
    let Ddl::AlterTable(alter) = statement else { return false };
    alter.actions.iter().any(|action| match action {
        AlterAction::Hint(Hint::Parameters(parameters)) => parameters.iter().any(|(name, _)| name == CONSTRAINTS),
        _ => false,
    })
}

/// The constraints that a transaction has given to existing rows. Its commit waits until they hold.
#[derive(Clone, Debug, Default)]
pub struct PendingMoves {
    /// Whether it has set the cluster's constraints.
    pub is_of_cluster: bool,
    /// Whether the statement that has set them is its own transaction.
    pub is_single: bool,
    table_ids: BTreeSet<u32>,
}

impl PendingMoves {
    /// Returns the rows to wait for once `catalog`, the transaction's own, is committed. `None` if there are none.
    pub fn goal(&self, catalog: &CatalogSnapshot) -> Option<Goal> {
        let of_cluster = catalog.cluster_constraints();
        let cluster = (self.is_of_cluster && !of_cluster.is_empty()).then(|| of_cluster.clone());

        let mut storage_ids = BTreeSet::new();
        for table in self.table_ids.iter().filter_map(|id| catalog.by_id(*id)) {
            if !catalog.declared_constraints(table).unwrap_or(&of_cluster).is_empty() {
                storage_ids.insert(table.storage_id);
            }
        }
        (cluster.is_some() || !storage_ids.is_empty()).then_some(Goal { cluster, storage_ids, holds_locks: false })
    }
}

/// Adds the existing tables whose constraints the statement has changed since `before` to the transaction's
/// [`PendingMoves`]. With `is_named` the unchanged ones count too, so that repeating a statement waits again. Fails
/// with 54000 for too many rules.
pub async fn note_moves(
    gateway: &Gateway,
    before: &CatalogSnapshot,
    pending: &mut PendingDdl,
    is_named: bool,
) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    pending.moves.is_of_cluster |= before.cluster_constraints() != catalog.cluster_constraints();

    let changed = pending.tables_since(before).filter(|table| is_named || has_placement_changed(before, table));
    let tables = Vec::from_iter(changed.flat_map(|table| catalog.with_partitions(table.id)));

    let mut storage = StorageConstraints::new();
    let mut constrained_ids = Vec::new();
    for table in tables.into_iter().filter(|table| has_shared_rows(table)) {
        let Some(old) = before.by_id(table.id) else { continue };
        let constraints = catalog.declared_constraints(table);
        if before.declared_constraints(old) != constraints {
            storage.extend(constraints.map(|constraints| (old.storage_id, constraints.to_owned())));
        } else if !is_named {
            continue;
        }
        pending.moves.table_ids.insert(table.id);
        if catalog.constraints_of(table).is_some() {
            constrained_ids.push(table.id);
        }
    }

    if !storage.is_empty() {
        let changed = catalog.with_placement_of(&gateway.known_catalog());
        gateway.check_rules_for(&changed, storage).await?;
    }
    delete_shared_statistics(gateway, &catalog, constrained_ids).await
}

/// Deletes the statistics that have values of these tables, but lie with the system tables: those of their ancestors'
/// columns, and the statistics objects of both. Like ANALYZE, it outlasts a rollback.
async fn delete_shared_statistics(gateway: &Gateway, catalog: &CatalogSnapshot, mut ids: Vec<u32>) -> SqlResult<()> {
    let mut keys = BTreeSet::new();
    while let Some(id) = ids.pop() {
        for object in objects_of(catalog, id) {
            keys.insert(store::statistics_key(store::OBJECT_STATISTICS, catalog.relation_id(object.id).into()));
        }

        let Some(table) = catalog.by_id(id) else { continue };
        for parent in table.family.parents.iter().filter_map(|parent| catalog.by_id(*parent)) {
            if keys.insert(store::statistics_key(store::COLUMN_STATISTICS, parent.storage_id)) {
                ids.push(parent.id);
            }
        }
    }
    if keys.is_empty() {
        return Ok(());
    }

    let txn = gateway.client().begin().await?;
    for key in keys {
        txn.delete(key)?;
    }
    store::commit(&txn).await?;
    Ok(())
}

/// Deletes storage and its notes when the wait for its placement fails or is cancelled.
struct AbandonedStorage<'a> {
    gateway: &'a Arc<Gateway>,
    storage_ids: Vec<u64>,
}

impl Drop for AbandonedStorage<'_> {
    fn drop(&mut self) {
        self.gateway.collect(std::mem::take(&mut self.storage_ids));
    }
}

/// Returns the policies of the other databases' tables under the cluster's old and new default, each with its subject.
fn policies_of_other_databases(
    catalog: &CatalogSnapshot,
    old_default: &PlacementPolicy,
    default: &PlacementPolicy,
) -> SqlResult<Vec<(String, PlacementPolicy, PlacementPolicy)>> {
    let mut policies = Vec::new();
    for database in catalog.databases_with(Feature::Placement).filter(|other| other.id != catalog.database_id()) {
        for parameters in catalog.placement_parameters_in(database.id) {
            let mut old = old_default.clone();
            let mut new = default.clone();
            for (name, value) in parameters {
                assign(&mut old, name, value)?;
                assign(&mut new, name, value)?;
            }
            policies.push((format!("a table in the database \"{}\"", database.name), old, new));
        }
    }
    Ok(policies)
}

/// Returns whether the table is new, or its placement parameters or parents have changed.
fn has_placement_changed(before: &CatalogSnapshot, table: &Table) -> bool {
    before.by_id(table.id).is_none_or(|old| {
        old.family.parents != table.family.parents || !old.placement_parameters().eq(table.placement_parameters())
    })
}

/// Returns why the stores cannot satisfy the changed policy, or `None` if they can.
fn new_unsatisfiable_reason(old: &PlacementPolicy, new: &PlacementPolicy, stores: &[Store]) -> Option<String> {
    fn if_changed<T: PartialEq + Clone + Default>(old: &T, new: &T) -> T {
        if old == new { T::default() } else { new.clone() }
    }

    if unsatisfiable_reason(old, stores).is_none() {
        return unsatisfiable_reason(new, stores);
    }

    let changed = PlacementPolicy {
        replicas: if_changed(&old.replicas, &new.replicas),
        constraints: if_changed(&old.constraints, &new.constraints),
        leader_preference: if_changed(&old.leader_preference, &new.leader_preference),
    };
    unsatisfiable_reason(&changed, stores)
}

/// Returns why the stores cannot satisfy a policy, or `None` if they can.
fn unsatisfiable_reason(policy: &PlacementPolicy, stores: &[Store]) -> Option<String> {
    let PlacementPolicy { replicas, constraints, leader_preference } = policy;
    let has = |store: &Store, (key, value): (&str, &str)| store.labels.get(key).is_some_and(|label| label == value);
    let mut labels = constraints.labels().chain(leader_preference.labels());
    if let Some((key, value)) = labels.find(|label| !stores.iter().any(|store| has(store, *label))) {
        return Some(format!("no store has the label {key}={value}"));
    }

    let allowed = Vec::from_iter(stores.iter().filter(|store| constraints.matches(&store.labels)));
    // A policy needs one matching store per replica. If it sets no replica count, `DEFAULT_REPLICAS` applies, except
    // that a cluster with fewer stores than that needs just one.
    let needed = replicas.unwrap_or(if stores.len() < DEFAULT_REPLICAS as usize { 1 } else { DEFAULT_REPLICAS });
    if allowed.len() < needed as usize {
        let which = if constraints.is_empty() { String::new() } else { format!(" matching {constraints}") };
        return Some(format!("{needed} replicas need {needed} stores{which}, and the cluster has {}", allowed.len()));
    }

    let can_lead = allowed.iter().any(|store| leader_preference.matches(&store.labels));
    if can_lead {
        return None;
    }
    let which = if constraints.is_empty() { String::new() } else { format!(" within the constraints {constraints}") };
    Some(format!("no store{which} matches the leader preference {leader_preference}"))
}
