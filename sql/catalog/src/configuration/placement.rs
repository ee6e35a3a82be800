//! The placement parameters, which the cluster and its tables have in common. Pure logic, without I/O.

use std::collections::BTreeMap;

use proto::placement::{LabelSelector, PlacementPolicy};

use super::invalid_value_error;
use crate::error::{SqlResult, sql_error};

/// The names of the replica placement parameters. A table stores each one in an annotation, under the name's position in
/// this array.
pub const PARAMETERS: [&str; 3] = ["replicas", CONSTRAINTS, "leader_preference"];
/// The name of the parameter that says which stores may hold replicas.
pub const CONSTRAINTS: &str = "constraints";

/// Sets one parameter of a policy, and returns the value's canonical text. Fails with 22023 for an invalid name or
/// value.
pub fn assign(policy: &mut PlacementPolicy, name: &str, value: &str) -> SqlResult<String> {
    let invalid = |detail: &str| invalid_value_error(name, value).with_detail(detail.to_owned());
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
        CONSTRAINTS => select(&mut policy.constraints),
        "leader_preference" => select(&mut policy.leader_preference),
        _ => Err(sql_error!(INVALID_PARAMETER_VALUE, "unrecognized parameter \"{name}\"")),
    }
}

/// Returns the canonical text of a placement parameter's value. Fails with 22023 for an invalid name or value.
pub fn canonical(name: &str, value: &str) -> SqlResult<String> {
    assign(&mut PlacementPolicy::default(), name, value)
}

/// Returns the policy that the placement parameters among `parameters` describe.
pub(super) fn policy_of(parameters: &BTreeMap<String, String>) -> SqlResult<PlacementPolicy> {
    let mut policy = PlacementPolicy::default();
    for name in PARAMETERS {
        if let Some(value) = parameters.get(name) {
            assign(&mut policy, name, value)?;
        }
    }
    Ok(policy)
}
