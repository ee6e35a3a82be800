//! The placement policy of every key, as gateways derive it from the SQL catalog.
//!
//! ```text
//!   keys   │ system: 5 replicas │ default │ table 104: zone=a │ default │
//!          ""                   └─ a border between two policies: regions are split there, and never merged across it
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::{
    KeyRange, Malformed,
    placement::{PlacementPolicy, RULES_FORMAT},
    settings::ClusterSettings,
    wire,
};

/// The position of a policy in [`PlacementRules::policies`].
pub type PolicyId = usize;

/// Maps every key to its placement policy: the replica count, and the stores that may hold and lead its region.
#[derive(Clone, Debug, PartialEq)]
pub struct PlacementRules {
    /// The catalog version that the rules were derived from.
    pub catalog_version: u64,
    /// The settings that ALTER SYSTEM has set in this catalog version.
    pub settings: ClusterSettings,
    /// All distinct policies; the default is the first.
    policies: Vec<PlacementPolicy>,
    /// The keys at which the policy changes, in key order, each with the policy that applies from there on. The first
    /// key is empty.
    boundaries: Vec<(Bytes, PolicyId)>,
}

impl Default for PlacementRules {
    fn default() -> Self {
        PlacementRules {
            catalog_version: 0,
            settings: ClusterSettings::default(),
            policies: vec![PlacementPolicy::default()],
            boundaries: vec![(Bytes::new(), 0)],
        }
    }
}

impl PlacementRules {
    /// Returns all distinct placement policies, indexed by `PolicyId`. The default policy is the first.
    pub fn policies(&self) -> &[PlacementPolicy] {
        &self.policies
    }

    /// The policy of a key.
    pub fn policy_at(&self, key: &[u8]) -> PolicyId {
        self.boundaries[self.first_index_after(key) - 1].1
    }

    /// The keys inside a range at which the policy changes, in order.
    pub fn borders_in<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Bytes> {
        let behind = self.boundaries[self.first_index_after(&range.start)..].iter().map(|(start, _)| start);
        behind.take_while(|start| range.contains(start))
    }

    fn first_index_after(&self, key: &[u8]) -> usize {
        self.boundaries.partition_point(|(start, _)| **start <= *key)
    }

    fn push(&mut self, start: Bytes, policy: PolicyId) {
        self.boundaries.pop_if(|(last, _)| *last == start);
        if self.boundaries.last().is_none_or(|(_, last)| *last != policy) {
            self.boundaries.push((start, policy));
        }
    }
}

impl TryFrom<&wire::PlacementRules> for PlacementRules {
    type Error = Malformed;

    fn try_from(message: &wire::PlacementRules) -> Result<Self, Malformed> {
        if message.format != RULES_FORMAT {
            return Err(Malformed("placement rules of an unknown format"));
        }

        let read = |policy: Option<&wire::PlacementPolicy>| policy.map_or(Ok(Default::default()), TryFrom::try_from);
        let default: PlacementPolicy = read(message.default_policy.as_ref())?;
        let mut ids = BTreeMap::from([(default.clone(), 0)]);
        let mut policies = vec![default];
        let mut ranges = Vec::new();
        for rule in &message.rules {
            let id = *ids.entry(read(rule.policy.as_ref())?).or_insert_with_key(|policy| {
                policies.push(policy.clone());
                policies.len() - 1
            });
            ranges.extend(rule.ranges.iter().map(|range| (KeyRange::from(range.clone()), id)));
        }
        ranges.sort_by(|(a, _), (b, _)| a.start.cmp(&b.start));

        let gc_retention_ms = Some(message.gc_retention_ms).filter(|ms| *ms != 0);
        let settings = ClusterSettings { gc_retention_ms, ..message.settings.unwrap_or_default() };
        let mut rules =
            PlacementRules { catalog_version: message.catalog_version, settings, policies, ..Self::default() };
        let mut covered = Bytes::new();
        for (range, id) in ranges {
            if range.start < covered || range.end <= range.start {
                return Err(Malformed("placement rules with empty, unbounded or overlapping ranges"));
            }
            covered = range.end.clone();
            rules.push(range.start, id);
            rules.push(range.end, 0);
        }
        Ok(rules)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(ranges: &[(&'static str, &'static str, u32)]) -> Result<PlacementRules, Malformed> {
        let rule = |&(start, end, replicas): &(&'static str, &'static str, u32)| wire::PlacementRule {
            policy: Some(wire::PlacementPolicy { replicas, ..Default::default() }),
            ranges: vec![(&KeyRange::new(start, end)).into()],
        };
        let rules = ranges.iter().map(rule).collect();
        PlacementRules::try_from(&wire::PlacementRules { format: RULES_FORMAT, rules, ..Default::default() })
    }

    #[test]
    fn a_border_lies_only_between_different_policies() {
        let rules = rules(&[("m", "p", 5), ("", "c", 5), ("k", "m", 5), ("p", "r", 3), ("t", "v", 0)]).unwrap();
        let borders = |start, end| Vec::from_iter(rules.borders_in(&KeyRange::new(start, end)).cloned());
        assert_eq!(borders("", ""), ["c", "k", "p", "r"]);
        assert!(borders("k", "p").is_empty());
        let replicas = |key: &str| rules.policies()[rules.policy_at(key.as_bytes())].replicas;
        assert_eq!(["", "c", "k", "oz", "p", "u"].map(replicas), [Some(5), None, Some(5), Some(5), Some(3), None]);
    }

    #[test]
    fn bad_ranges_and_formats_are_refused() {
        assert!(rules(&[("a", "c", 5), ("b", "d", 3)]).is_err());
        assert!(rules(&[("b", "a", 5)]).is_err() && rules(&[("a", "", 5)]).is_err());
        assert!(PlacementRules::try_from(&wire::PlacementRules::default()).is_err());
    }
}
