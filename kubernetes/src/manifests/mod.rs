//! The objects that a cluster consists of. Pure logic, without I/O.

mod network;
mod pods;
mod workloads;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};

pub use self::{
    network::{client_service, disruption_budget, network_policy, nodes_service, pod_monitor, pod_monitor_kind},
    pods::BACKUP_KEY_FILE,
    workloads::{proxies, restore_job, stateful_set},
};
use crate::{
    names::{INSTANCE_LABEL, Labels, MANAGER, MANAGER_LABEL},
    resource::FlareCluster,
};

/// The label `app.kubernetes.io/name` of the proxies.
pub const PROXY: &str = "flaredb-proxy";

/// What the objects depend on beside the resource.
pub struct Environment {
    /// The labels that select the nodes' pods.
    pub selector: Labels,
    /// The operator's own image.
    pub operator_image: String,
    /// The address that means all of a pod's addresses.
    pub any_address: &'static str,
}

impl Environment {
    /// The selector of an `existing` StatefulSet cannot change.
    pub fn new(cluster: &FlareCluster, existing: Option<&StatefulSet>, operator_image: &str, has_ipv6: bool) -> Self {
        let selector = existing.and_then(|set| set.spec.as_ref()?.selector.match_labels.clone());
        Environment {
            selector: selector.unwrap_or_else(|| cluster.labels_of("flaredb")),
            operator_image: operator_image.to_owned(),
            // That also accepts IPv4, but a kernel without IPv6 refuses it.
            any_address: if has_ipv6 { "[::]" } else { "0.0.0.0" },
        }
    }
}

/// Returns the metadata of an object that is deleted with the `cluster`.
pub fn metadata(cluster: &FlareCluster, name: &str) -> Value {
    json!({
        "name": name,
        "labels": {INSTANCE_LABEL: cluster.name_any(), MANAGER_LABEL: MANAGER},
        "ownerReferences": [cluster.controller_owner_ref(&())],
    })
}

/// Returns the ConfigMap of [`FlareCluster::restore_marker`].
pub fn restore_marker(cluster: &FlareCluster) -> Value {
    let mut metadata = metadata(cluster, &cluster.restore_marker());
    metadata["ownerReferences"] = json!([]);
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
}

/// Returns a whole object of the `cluster`. `kind` is its API version and its kind.
fn object(cluster: &FlareCluster, (version, kind): (&str, &str), name: &str, spec: Value) -> Value {
    json!({"apiVersion": version, "kind": kind, "metadata": metadata(cluster, name), "spec": spec})
}
