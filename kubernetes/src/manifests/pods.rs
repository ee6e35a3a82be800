//! What the pods of nodes, proxies and restores have in common.

use kube::ResourceExt;
use serde_json::{Value, json};

use crate::{
    names::{CLUSTER_LABEL, Holder, Labels},
    resource::{FlareCluster, Place},
};

/// The user and the group of the image.
const IMAGE_USER: u32 = 65532;
const CERTS_DIR: &str = "/etc/flaredb/certs";
/// Where a pod has the key of its backups.
pub const BACKUP_KEY_FILE: &str = "/etc/flaredb/backup-key/key";

/// A pod with one container of `flaredb`, while it is put together.
pub struct PodBuilder<'a> {
    cluster: &'a FlareCluster,
    pub arguments: Vec<String>,
    volumes: Vec<Value>,
    mounts: Vec<Value>,
    environment_sources: Vec<Value>,
}

/// Returns the restrictions of each container.
pub fn container_security() -> Value {
    json!({"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]}})
}

/// Returns a probe of the HTTP port, which answers these paths without TLS.
pub fn probe(path: &str, period_seconds: u32, failures: u32) -> Value {
    json!({"httpGet": {"path": path, "port": "http"}, "periodSeconds": period_seconds, "timeoutSeconds": 3, "failureThreshold": failures})
}

/// Adds the fields of the object `more` to `object`.
pub fn merged(mut object: Value, more: Value) -> Value {
    if let (Some(object), Value::Object(more)) = (object.as_object_mut(), more) {
        object.extend(more);
    }
    object
}

impl<'a> PodBuilder<'a> {
    pub fn new(cluster: &'a FlareCluster, arguments: Vec<String>) -> Self {
        let mut pod =
            PodBuilder { cluster, arguments, volumes: Vec::new(), mounts: Vec::new(), environment_sources: Vec::new() };
        pod.mount("tmp", "/tmp", Some(json!({"emptyDir": {}})));
        pod
    }

    /// Mounts the volume `name`. One without a `source` is a claim of the StatefulSet.
    pub fn mount(&mut self, name: &str, path: &str, source: Option<Value>) {
        self.volumes.extend(source.map(|source| merged(json!({"name": name}), source)));
        self.mounts.push(json!({"name": name, "mountPath": path}));
    }

    /// Mounts the `keys` of a Secret under other names.
    pub fn mount_secret(&mut self, (name, path): (&str, &str), secret: &str, keys: &[(&str, &str)]) {
        let items = Vec::from_iter(keys.iter().map(|(key, path)| json!({"key": key, "path": path})));
        self.mount(name, path, Some(json!({"secret": {"secretName": secret, "defaultMode": 0o440, "items": items}})));
    }

    /// Gives the program the certificate of a node or a proxy. Returns `false` if the cluster has none.
    pub fn add_certificate(&mut self, holder: Holder) -> bool {
        let Some((secret, keys)) = self.cluster.certificate_secret(holder) else { return false };
        let files = if holder == Holder::Proxy {
            ["ca.crt", "proxy.crt", "proxy.key"]
        } else {
            ["ca.crt", "node.crt", "node.key"]
        };
        self.mount_secret(("certs", CERTS_DIR), &secret, &Vec::from_iter(keys.into_iter().zip(files)));
        self.arguments.push(format!("--certs-dir={CERTS_DIR}"));
        true
    }

    /// Lets the program reach the backups in `place`.
    pub fn add_place(&mut self, place: &Place) {
        if let Some(claim) = &place.claim_name {
            self.mount("backups", "/backups", Some(json!({"persistentVolumeClaim": {"claimName": claim}})));
        }
        if let Some(secret) = &place.key_secret_name {
            self.mount_secret(("backup-key", BACKUP_KEY_FILE.trim_end_matches("/key")), secret, &[("key", "key")]);
        }
        let credentials = place.credentials_secret_name.iter();
        self.environment_sources.extend(credentials.map(|secret| json!({"secretRef": {"name": secret}})));
    }

    /// Returns the pod's template, with further fields of its `container` and of its `spec`.
    pub fn build(self, labels: &Labels, container: Value, spec: Value) -> Value {
        let wanted = &self.cluster.spec;
        let common_container = json!({
            "name": "flaredb",
            "image": wanted.image,
            "imagePullPolicy": wanted.image_pull_policy.as_deref().unwrap_or("IfNotPresent"),
            "args": self.arguments,
            "envFrom": self.environment_sources,
            "volumeMounts": self.mounts,
            "securityContext": container_security(),
        });
        let mut common_spec = json!({
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": IMAGE_USER,
                "runAsGroup": IMAGE_USER,
                "fsGroup": IMAGE_USER,
                "fsGroupChangePolicy": "OnRootMismatch",
                "seccompProfile": {"type": "RuntimeDefault"},
            },
            "imagePullSecrets": wanted.image_pull_secrets,
            "nodeSelector": wanted.node_selector,
            "tolerations": wanted.tolerations,
            "containers": [merged(common_container, container)],
            "volumes": self.volumes,
        });
        if let Some(account) = &wanted.service_account_name {
            common_spec["serviceAccountName"] = json!(account);
        }

        let labels = merged(json!(labels), json!({CLUSTER_LABEL: self.cluster.name_any()}));
        json!({"metadata": {"labels": labels}, "spec": merged(common_spec, spec)})
    }
}
