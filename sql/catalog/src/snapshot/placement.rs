//! Placement parameters of tables and of the cluster, and the replica placement rules for PD that follow from them.
//! Pure logic, without I/O.
//!
//! A table inherits each parameter that it does not set from its partitioned ancestors, and finally from the cluster.
//! The rules are computed from the catalog alone, so they commit and roll back with the DDL that changes them.

use std::collections::BTreeMap;

use proto::{
    KeyRange,
    keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, table_prefix, table_range},
    placement::{LabelSelector, PlacementPolicy, RULES_FORMAT},
    wire,
};

use crate::{
    CatalogSnapshot, TableDescriptor,
    annotation::AnnotationKind,
    error::{SqlError, SqlResult, SqlState},
};

/// The names of the replica placement parameters. A table stores each one in an [`AnnotationKind::Placement`]
/// annotation, under the name's position in this array.
pub const PARAMETERS: [&str; 3] = ["replicas", "constraints", "leader_preference"];
/// The number of replicas per region if no policy sets one.
pub const DEFAULT_REPLICAS: u32 = 3;

/// Sets one parameter of a policy, and returns the value's canonical text. Fails with 22023 for an invalid name or
/// value.
pub fn assign(policy: &mut PlacementPolicy, name: &str, value: &str) -> SqlResult<String> {
    let invalid = |detail: &str| {
        let message = format!("invalid value for parameter \"{name}\": \"{value}\"");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).with_detail(detail.to_owned())
    };
    let select = |selector: &mut LabelSelector| {
        *selector = value.parse().map_err(|_| invalid("Valid values are lists of labels, such as zone=a,zone=b."))?;
        Ok(selector.to_string())
    };

    match name {
        "replicas" => {
            let replicas = value.trim().parse().ok().filter(|replicas| matches!(replicas, 3 | 5));
            let replicas = replicas.ok_or_else(|| invalid("Valid values are 3 and 5."))?;
            Ok(policy.replicas.insert(replicas).to_string())
        }
        "constraints" => select(&mut policy.constraints),
        "leader_preference" => select(&mut policy.leader_preference),
        _ => Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized parameter \"{name}\""))),
    }
}

/// Returns the canonical text of a placement parameter's value. Fails with 22023 for an invalid name or value.
pub fn canonical(name: &str, value: &str) -> SqlResult<String> {
    assign(&mut PlacementPolicy::default(), name, value)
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

impl CatalogSnapshot {
    /// Whether the cluster or a committed table of any database sets a placement parameter.
    pub fn has_placement(&self) -> bool {
        !self.roles().placement.is_empty() || self.cluster.summaries.placement().next().is_some()
    }

    /// Returns the cluster's default placement policy. Fails with 22023 for a stored value unknown to this FlareDB
    /// version.
    pub fn default_policy(&self) -> SqlResult<PlacementPolicy> {
        let mut policy = PlacementPolicy::default();
        self.roles().placement.iter().try_for_each(|(name, value)| assign(&mut policy, name, value).map(drop))?;
        Ok(policy)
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

    /// Returns the replica placement rules to send to the placement driver (PD). The first rule covers PD's own keys
    /// and the system tables. Fails with 22023 for a stored value that this FlareDB version does not know.
    pub fn placement_rules(&self) -> SqlResult<wire::PlacementRules> {
        let default = self.default_policy()?;
        let mut ranges = BTreeMap::<PlacementPolicy, Vec<wire::KeyRange>>::new();
        for tables in self.cluster.summaries.placement() {
            let mut policy = default.clone();
            for (name, value) in &tables.parameters {
                assign(&mut policy, name, value)?;
            }
            let keys = tables.storage_ids.iter().map(|id| wire::KeyRange::from(&table_range(SQL_KEYSPACE, *id)));
            ranges.entry(policy).or_default().extend(keys);
        }

        let system = system_policy(&default, ranges.keys());
        let system_keys = KeyRange::new("", table_prefix(SQL_KEYSPACE, FIRST_USER_TABLE));
        let all = [(system, vec![(&system_keys).into()])].into_iter().chain(ranges);
        let rules = all.map(|(policy, ranges)| wire::PlacementRule { policy: Some((&policy).into()), ranges });
        Ok(wire::PlacementRules {
            format: RULES_FORMAT,
            catalog_version: self.version,
            default_policy: Some((&default).into()),
            rules: rules.collect(),
            ..wire::PlacementRules::default()
        })
    }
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
