//! The Services, and the objects that say who may reach, evict and scrape the pods.

use kube::{
    ResourceExt,
    api::{ApiResource, GroupVersionKind},
};
use serde_json::{Value, json};

use super::object;
use crate::{
    names::{CLUSTER_LABEL, GRPC_PORT, HTTP_PORT, Holder, Labels, MANAGER, NAME_LABEL, SQL_PORT},
    resource::FlareCluster,
};

fn port(name: &str, number: u16) -> Value {
    json!({"name": name, "port": number, "targetPort": name})
}

/// Returns the Service that gives each node its name. Nodes must find each other before any of them is ready.
pub fn nodes_service(cluster: &FlareCluster, selector: &Labels) -> Value {
    let ports = [port("grpc", GRPC_PORT), port("http", HTTP_PORT)];
    let spec = json!({"clusterIP": "None", "publishNotReadyAddresses": true, "selector": selector, "ports": ports});
    object(cluster, ("v1", "Service"), &cluster.name_of("nodes"), spec)
}

/// Returns the Service that leads SQL clients to the ready pods of `selector`.
pub fn client_service(cluster: &FlareCluster, selector: &Labels) -> Value {
    let wanted = &cluster.spec.service;
    let spec = json!({"type": wanted.r#type, "selector": selector, "ports": [port("sql", SQL_PORT)]});
    let mut service = object(cluster, ("v1", "Service"), &cluster.name_any(), spec);
    service["metadata"]["annotations"] = json!(wanted.annotations);
    service
}

/// Returns the budget `name`, which lets one pod of `selector` be evicted, or none.
pub fn disruption_budget(cluster: &FlareCluster, name: &str, selector: &Labels, allows_eviction: bool) -> Value {
    let spec = json!({"maxUnavailable": u8::from(allows_eviction), "selector": {"matchLabels": selector}});
    object(cluster, ("policy/v1", "PodDisruptionBudget"), name, spec)
}

/// Returns the policy that closes the gRPC port. Policies add up, so it leaves the other ports open only if no other
/// policy `is_guarding` the nodes.
pub fn network_policy(cluster: &FlareCluster, selector: &Labels, is_guarding: bool) -> Value {
    let own_labels = [json!(selector), json!({CLUSTER_LABEL: cluster.name_any()}), json!({NAME_LABEL: MANAGER})];
    let mut rules = vec![json!({"from": own_labels.map(|labels| json!({"podSelector": {"matchLabels": labels}}))})];
    let others = &cluster.spec.network_policy.grpc_from;
    if !others.is_empty() {
        rules.push(json!({"ports": [{"port": GRPC_PORT}], "from": others}));
    }
    if !is_guarding {
        // All of them, because extraArgs may open one for Flight SQL. Some network plugins know no ranges.
        let ports = json!([
            {"port": SQL_PORT},
            {"port": HTTP_PORT},
            {"port": 1, "endPort": GRPC_PORT - 1},
            {"port": GRPC_PORT + 1, "endPort": u16::MAX},
        ]);
        rules.push(json!({"ports": ports}));
    }

    let spec = json!({"podSelector": {"matchLabels": selector}, "policyTypes": ["Ingress"], "ingress": rules});
    object(cluster, ("networking.k8s.io/v1", "NetworkPolicy"), &cluster.name_of("grpc"), spec)
}

pub fn pod_monitor_kind() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk("monitoring.coreos.com", "v1", "PodMonitor"))
}

/// Returns the PodMonitor of the nodes and the proxies; `None` if Prometheus would lack a certificate.
pub fn pod_monitor(cluster: &FlareCluster) -> Option<Value> {
    let job = json!({"sourceLabels": ["__meta_kubernetes_pod_label_app_kubernetes_io_name"], "targetLabel": "job"});
    let mut endpoint = json!({"port": "http", "relabelings": [job]});
    if !cluster.spec.insecure {
        let (name, [ca, certificate, key]) = cluster.certificate_secret(Holder::Metrics)?;
        endpoint["scheme"] = json!("https");
        endpoint["tlsConfig"] = json!({
            "serverName": cluster.service_host(&cluster.name_any()),
            "ca": {"secret": {"name": name, "key": ca}},
            "cert": {"secret": {"name": name, "key": certificate}},
            "keySecret": {"name": name, "key": key},
        });
    }

    let spec =
        json!({"selector": {"matchLabels": {CLUSTER_LABEL: cluster.name_any()}}, "podMetricsEndpoints": [endpoint]});
    let mut monitor = object(cluster, ("monitoring.coreos.com/v1", "PodMonitor"), &cluster.name_of("pods"), spec);
    for (key, value) in &cluster.spec.pod_monitor_labels {
        monitor["metadata"]["labels"][key] = json!(value);
    }
    Some(monitor)
}
