//! Placement parameters of tables and of the cluster, and the replica placement rules for PD that follow from them.
//! Pure logic, without I/O.
//!
//! A table inherits each parameter that it does not set from its partitioned ancestors, and finally from the cluster.
//! The rules of tables are computed from the catalog, so they commit and roll back with the DDL that changes them.
//!
//! Constraints say where rows may lie, so they reach further than the other parameters. They also cover the records of a
//! table's statistics that have values of its rows, and [storage outside of the catalog](crate::store::placement_notes).

use std::collections::BTreeMap;

use prost::Message;
use proto::{
    KeyRange,
    keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, table_prefix, table_range},
    placement::{PlacementPolicy, RULES_FORMAT},
    wire,
};

pub use crate::configuration::placement::{CONSTRAINTS, PARAMETERS, assign, canonical};
use crate::{
    CatalogSnapshot, TableDescriptor,
    annotation::AnnotationKind,
    error::SqlResult,
    statistics_keys::{COLUMN_STATISTICS, SAMPLES, statistics_key},
    summary::PlacedTables,
};

/// The number of replicas per region if no policy sets one.
pub const DEFAULT_REPLICAS: u32 = 3;

/// The canonical text of the constraints of some storage, by storage id.
pub type StorageConstraints = BTreeMap<u64, String>;

/// The constraints in which one catalog differs from another.
#[derive(Clone, PartialEq, Message)]
pub struct ConstraintChanges {
    /// The cluster's new constraints, if they differ.
    #[prost(string, optional, tag = "1")]
    pub cluster: Option<String>,
    /// The new constraints of storage, by storage id.
    #[prost(btree_map = "uint64, string", tag = "2")]
    pub storage: BTreeMap<u64, String>,
}

impl ConstraintChanges {
    /// Returns whether no constraints differ.
    pub fn is_empty(&self) -> bool {
        self.cluster.is_none() && self.storage.is_empty()
    }
}

/// What the placement rules depend on beside the catalog; see [`crate::store::placement_notes`].
#[derive(Clone, Debug, Default)]
pub struct PlacementNotes {
    /// The constraints of the storage that no table of the catalog has.
    pub storage: StorageConstraints,
    /// For the storage that a table had before a TRUNCATE or a rewrite: that table's last storage.
    pub successors: BTreeMap<u64, u64>,
    /// The constraints that the next catalog will have. They go before those of the present one.
    pub incoming: ConstraintChanges,
}

impl TableDescriptor {
    /// The placement parameters that the table itself sets, with their values.
    pub fn placement_parameters(&self) -> impl Iterator<Item = (&'static str, &str)> {
        (0..).zip(PARAMETERS).filter_map(|(part, name)| Some((name, self.annotation(AnnotationKind::Placement, part)?)))
    }

    /// Whether the table itself sets a placement parameter.
    pub fn has_placement(&self) -> bool {
        self.placement_parameters().next().is_some()
    }

    /// Sets a placement parameter of the table, or resets it if `value` is `None`. Returns `false` if `name` is not a
    /// placement parameter. Fails with 22023 for an invalid value.
    pub fn set_placement(&mut self, name: &str, value: Option<&str>) -> SqlResult<bool> {
        let Some((part, _)) = (0..).zip(PARAMETERS).find(|(_, candidate)| *candidate == name) else { return Ok(false) };
        self.annotate(AnnotationKind::Placement, part, value.map(|value| canonical(name, value)).transpose()?);
        Ok(true)
    }
}

impl PlacedTables {
    /// Returns the storage of these tables with their constraints, if they have any.
    pub(crate) fn storage_constraints(&self) -> impl Iterator<Item = (u64, String)> {
        let constraints = self.parameters.get(CONSTRAINTS);
        self.storage_ids.iter().filter_map(move |id| Some((*id, constraints?.clone())))
    }
}

impl CatalogSnapshot {
    /// Whether the cluster or a committed table of any database sets a placement parameter.
    pub fn has_placement(&self) -> bool {
        self.configuration().has_placement() || self.cluster.summaries.placement().next().is_some()
    }

    /// Returns the cluster's default placement policy. Fails with 22023 for a stored value unknown to this FlareDB
    /// version.
    pub fn default_policy(&self) -> SqlResult<PlacementPolicy> {
        self.configuration().placement().cloned()
    }

    /// Returns a table's placement policy, with unset parameters taken from the cluster's `default`. `None` if neither
    /// the table nor a partitioned ancestor sets a parameter. Fails with 22023 for a stored value unknown to this
    /// FlareDB version.
    pub fn policy_of(&self, table: u32, default: &PlacementPolicy) -> SqlResult<Option<PlacementPolicy>> {
        let setters = Vec::from_iter(self.upwards(table).filter(|table| table.has_placement()));
        if setters.is_empty() {
            return Ok(None);
        }
        let mut policy = default.clone();
        for (name, value) in setters.iter().rev().flat_map(|table| table.placement_parameters()) {
            assign(&mut policy, name, value)?;
        }
        Ok(Some(policy))
    }

    /// Returns the cluster's constraints. They are empty if it has none.
    pub fn cluster_constraints(&self) -> String {
        self.configuration().placement().map(|policy| policy.constraints.to_string()).unwrap_or_default()
    }

    /// Returns the constraints that `table` sets or inherits from a partitioned table. The descriptor may be newer than
    /// the one in this catalog.
    pub fn declared_constraints<'a>(&'a self, table: &'a TableDescriptor) -> Option<&'a str> {
        let own = |table: &'a TableDescriptor| table.placement_parameters().find(|(name, _)| *name == CONSTRAINTS);
        let (_, constraints) = own(table).or_else(|| self.upwards(table.id).skip(1).find_map(|parent| own(parent)))?;
        Some(constraints)
    }

