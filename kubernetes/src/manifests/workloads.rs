//! The StatefulSet of the nodes, the Deployment of the proxies, and the Job of a restore.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt;
use serde_json::{Value, json};

use super::{
    BACKUP_KEY_FILE, Environment, PROXY, object,
    pods::{PodBuilder, container_security, merged, probe},
};
use crate::{
    names::{
        DIGEST_ANNOTATION, GRPC_PORT, HTTP_PORT, Holder, Labels, ORIGIN_ANNOTATION, SQL_PORT, TOPOLOGY_ANNOTATION,
        digest,
    },
    resource::{AntiAffinity, FlareCluster, Restore},
};

const VOLUME_DIR: &str = "/var/lib/flaredb";
/// The config file with the node's labels. It lies on the volume, which stays in its zone.
const TOPOLOGY_FILE: &str = "/var/lib/flaredb/topology.toml";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// How long a proxy that stops still takes clients, so that the Service can take it out first.
const PROXY_UNREADY_SECONDS: u32 = 10;
/// More than a proxy's last phase takes.
const PROXY_EXIT_SECONDS: u32 = 20;

fn anti_affinity(kind: AntiAffinity, selector: &Labels) -> Value {
    let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": selector}});
    json!({"podAntiAffinity": match kind {
        AntiAffinity::Required => json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]}),
        AntiAffinity::Preferred => {
            json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": term}]})
        }
    }})
}

