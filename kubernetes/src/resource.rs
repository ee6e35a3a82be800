//! The resource `FlareCluster`. The API server refuses what its schema and rules forbid; `validation` has the rest.

#![expect(clippy::duplicated_attributes, reason = "two columns have the same type")]

use std::collections::BTreeMap;

use k8s_openapi::{
    api::{
        core::v1::{LocalObjectReference, ResourceRequirements, Toleration, TopologySpreadConstraint},
        networking::v1::NetworkPolicyPeer,
    },
    apimachinery::pkg::apis::meta::v1::Condition,
};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A FlareDB cluster.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug)]
#[kube(group = "flaredb.io", version = "v1alpha1", kind = "FlareCluster", namespaced, status = "Status")]
#[kube(doc = "A FlareDB cluster")]
#[kube(scale(spec_replicas_path = ".spec.replicas", status_replicas_path = ".status.replicas"))]
#[kube(printcolumn(name = "Nodes", type_ = "integer", json_path = ".spec.replicas"))]
#[kube(printcolumn(name = "Ready", type_ = "integer", json_path = ".status.readyReplicas"))]
#[kube(printcolumn(
    name = "Status",
    type_ = "string",
    json_path = ".status.conditions[?(@.type==\"Settled\")].message"
))]
#[kube(validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$')")
    .message("the name must begin with a letter, and have at most 52 small letters, digits and hyphens"))]
#[x_kube(validation = Rule::new("self.replicas >= self.founders")
    .message("replicas must be at least founders, whose default is 3"))]
#[x_kube(validation = Rule::new("self.replicas >= 3 || self.replicas >= oldSelf.replicas")
    .message("a cluster cannot shrink to fewer than three nodes"))]
#[x_kube(validation = Rule::new("self.founders == oldSelf.founders").message("founders cannot change"))]
#[x_kube(validation = Rule::new("self.insecure == oldSelf.insecure").message("insecure cannot change"))]
#[x_kube(validation = Rule::new("self.clusterDomain == oldSelf.clusterDomain").message("clusterDomain cannot change"))]
#[x_kube(validation = Rule::new("has(self.encryption) ? has(oldSelf.encryption) \
    && self.encryption.secretName == oldSelf.encryption.secretName : !has(oldSelf.encryption)")
    .message("encryption cannot change: restore a backup into a new cluster"))]
#[x_kube(validation = Rule::new("has(self.storage.className) ? has(oldSelf.storage.className) \
    && self.storage.className == oldSelf.storage.className : !has(oldSelf.storage.className)")
    .message("storage.className cannot change"))]
#[x_kube(validation = Rule::new("has(self.tls.secretName) == has(oldSelf.tls.secretName)")
    .message("tls.secretName cannot come or go, because the nodes would have different CAs"))]
#[x_kube(validation = Rule::new("!(self.insecure && has(self.tls.secretName))")
    .message("insecure and tls.secretName exclude each other"))]
#[x_kube(validation = Rule::new("!has(self.restoreFrom) || has(oldSelf.restoreFrom)")
    .message("restoreFrom is for a new cluster"))]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The image of the nodes and the proxies. A change replaces one pod after the other.
    #[schemars(length(min = 1))]
    pub image: String,
    /// Finalizes the upgrade once all nodes run this image. That cannot be undone.
    pub finalized_image: Option<String>,
    #[schemars(regex(pattern = "^(Always|IfNotPresent|Never)$"))]
    pub image_pull_policy: Option<String>,
    #[serde(default)]
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// The number of nodes.
    #[serde(default = "number::<3>")]
    #[schemars(range(min = 1, max = 1000))]
    pub replicas: u32,
    /// The number of first pods that found the cluster.
    #[serde(default = "number::<3>")]
    #[schemars(range(min = 1, max = 9))]
    pub founders: u32,
    /// Those of a node. The limit of memory is required.
    pub resources: ResourceRequirements,
    /// The share of the memory limit that becomes --memory.
    #[serde(default = "number::<80>")]
    #[schemars(range(min = 1, max = 100))]
    pub memory_percent: u32,
    pub storage: Storage,
    /// Runs without TLS and passwords.
    #[serde(default)]
    pub insecure: bool,
    #[serde(default)]
    pub tls: Tls,
    /// A Secret whose key `password` is that of the role postgres. A new cluster without one gets NAME-superuser.
    pub superuser: Option<SecretName>,
    /// A Secret whose key `key` is the master key of the volumes.
    pub encryption: Option<SecretName>,
    /// The backup schedule.
    pub backup: Option<Backup>,
    /// The backup from which a new cluster starts.
    pub restore_from: Option<Restore>,
    #[serde(default)]
    pub proxy: Proxy,
    #[serde(default)]
    pub service: Service,
    #[serde(default)]
    pub network_policy: NetworkPolicy,
    /// The labels by which a Prometheus selects the PodMonitor.
    #[serde(default)]
    pub pod_monitor_labels: BTreeMap<String, String>,
    /// Whether two nodes may share a machine.
    #[serde(default)]
    pub anti_affinity: AntiAffinity,
    #[serde(default)]
    pub node_selector: BTreeMap<String, String>,
    #[serde(default)]
    pub tolerations: Vec<Toleration>,
    /// The default spreads the nodes over zones, as far as it can.
    #[serde(default)]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,
    /// A change restarts one pod after the other.
    #[serde(default)]
    pub pod_annotations: BTreeMap<String, String>,
    /// The pods' service account, for a bucket that knows them by it.
    pub service_account_name: Option<String>,
    /// More flags of `flaredb start`.
    #[serde(default)]
    pub extra_args: Vec<String>,
    /// How long a node may take to stop.
    #[serde(default = "number::<210>")]
    pub termination_grace_period_seconds: u32,
    #[serde(default = "cluster_domain")]
    #[schemars(length(min = 1, max = 253))]
    pub cluster_domain: String,
}

