//! What others have in the namespace. The operator takes no name that is in use, and opens no port that a policy of
//! theirs keeps closed.

use k8s_openapi::api::{
    apps::v1::Deployment,
    batch::v1::Job,
    core::v1::{ConfigMap, Secret, Service},
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
};
use kube::{
    ResourceExt,
    api::{ApiResource, ListParams},
    core::{Selector, SelectorExt},
};

use super::Round;
use crate::{
    manifests::{self, PROXY},
    names::{CLUSTER_LABEL, Holder, INSTANCE_LABEL, Labels, MANAGER, MANAGER_LABEL, NAME_LABEL, ORIGIN_ANNOTATION},
    objects::{Kind, plain},
    observation::Observation,
};

fn has_label(object: &impl ResourceExt, key: &str, value: &str) -> bool {
    object.labels().get(key).is_some_and(|found| found == value)
}

fn named<K: Kind>(name: String) -> (ApiResource, String) {
    (ApiResource::erase::<K>(&()), name)
}

/// Returns whether `policy` limits who may reach a pod with these `labels`.
fn guards(policy: &NetworkPolicy, labels: &Labels) -> bool {
    let spec = policy.spec.clone().unwrap_or_default();
    spec.policy_types.iter().flatten().any(|kind| kind == "Ingress")
        && Selector::try_from(spec.pod_selector.unwrap_or_default()).is_ok_and(|selector| selector.matches(labels))
}

impl Round<'_> {
    /// Returns the objects that the operator overwrites or deletes.
    fn own_objects(&self) -> Vec<(ApiResource, String)> {
        let (cluster, name) = (&self.cluster, self.cluster.name_any());
        let mut objects = vec![
            named::<Service>(name.clone()),
            named::<Service>(cluster.name_of("nodes")),
            named::<PodDisruptionBudget>(name.clone()),
            named::<ConfigMap>(cluster.restore_marker()),
            (manifests::pod_monitor_kind(), cluster.name_of("pods")),
        ];
        objects.extend(cluster.spec.network_policy.enabled.then(|| named::<NetworkPolicy>(cluster.name_of("grpc"))));
        objects.extend(cluster.spec.restore_from.iter().map(|_| named::<Job>(cluster.name_of("restore"))));
        if cluster.has_proxies() {
            objects.extend([named::<Deployment>, named::<PodDisruptionBudget>].map(|it| it(cluster.name_of("proxy"))));
        }
        if cluster.has_own_authority() {
            let secrets = Holder::ALL.into_iter().filter_map(|holder| cluster.certificate_secret(holder));
            objects.extend(secrets.map(|(name, _)| named::<Secret>(name)));
        }
        objects
    }

    /// Returns why a new StatefulSet would take pods or volumes that are not meant for it, if it would.
    fn find_clash_of_nodes(&self, seen: &Observation) -> Option<String> {
        if let Some(pod) = seen.strangers.first() {
            return Some(format!("the pod {pod} has the labels of this cluster's nodes: choose another name"));
        }
        if let Some(claim) = seen.claims.values().find(|claim| !has_label(*claim, NAME_LABEL, "flaredb")) {
            return Some(format!("the claim {} exists, and lacks the label {NAME_LABEL}=flaredb", claim.name_any()));
        }

        let origin = self.cluster.origin().filter(|_| !self.status.is_restoring)?;
        let claim = seen.claims.values().find(|claim| claim.annotations().get(ORIGIN_ANNOTATION) != Some(&origin))?;
        Some(format!("the claim {} has other data: delete the claims, or leave restoreFrom out", claim.name_any()))
    }

    /// Returns why the cluster would harm an object of somebody else, if it would.
    pub(super) async fn find_clash(&self, seen: &Observation) -> anyhow::Result<Option<String>> {
        if let Some(clash) = self.find_clash_of_nodes(seen).filter(|_| seen.set.is_none()) {
            return Ok(Some(clash));
        }
        for (kind, name) in self.own_objects() {
            let object = match self.objects.dynamic_api(&kind).get_metadata(&name).await {
                Err(kube::Error::Api(status)) if status.code == 404 => continue,
                found => found.map_err(plain)?,
            };
            let is_own = has_label(&object, MANAGER_LABEL, MANAGER)
                && has_label(&object, INSTANCE_LABEL, &self.cluster.name_any());
            let is_adopted = seen.set.is_some()
                && has_label(&object, MANAGER_LABEL, "Helm")
                && has_label(&object, NAME_LABEL, "flaredb");
            if !is_own && !is_adopted {
                return Ok(Some(format!("the {} {name} exists, and is not this cluster's", kind.kind)));
            }
        }

        // Proxies that no policy covers would be a way around those of the nodes.
        let is_bypassed = self.cluster.has_proxies() && self.find_guard(self.cluster.labels_of(PROXY)).await?.is_none();
        let guard = self.find_guard(seen.selector.clone()).await?.filter(|_| is_bypassed);
        Ok(guard.map(|guard| {
            format!("the NetworkPolicy {guard} must also select the pods {NAME_LABEL}={PROXY}, or proxy.replicas be 0")
        }))
    }

    /// Returns the name of a network policy of others that guards the cluster's pods with these `labels`.
    pub(super) async fn find_guard(&self, mut labels: Labels) -> anyhow::Result<Option<String>> {
        labels.insert(CLUSTER_LABEL.to_owned(), self.cluster.name_any());
        let policies = self.objects.api::<NetworkPolicy>().list(&ListParams::default()).await.map_err(plain)?;
        let mut of_others = policies.iter().filter(|policy| !has_label(*policy, MANAGER_LABEL, MANAGER));
        Ok(of_others.find(|policy| guards(policy, &labels)).map(ResourceExt::name_any))
    }
}