    /// Returns the [declared constraints](Self::declared_constraints) of `table`, unless they are the cluster's.
    pub fn constraints_of<'a>(&'a self, table: &'a TableDescriptor) -> Option<&'a str> {
        self.declared_constraints(table).filter(|constraints| *constraints != self.cluster_constraints())
    }

    /// Returns the constraints of the committed tables of all databases that set or inherit some.
    pub(crate) fn storage_constraints(&self) -> StorageConstraints {
        self.cluster.summaries.placement().flat_map(PlacedTables::storage_constraints).collect()
    }

    /// Returns the constraints that are new since the catalog `old`. Storage that has lost its own gets the cluster's,
    /// also if it was dropped.
    pub fn constraint_changes_since(&self, old: &CatalogSnapshot) -> ConstraintChanges {
        let of_cluster = self.cluster_constraints();
        let before = old.storage_constraints();

        let mut storage = self.storage_constraints();
        for storage_id in before.keys() {
            storage.entry(*storage_id).or_insert_with(|| of_cluster.clone());
        }
        storage.retain(|storage_id, constraints| before.get(storage_id) != Some(&*constraints));

        let cluster = (of_cluster != old.cluster_constraints()).then_some(of_cluster);
        ConstraintChanges { cluster, storage }
    }

    /// Returns the replica placement rules to send to the placement driver (PD). The first rule covers PD's own keys and
    /// the system tables. Fails with 22023 for a stored value that this FlareDB version does not know.
    pub fn placement_rules(&self, notes: &PlacementNotes) -> SqlResult<wire::PlacementRules> {
        let mut default = self.default_policy()?;
        if let Some(constraints) = &notes.incoming.cluster {
            assign(&mut default, CONSTRAINTS, constraints)?;
        }

        let mut policies = BTreeMap::new();
        for (storage_id, constraints) in &notes.storage {
            let mut policy = default.clone();
            assign(&mut policy, CONSTRAINTS, constraints)?;
            policies.insert(*storage_id, policy);
        }

        let mut of_tables = Vec::new();
        for tables in self.cluster.summaries.placement() {
            let mut policy = default.clone();
            for (name, value) in &tables.parameters {
                assign(&mut policy, name, value)?;
            }
            policies.extend(tables.storage_ids.iter().map(|id| (*id, policy.clone())));
            of_tables.push(policy);
        }

        for (storage_id, constraints) in &notes.incoming.storage {
            assign(policies.entry(*storage_id).or_insert_with(|| default.clone()), CONSTRAINTS, constraints)?;
        }
        for (former, successor) in &notes.successors {
            let constraints = policies.get(successor).map(|policy| policy.constraints.clone());
            match constraints.filter(|constraints| *constraints != default.constraints) {
                Some(constraints) => policies.insert(*former, PlacementPolicy { constraints, ..default.clone() }),
                None => policies.remove(former),
            };
        }

        let mut ranges = BTreeMap::<&PlacementPolicy, Vec<wire::KeyRange>>::new();
        let mut exempt_system_keys = Vec::new();
        for (storage_id, policy) in &policies {
            let [rows, statistics @ ..] = constrained_ranges(*storage_id);
            let keys = ranges.entry(policy).or_default();
            keys.push((&rows).into());
            if policy.constraints != default.constraints {
                keys.extend(statistics.iter().map(wire::KeyRange::from));
                exempt_system_keys.extend(statistics);
            }
        }

        let system = system_policy(&default, of_tables.iter());
        let all = [(&system, system_keys_without(exempt_system_keys))].into_iter().chain(ranges);
        let rules = all.map(|(policy, ranges)| wire::PlacementRule { policy: Some(policy.into()), ranges });
        Ok(wire::PlacementRules {
            format: RULES_FORMAT,
            catalog_version: self.version,
            default_policy: Some((&default).into()),
            rules: rules.collect(),
            ..wire::PlacementRules::default()
        })
    }
}

/// Returns the keys that hold values of a storage's rows: first its own, then those of its statistics.
pub fn constrained_ranges(storage_id: u64) -> [KeyRange; 3] {
    let record = |index| KeyRange::new(statistics_key(index, storage_id), statistics_key(index, storage_id + 1));
    [table_range(SQL_KEYSPACE, storage_id), record(SAMPLES), record(COLUMN_STATISTICS)]
}

/// Returns PD's own keys and those of the system tables, except for the disjoint ranges `exempt` among them.
fn system_keys_without(mut exempt: Vec<KeyRange>) -> Vec<wire::KeyRange> {
    exempt.sort_by(|a, b| a.start.cmp(&b.start));

    let mut ranges = Vec::new();
    let mut rest = KeyRange::new("", table_prefix(SQL_KEYSPACE, FIRST_USER_TABLE));
    for KeyRange { start, end } in exempt {
        if rest.start < start {
            ranges.push((&KeyRange::new(rest.start, start)).into());
        }
        rest.start = end;
    }
    ranges.push((&rest).into());
    ranges
}

/// Returns the placement policy for the system tables and PD's own data. No table can be read without them, so they get
/// the cluster's default policy with at least as many replicas as any table has.
pub fn system_policy<'a>(
    default: &PlacementPolicy,
    tables: impl Iterator<Item = &'a PlacementPolicy>,
) -> PlacementPolicy {
    let most = tables.filter_map(|policy| policy.replicas).filter(|replicas| *replicas > DEFAULT_REPLICAS).max();
    PlacementPolicy { replicas: most.max(default.replicas), ..default.clone() }
}
