//! The names, labels and addresses of a cluster's objects. Those of the StatefulSet, its claims and the two Services are
//! the ones that the chart of release 0.2 gave them.

use std::collections::BTreeMap;

use kube::ResourceExt;

use crate::resource::{FlareCluster, TLS_KEYS};

/// The operator's name as a manager of fields, a reporter of events, and a pod.
pub const MANAGER: &str = "flaredb-operator";
/// The label of all of a cluster's pods.
pub const CLUSTER_LABEL: &str = "flaredb.io/cluster";
pub const NAME_LABEL: &str = "app.kubernetes.io/name";
pub const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
pub const MANAGER_LABEL: &str = "app.kubernetes.io/managed-by";
/// The annotation with which a user asks for a new volume.
pub const REPLACE_ANNOTATION: &str = "flaredb.io/replace";
/// The annotation that the operator gives a claim before its store is removed.
pub const LEAVING_ANNOTATION: &str = "flaredb.io/leaving";
/// The annotation of a claim with [`FlareCluster::origin`].
pub const ORIGIN_ANNOTATION: &str = "flaredb.io/origin";
/// The annotation in which a pod gets its machine's region and zone.
pub const TOPOLOGY_ANNOTATION: &str = "flaredb.io/topology";
/// The annotation with a digest of what an object was made from.
pub const DIGEST_ANNOTATION: &str = "flaredb.io/digest";

pub const GRPC_PORT: u16 = 26257;
pub const SQL_PORT: u16 = 5433;
pub const HTTP_PORT: u16 = 8080;

pub type Labels = BTreeMap<String, String>;

/// Whom a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    Node,
    Proxy,
    Metrics,
}

impl Holder {
    pub const ALL: [Holder; 3] = [Holder::Node, Holder::Proxy, Holder::Metrics];
}

/// Returns a short digest of `value`.
pub fn digest(value: &serde_json::Value) -> String {
    hex::encode(&ring::digest::digest(&ring::digest::SHA256, value.to_string().as_bytes()).as_ref()[..12])
}

impl FlareCluster {
    /// Returns the cluster's name with `suffix`.
    pub fn name_of(&self, suffix: impl std::fmt::Display) -> String {
        format!("{}-{suffix}", self.name_any())
    }

    /// Returns the labels that select the pods of `program`.
    pub fn labels_of(&self, program: &str) -> Labels {
        let name = self.name_any();
        let labels = [(NAME_LABEL, program), (INSTANCE_LABEL, &name)];
        labels.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Returns the name of the claim of a pod.
    pub fn claim_name(&self, ordinal: u32) -> String {
        format!("data-{}", self.name_of(ordinal))
    }

    /// Returns the place and the time from which the cluster is restored.
    pub fn origin(&self) -> Option<String> {
        let restore = self.spec.restore_from.as_ref()?;
        Some(format!("{} at {}", restore.place.location, restore.to_time.as_deref().unwrap_or("the end")))
    }

    /// Returns the name of the ConfigMap that exists until the restore has ended. It outlasts the resource.
    pub fn restore_marker(&self) -> String {
        self.name_of("restoring")
    }

    /// Returns the full name of the Service `name`.
    pub fn service_host(&self, name: &str) -> String {
        format!("{name}.{}.svc.{}", self.namespace().unwrap_or_default(), self.spec.cluster_domain)
    }

    /// Returns the full name of the pod `pod`.
    pub fn pod_host(&self, pod: &str) -> String {
        format!("{pod}.{}", self.service_host(&self.name_of("nodes")))
    }

    /// Returns the gRPC address of a pod.
    pub fn address(&self, ordinal: u32) -> String {
        format!("{}:{GRPC_PORT}", self.pod_host(&self.name_of(ordinal)))
    }

    /// Returns the flag --join. It does not depend on the number of replicas, so that scaling restarts no pod.
    pub fn join_flag(&self) -> String {
        format!("--join={}", Vec::from_iter((0..self.spec.founders).map(|ordinal| self.address(ordinal))).join(","))
    }

    /// Returns the ordinal in the name of one of the cluster's pods.
    pub fn ordinal_of(&self, pod: &str) -> Option<u32> {
        let ordinal = pod.strip_prefix(&self.name_of(""))?.parse().ok()?;
        (self.name_of(ordinal) == pod).then_some(ordinal)
    }

    /// Returns whether the operator issues the certificates.
    pub fn has_own_authority(&self) -> bool {
        !self.spec.insecure && self.spec.tls.secret_name.is_none()
    }

    /// Returns the Secret with the certificate of `holder`, if there is one, and its keys in the order of [`TLS_KEYS`].
    pub fn certificate_secret(&self, holder: Holder) -> Option<(String, [&str; 3])> {
        let tls = &self.spec.tls;
        let own_keys = [&tls.ca_key, &tls.certificate_key, &tls.private_key_key].map(String::as_str);
        let (suffix, named, keys) = match holder {
            Holder::Node => ("node-tls", &tls.secret_name, own_keys),
            Holder::Proxy => ("proxy-tls", &tls.proxy_secret_name, TLS_KEYS),
            Holder::Metrics => ("metrics-tls", &tls.metrics_secret_name, TLS_KEYS),
        };
        if self.has_own_authority() {
            return Some((self.name_of(suffix), TLS_KEYS));
        }
        named.clone().filter(|_| !self.spec.insecure).map(|name| (name, keys))
    }

    /// Returns whether the cluster is meant to have proxies.
    pub fn has_proxies(&self) -> bool {
        self.spec.proxy.replicas > 0 && (self.spec.insecure || self.certificate_secret(Holder::Proxy).is_some())
    }

    /// Returns the name of the Secret with the password of postgres.
    pub fn password_secret(&self) -> String {
        self.spec.superuser.as_ref().map_or_else(|| self.name_of("superuser"), |secret| secret.secret_name.clone())
    }
}
