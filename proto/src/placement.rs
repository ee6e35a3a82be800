//! Placement policies: how many replicas a key range has, on which stores, and where its leaders are.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    str::FromStr,
};

use crate::{Malformed, wire};

/// The format of [`wire::PlacementRules`] that this version writes and reads.
pub const RULES_FORMAT: u32 = 1;
/// Maximum size of the encoded [`wire::PlacementRules`], in bytes, because PD stores them in one record. Each table
/// with a placement policy adds about 22 bytes, and one with constraints up to 200.
pub const RULES_BYTES_MAX: usize = 4 << 20;
/// The violation of a region that PD has yet to split where the policy changes.
pub const MIXED_POLICIES: &str = "its keys have different policies";
/// The violation of a region whose leader has not reported it to the present PD.
pub const UNREPORTED: &str = "not reported to this PD yet";
/// The violation of a region with a move or a merge that began before its policy was set, and that breaks it.
pub const OUTDATED_OPERATOR: &str = "a change against its policy is still running";
/// The rule of the operators that move a replica into its constraints.
pub const CONSTRAINTS_RULE: &str = "constraints";
/// The most tables in a gateway's report of its loads, about 50 kB. A gateway that uses more reports the busiest.
pub const REPORTED_TABLES_MAX: usize = 2_048;
/// A written row counts as this many accesses in a table's load, because each replica logs and applies it.
pub const WRITE_ACCESSES: u64 = 4;

/// Returns whether a [`LabelSelector`] can name `word` as a label's key or value.
pub fn is_label_word(word: &str) -> bool {
    !word.is_empty() && word.chars().all(|letter| letter.is_alphanumeric() || "-_.:/".contains(letter))
}

/// Returns a store's labels, with those apart that release 0.2 has joined: it reads `zone=a,rack=1` in a config file as
/// the one zone `a,rack=1`.
pub fn separate_labels(labels: &HashMap<String, String>) -> HashMap<String, String> {
    let mut separate = BTreeMap::new();
    for (key, value) in BTreeMap::from_iter(labels) {
        let text = format!("{key}={value}");
        let pairs = text.split(',').filter_map(|label| label.split_once('='));
        separate.extend(pairs.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())));
    }
    separate.into_iter().collect()
}

/// A condition on the labels of a store, written `zone=a,zone=b,rack=7`.
///
/// A store matches if it has one of the listed values for each listed key. Every store matches the empty selector.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LabelSelector(BTreeMap<String, BTreeSet<String>>);

impl LabelSelector {
    /// Returns whether the selector names no label, and so matches every store.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a store with these labels satisfies the selector.
    pub fn matches(&self, labels: &HashMap<String, String>) -> bool {
        self.0.iter().all(|(key, values)| labels.get(key).is_some_and(|value| values.contains(value)))
    }

    /// The selector's key-value pairs, sorted.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(|(key, values)| values.iter().map(move |value| (key.as_str(), value.as_str())))
    }
}

impl FromStr for LabelSelector {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let mut selector = LabelSelector::default();
        if text.trim().is_empty() {
            return Ok(selector);
        }

        for label in text.split(',') {
            let pair = label.split_once('=').map(|(key, value)| (key.trim(), value.trim()));
            let (key, value) = pair
                .filter(|(key, value)| is_label_word(key) && is_label_word(value))
                .ok_or(Malformed("a label selector that is no list of key=value"))?;
            selector.0.entry(key.to_owned()).or_default().insert(value.to_owned());
        }
        Ok(selector)
    }
}

impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.labels().map(|(key, value)| format!("{key}={value}"))).join(","))
    }
}

/// Where the replicas and the leader of a region belong. The default leaves all choices to PD.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlacementPolicy {
    /// The number of voters. `None`: PD's default, or fewer in a cluster with fewer stores.
    pub replicas: Option<u32>,
    /// The stores that may hold replicas.
    pub constraints: LabelSelector,
    /// The stores that should hold the leader, as long as one of them can lead.
    pub leader_preference: LabelSelector,
}

impl From<&PlacementPolicy> for wire::PlacementPolicy {
    fn from(policy: &PlacementPolicy) -> Self {
        wire::PlacementPolicy {
            replicas: policy.replicas.unwrap_or(0),
            constraints: policy.constraints.to_string(),
            leader_preference: policy.leader_preference.to_string(),
        }
    }
}

impl TryFrom<&wire::PlacementPolicy> for PlacementPolicy {
    type Error = Malformed;

    fn try_from(policy: &wire::PlacementPolicy) -> Result<Self, Malformed> {
        Ok(PlacementPolicy {
            replicas: Some(policy.replicas).filter(|replicas| *replicas != 0),
            constraints: policy.constraints.parse()?,
            leader_preference: policy.leader_preference.parse()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_one_key_are_alternatives_and_all_keys_must_match() {
        let selector: LabelSelector = " zone=b, rack = 7,zone=a".parse().unwrap();
        assert_eq!(selector.to_string(), "rack=7,zone=a,zone=b");
        let matches = |labels: &[(&str, &str)]| {
            selector.matches(&labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect())
        };
        assert!(matches(&[("zone", "a"), ("rack", "7")]) && matches(&[("zone", "b"), ("rack", "7"), ("host", "x")]));
        assert!(!matches(&[("zone", "a")]) && !matches(&[("zone", "c"), ("rack", "7")]));
        assert!("".parse::<LabelSelector>().unwrap().matches(&HashMap::new()));
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["zone", "zone=", "=a", "zone=a,", "zone=a=b", "zone=a b", "zone=\"a\""] {
            assert!(text.parse::<LabelSelector>().is_err(), "{text}");
        }
    }
}