fn number<const N: u32>() -> u32 {
    N
}

fn cluster_domain() -> String {
    "cluster.local".to_owned()
}

/// The volume of each node.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Such as 50Gi. It can only grow.
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?([KMGTP]i|[kMGTP])?$"))]
    pub size: String,
    /// The default is Kubernetes' default class.
    #[schemars(length(max = 253))]
    pub class_name: Option<String>,
}

/// Without `secretName`, the operator has a CA, and issues and renews all certificates.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug)]
#[serde(rename_all = "camelCase", default)]
pub struct Tls {
    /// How long the operator's certificates last. They are renewed when a third is left.
    pub validity: String,
    /// Further names under which clients reach the Service.
    pub dns_names: Vec<String>,
    /// A Secret with one certificate for all nodes, such as one of cert-manager.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// Its counterpart for the proxies. Without it, a cluster with `secretName` has no proxy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_secret_name: Option<String>,
    /// Its counterpart for Prometheus. Without it, a cluster with `secretName` has no PodMonitor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics_secret_name: Option<String>,
    /// The key of the CA's certificate in the Secret `secretName`.
    pub ca_key: String,
    /// The key of the node's certificate there.
    pub certificate_key: String,
    /// The key of its private key there.
    pub private_key_key: String,
}

/// The keys of a Secret with a certificate, as cert-manager names them: CA, certificate and private key.
pub const TLS_KEYS: [&str; 3] = ["ca.crt", "tls.crt", "tls.key"];

impl Default for Tls {
    fn default() -> Self {
        let [ca_key, certificate_key, private_key_key] = TLS_KEYS.map(str::to_owned);
        Tls {
            validity: "365d".to_owned(),
            dns_names: Vec::new(),
            secret_name: None,
            proxy_secret_name: None,
            metrics_secret_name: None,
            ca_key,
            certificate_key,
            private_key_key,
        }
    }
}

/// Names a Secret of the cluster's namespace.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug)]
#[serde(rename_all = "camelCase")]
pub struct SecretName {
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
}

/// Where backups are.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug)]
#[serde(rename_all = "camelCase")]
pub struct Place {
    /// A URL that begins with s3://, gs:// or az://, or a path below /backups.
    #[schemars(regex(pattern = "^((s3|gs|az)://.+|/backups(/.*)?)$"))]
    pub location: String,
    /// A claim that all pods can mount at once, as /backups.
    pub claim_name: Option<String>,
    /// A Secret with the bucket's environment variables, such as AWS_ACCESS_KEY_ID.
    pub credentials_secret_name: Option<String>,
    /// A Secret whose key `key` encrypts the backups.
    pub key_secret_name: Option<String>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug)]
pub struct Backup {
    #[serde(flatten)]
    pub place: Place,
    /// The interval between backups. The default is 1d.
    pub every: Option<String>,
    /// How far back the cluster stays restorable. The default is 7d.
    pub keep: Option<String>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    #[serde(flatten)]
    pub place: Place,
    /// As for `flaredb restore --to-time`. The default is the latest time.
    pub to_time: Option<String>,
}

/// The proxies, through which sessions outlast the stop of a node.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug)]
#[serde(rename_all = "camelCase", default)]
pub struct Proxy {
    /// With 0, the Service leads to the nodes.
    pub replicas: u32,
    /// How long a proxy that is replaced serves the clients that it has.
    pub drain_seconds: u32,
    pub resources: ResourceRequirements,
}

impl Default for Proxy {
    fn default() -> Self {
        Proxy { replicas: 2, drain_seconds: 3600, resources: ResourceRequirements::default() }
    }
}

/// The Service for SQL clients.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default)]
#[serde(default)]
pub struct Service {
    pub r#type: ServiceType,
    pub annotations: BTreeMap<String, String>,
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default)]
pub enum ServiceType {
    #[default]
    ClusterIP,
    NodePort,
    LoadBalancer,
}

/// Closes the nodes' gRPC port to all but the cluster's own pods and the operator.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug)]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkPolicy {
    pub enabled: bool,
    /// Who else may reach that port, such as clients of the KV service.
    pub grpc_from: Vec<NetworkPolicyPeer>,
}

impl Default for NetworkPolicy {
    fn default() -> Self {
        NetworkPolicy { enabled: true, grpc_from: Vec::new() }
    }
}

#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default)]
#[serde(rename_all = "lowercase")]
pub enum AntiAffinity {
    #[default]
    Required,
    Preferred,
}

/// What the operator has seen, and the little that it must remember.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// `Ready`: the cluster serves. `Settled`: it is as the resource says, or else what the operator waits for.
    pub conditions: Vec<Condition>,
    pub observed_generation: i64,
    pub replicas: u32,
    pub ready_replicas: u32,
    /// The id of the database's cluster, once it has formed.
    pub cluster_id: String,
    /// Its cluster version, which rises when an upgrade is finalized.
    pub cluster_version: u32,
    /// The image whose upgrade was finalized last.
    pub finalized_image: String,
    /// Whether the operator has created the cluster's first volumes.
    pub is_founded_here: bool,
    /// Whether the cluster waits for its restore.
    pub is_restoring: bool,
    /// The version of the Secret whose password was set last.
    pub password_version: String,
    /// Whether the backup schedule is the resource's.
    pub has_backup_schedule: bool,
}