fn spread_over_zones(selector: &Labels) -> Value {
    json!([{"maxSkew": 1, "topologyKey": ZONE_LABEL, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": {"matchLabels": selector}}])
}

/// Returns the init container, which waits for the pod's zone; see [`crate::topology`].
fn topology_container(environment: &Environment) -> Value {
    json!({
        "name": "topology",
        "image": environment.operator_image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["flaredb-operator", "topology", "--from=/etc/flaredb/pod/topology", format!("--to={TOPOLOGY_FILE}")],
        "volumeMounts": [{"name": "data", "mountPath": VOLUME_DIR}, {"name": "pod", "mountPath": "/etc/flaredb/pod"}],
        "securityContext": container_security(),
    })
}

fn node_template(cluster: &FlareCluster, environment: &Environment) -> anyhow::Result<Value> {
    let spec = &cluster.spec;
    let any = environment.any_address;
    let arguments = vec![
        "start".to_owned(),
        // The node must own its data directory, and the top of the volume belongs to root.
        format!("--data-dir={VOLUME_DIR}/data"),
        format!("--config={TOPOLOGY_FILE}"),
        format!("--listen={any}:{GRPC_PORT}"),
        format!("--sql-listen={any}:{SQL_PORT}"),
        format!("--http-listen={any}:{HTTP_PORT}"),
        format!("--advertise={}:{GRPC_PORT}", cluster.pod_host("$(POD_NAME)")),
        cluster.join_flag(),
        format!("--memory={}MiB", cluster.memory_mib()?),
    ];
    let mut pod = PodBuilder::new(cluster, arguments);
    pod.mount("data", VOLUME_DIR, None);
    let annotation = json!({"path": "topology", "fieldRef": {"fieldPath": format!("metadata.annotations['{TOPOLOGY_ANNOTATION}']")}});
    pod.mount("pod", "/etc/flaredb/pod", Some(json!({"downwardAPI": {"items": [annotation]}})));
    if !pod.add_certificate(Holder::Node) {
        pod.arguments.push("--insecure".to_owned());
    }
    if let Some(encryption) = &spec.encryption {
        pod.mount_secret(("master-key", "/etc/flaredb/master-key"), &encryption.secret_name, &[("key", "key")]);
        pod.arguments.push("--encryption-key-file=/etc/flaredb/master-key/key".to_owned());
    }
    spec.backup.iter().for_each(|backup| pod.add_place(&backup.place));
    pod.arguments.extend(spec.extra_args.iter().cloned());
    // The flag hides the labels of the config file.
    if spec.extra_args.iter().any(|argument| argument.split('=').next() == Some("--labels")) {
        pod.arguments.push("--labels=host=$(MACHINE_NAME)".to_owned());
    }

    let field = |name: &str, path: &str| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    let ports = [("sql", SQL_PORT), ("http", HTTP_PORT), ("grpc", GRPC_PORT)];
    let container = json!({
        "env": [field("POD_NAME", "metadata.name"), field("MACHINE_NAME", "spec.nodeName")],
        "ports": ports.map(|(name, port)| json!({"name": name, "containerPort": port})),
        "startupProbe": probe("/healthz", 5, 120),
        "livenessProbe": probe("/healthz", 10, 6),
        "readinessProbe": probe("/readyz", 5, 2),
        "resources": spec.resources,
        "terminationMessagePolicy": "FallbackToLogsOnError",
    });
    let spread = &spec.topology_spread_constraints;
    let fields = json!({
        "initContainers": [merged(topology_container(environment), json!({"resources": spec.resources}))],
        "terminationGracePeriodSeconds": spec.termination_grace_period_seconds,
        "affinity": anti_affinity(spec.anti_affinity, &environment.selector),
        "topologySpreadConstraints": if spread.is_empty() { spread_over_zones(&environment.selector) } else { json!(spread) },
    });

    let mut template = pod.build(&environment.selector, container, fields);
    template["metadata"]["annotations"] = json!(spec.pod_annotations);
    Ok(template)
}

/// Returns the StatefulSet with `size` pods. An `existing` one keeps what cannot change, and what others have added to
/// its metadata. So its template for claims keeps the first size, and each claim is enlarged by itself.
pub fn stateful_set(
    cluster: &FlareCluster,
    environment: &Environment,
    existing: Option<&StatefulSet>,
    size: u32,
) -> anyhow::Result<StatefulSet> {
    let storage = &cluster.spec.storage;
    let template = node_template(cluster, environment)?;
    let template_digest = digest(&template);
    let claim = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": storage.class_name, "resources": {"requests": {"storage": storage.size}}});
    let origin = cluster.origin().map(|origin| json!({ORIGIN_ANNOTATION: origin}));
    let spec = json!({
        "serviceName": cluster.name_of("nodes"),
        "replicas": size,
        // No founder is ready before all founders run, so they must start together.
        "podManagementPolicy": "Parallel",
        "updateStrategy": {"type": "OnDelete"},
        "selector": {"matchLabels": environment.selector},
        "template": template,
        "volumeClaimTemplates": [{"metadata": {"name": "data", "annotations": origin}, "spec": claim}],
    });

    let mut set: StatefulSet =
        serde_json::from_value(object(cluster, ("apps/v1", "StatefulSet"), &cluster.name_any(), spec))?;
    if let Some((existing, spec)) = existing.zip(set.spec.as_mut()) {
        spec.volume_claim_templates = existing.spec.as_ref().and_then(|spec| spec.volume_claim_templates.clone());
        let own = std::mem::replace(&mut set.metadata, existing.metadata.clone());
        set.metadata.owner_references = own.owner_references;
        set.labels_mut().extend(own.labels.unwrap_or_default());
    }
    set.annotations_mut().insert(DIGEST_ANNOTATION.to_owned(), template_digest);
    Ok(set)
}

/// Returns the Deployment of the proxies. New ones are ready before an old one stops, which then only drains.
pub fn proxies(cluster: &FlareCluster, environment: &Environment) -> Value {
    let proxy = &cluster.spec.proxy;
    let any = environment.any_address;
    let arguments = vec![
        "proxy".to_owned(),
        format!("--listen={any}:{SQL_PORT}"),
        format!("--http-listen={any}:{HTTP_PORT}"),
        cluster.join_flag(),
        format!("--stop-unready-time={PROXY_UNREADY_SECONDS}s"),
        format!("--stop-session-timeout={}s", proxy.drain_seconds),
    ];
    let mut pod = PodBuilder::new(cluster, arguments);
    if !pod.add_certificate(Holder::Proxy) {
        pod.arguments.push("--insecure".to_owned());
    }

    let selector = cluster.labels_of(PROXY);
    let container = json!({
        "ports": [{"name": "sql", "containerPort": SQL_PORT}, {"name": "http", "containerPort": HTTP_PORT}],
        "livenessProbe": probe("/healthz", 10, 6),
        "readinessProbe": probe("/readyz", 2, 3),
        "resources": proxy.resources,
    });
    let fields = json!({
        "terminationGracePeriodSeconds": PROXY_UNREADY_SECONDS + proxy.drain_seconds + PROXY_EXIT_SECONDS,
        "affinity": anti_affinity(AntiAffinity::Preferred, &selector),
        "topologySpreadConstraints": spread_over_zones(&selector),
    });
    let spec = json!({
        "replicas": proxy.replicas,
        "strategy": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}},
        "selector": {"matchLabels": selector},
        "template": pod.build(&selector, container, fields),
    });
    object(cluster, ("apps/v1", "Deployment"), &cluster.name_of("proxy"), spec)
}

/// Returns the Job that restores a backup into the new cluster. The command goes on where an earlier try has stopped.
pub fn restore_job(cluster: &FlareCluster, restore: &Restore) -> Value {
    let place = &restore.place;
    let mut arguments =
        vec!["restore".to_owned(), format!("--endpoint={}", cluster.address(0)), format!("--from={}", place.location)];
    arguments.extend(restore.to_time.iter().map(|time| format!("--to-time={time}")));
    arguments.extend(place.key_secret_name.iter().map(|_| format!("--key-file={BACKUP_KEY_FILE}")));

    let mut pod = PodBuilder::new(cluster, arguments);
    pod.add_certificate(Holder::Node);
    pod.add_place(place);
    let container = json!({"terminationMessagePolicy": "FallbackToLogsOnError"});
    let template = pod.build(&cluster.labels_of("flaredb-restore"), container, json!({"restartPolicy": "Never"}));

    let template_digest = digest(&template);
    let spec = json!({"backoffLimit": 4, "template": template});
    let mut job = object(cluster, ("batch/v1", "Job"), &cluster.name_of("restore"), spec);
    job["metadata"]["annotations"] = json!({DIGEST_ANNOTATION: template_digest});
    job
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::tests::cluster;

    fn set_of(fields: Value, existing: Option<&StatefulSet>, has_ipv6: bool) -> StatefulSet {
        let cluster = cluster(fields);
        let environment = Environment::new(&cluster, existing, "operator", has_ipv6);
        stateful_set(&cluster, &environment, existing, cluster.spec.replicas).unwrap()
    }

    #[test]
    fn growth_changes_neither_the_pods_nor_what_kubernetes_holds_fixed() {
        let mut first = set_of(json!({}), None, false);
        first.spec.as_mut().unwrap().selector.match_labels.as_mut().unwrap().insert("old".into(), "label".into());
        let adopted = set_of(json!({}), Some(&first), false);
        let grown = set_of(json!({"replicas": 6, "storage": {"size": "9Gi"}}), Some(&adopted), false);

        assert_eq!(grown.annotations(), adopted.annotations());
        let [first, grown] = [first, grown].map(|set| set.spec.unwrap());
        assert_eq!((first.selector, first.volume_claim_templates), (grown.selector, grown.volume_claim_templates));
        assert_eq!(grown.template.metadata.unwrap().labels.unwrap()["old"], "label");
    }

    #[test]
    fn nodes_listen_on_the_family_of_their_service() {
        for (has_ipv6, flag) in [(false, "--listen=0.0.0.0:26257"), (true, "--listen=[::]:26257")] {
            let pod = set_of(json!({}), None, has_ipv6).spec.unwrap().template.spec.unwrap();
            assert!(pod.containers[0].args.iter().flatten().any(|argument| argument == flag));
        }
    }
}
