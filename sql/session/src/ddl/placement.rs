//! Whether the stores can satisfy the placement policies that a statement has changed.

use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, SqlState},
    placement::{DEFAULT_REPLICAS, system_policy},
};
use prost::Message;
use proto::{
    placement::{PlacementPolicy, RULES_BYTES_MAX},
    wire::{Store, StoreState},
};

use super::Pending;
use crate::gateway::Gateway;

/// Checks what a statement has changed since `before`. 22023 for a policy that the stores cannot satisfy, 54000 for too many rules.
///
/// A table that only inherits its policy is not checked: CREATE TABLE works while stores are missing.
pub async fn check(gateway: &Gateway, before: &CatalogSnapshot, pending: &Pending, database: u32) -> SqlResult<()> {
    let is_new_default = before.roles().placement != pending.catalog.roles().placement;
    let changed = pending.tables_since(before).filter(|table| is_placed_anew(before, table));
    let below = changed.flat_map(|table| pending.catalog.descendants(table.id));
    let changed = Vec::from_iter(below.filter(|table| table.has_placement()));
    if changed.is_empty() && !is_new_default {
        return Ok(());
    }
    let all = pending.changes.stored(database).applied_to(&gateway.known_catalog());
    if all.placement_rules()?.encoded_len() > RULES_BYTES_MAX {
        let message = format!("the placement rules of all tables would take more than {RULES_BYTES_MAX} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let default = all.default_policy()?;
    let mut policies = Vec::from_iter(is_new_default.then(|| ("the cluster".to_owned(), default.clone())));
    let tables = if is_new_default { all.tables().filter(|table| table.has_placement()).collect() } else { changed };
    for table in tables {
        policies.extend(all.policy_of(table.id, &default)?.map(|policy| (format!("table \"{}\"", table.name), policy)));
    }
    let system = system_policy(&default, policies.iter().map(|(_, policy)| policy));
    if system != default {
        policies.push(("the system tables, which have as many replicas as any table".to_owned(), system));
    }
    let stores = gateway.config().pd.stores().await?.into_iter().filter_map(|status| status.store);
    let stays = |store: &Store| !matches!(store.state(), StoreState::Down | StoreState::Draining | StoreState::Removed);
    let stores = Vec::from_iter(stores.filter(stays));
    let Some((subject, reason)) = policies.iter().find_map(|(name, policy)| Some((name, obstacle(policy, &stores)?)))
    else {
        return Ok(());
    };
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, format!("cannot place {subject}: {reason}"))
        .with_hint("flaredb.stores shows the stores with their labels, flaredb.placement the policies in force."))
}

/// The table has other parameters or other parents than before.
fn is_placed_anew(before: &CatalogSnapshot, table: &Table) -> bool {
    before.by_id(table.id).is_none_or(|old| {
        old.family.parents != table.family.parents || !old.placement_parameters().eq(table.placement_parameters())
    })
}

/// Why the stores cannot satisfy a policy.
fn obstacle(policy: &PlacementPolicy, stores: &[Store]) -> Option<String> {
    let PlacementPolicy { replicas, constraints, leader_preference } = policy;
    let has = |store: &Store, (key, value): (&str, &str)| store.labels.get(key).is_some_and(|own| own == value);
    let mut labels = constraints.labels().chain(leader_preference.labels());
    if let Some((key, value)) = labels.find(|label| !stores.iter().any(|store| has(store, *label))) {
        return Some(format!("no store has the label {key}={value}"));
    }
    let allowed = Vec::from_iter(stores.iter().filter(|store| constraints.matches(&store.labels)));
    // Without a number, a cluster with fewer stores than the default keeps one replica.
    let needed = replicas.unwrap_or(if stores.len() < DEFAULT_REPLICAS as usize { 1 } else { DEFAULT_REPLICAS });
    if allowed.len() < needed as usize {
        let which = if constraints.is_empty() { String::new() } else { format!(" matching {constraints}") };
        return Some(format!("{needed} replicas need {needed} stores{which}, and the cluster has {}", allowed.len()));
    }
    let can_lead = allowed.iter().any(|store| leader_preference.matches(&store.labels));
    let which = if constraints.is_empty() { String::new() } else { format!(" within the constraints {constraints}") };
    (!can_lead).then(|| format!("no store{which} matches the leader preference {leader_preference}"))
}
