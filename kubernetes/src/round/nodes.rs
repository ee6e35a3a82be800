//! Keeps the StatefulSet and the claims as the resource says, and takes the plan's steps.

use anyhow::Context;
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{Node, PersistentVolumeClaim},
    storage::v1::StorageClass,
};
use kube::{Api, ResourceExt, api::PostParams};
use serde_json::json;

use super::Round;
use crate::{
    admin::{
        self,
        api::{RemoveStoreRequest, UndrainStoreRequest},
    },
    manifests::{self, Environment},
    names::{CLUSTER_LABEL, DIGEST_ANNOTATION, LEAVING_ANNOTATION, TOPOLOGY_ANNOTATION},
    objects::plain,
    observation::Observation,
    plan::{self, LEAST_STORES, Mark, Step},
    quantity,
    status::Outcome,
    topology,
};

fn requested_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    quantity::bytes(&claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?.0)
}

/// Returns the size that a bound claim has.
fn capacity_bytes(claim: &PersistentVolumeClaim) -> Option<u64> {
    quantity::bytes(&claim.status.as_ref()?.capacity.as_ref()?.get("storage")?.0)
}

impl Round<'_> {
    /// Tells each new pod where its machine is.
    pub(super) async fn annotate_zones(&self, seen: &Observation) -> anyhow::Result<()> {
        for pod in seen.pods.values() {
            let is_waiting =
                pod.labels().contains_key(CLUSTER_LABEL) && !pod.annotations().contains_key(TOPOLOGY_ANNOTATION);
            let Some(name) = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()).filter(|_| is_waiting) else {
                continue;
            };
            let Some(machine) = Api::<Node>::all(self.objects.client.clone()).get_opt(name).await? else { continue };
            let annotations = json!({TOPOLOGY_ANNOTATION: topology::labels_of(&machine)});
            self.objects.patch(pod, json!({"metadata": {"annotations": annotations}})).await?;
        }
        Ok(())
    }

    /// Returns why the volumes cannot become what the resource and their annotations say, if they cannot.
    pub(super) async fn find_volume_fault(&self, seen: &Observation) -> anyhow::Result<Option<String>> {
        let (spec, wanted) = (&self.cluster.spec, self.cluster.storage_bytes()?);
        for (ordinal, claim) in &seen.claims {
            let name = claim.name_any();
            let is_replaced = seen.nodes.claims[ordinal].mark == Some(Mark::Replace);
            if is_replaced && (spec.replicas < LEAST_STORES || (spec.founders, *ordinal) == (1, 0)) {
                return Ok(Some(format!(
                    "{name} cannot be replaced with fewer than three nodes, or as the only founder's"
                )));
            }

            let Some(requested) = requested_bytes(claim).filter(|requested| *requested != wanted) else { continue };
            if requested > wanted {
                return Ok(Some(format!("storage.size is less than the claim {name} has, and a volume cannot shrink")));
            }
            let class = claim.spec.as_ref().and_then(|spec| spec.storage_class_name.clone()).unwrap_or_default();
            let classes = Api::<StorageClass>::all(self.objects.client.clone());
            if class.is_empty() || classes.get_opt(&class).await?.and_then(|it| it.allow_volume_expansion) != Some(true)
            {
                return Ok(Some(format!("storage.size cannot grow, because the class of {name} allows no expansion")));
            }
        }
        Ok(None)
    }

    /// Takes the next step for the nodes.
    pub(super) async fn advance_nodes(&self, seen: &Observation, environment: &Environment) -> anyhow::Result<Outcome> {
        let Some(set) = &seen.set else {
            let size = plan::first_size(self.cluster.spec.replicas, &seen.nodes.claims);
            let set = manifests::stateful_set(&self.cluster, environment, None, size)?;
            self.objects.api::<StatefulSet>().create(&PostParams::default(), &set).await.map_err(plain)?;
            return Ok(Outcome::Working(format!("creating {size} pods")));
        };

        let wanted = manifests::stateful_set(&self.cluster, environment, Some(set), seen.nodes.size)?;
        let essentials = |set: &StatefulSet| {
            let strategy = set.spec.as_ref().and_then(|spec| spec.update_strategy.as_ref()?.type_.clone());
            (set.annotations().get(DIGEST_ANNOTATION).cloned(), strategy, self.owns(set))
        };
        if essentials(set) != essentials(&wanted) {
            self.objects
                .api::<StatefulSet>()
                .replace(&set.name_any(), &PostParams::default(), &wanted)
                .await
                .map_err(plain)?;
            return Ok(Outcome::Working("changing the pods' template".to_owned()));
        }
        if !seen.is_revision_known() {
            return Ok(Outcome::Waiting("Kubernetes has not seen the StatefulSet's change".to_owned()));
        }

        let of_volumes = self.enlarge_claims(seen).await?;
        match self.take_step(seen, set, plan::next_step(self.cluster.spec.replicas, &seen.nodes)).await? {
            Outcome::Settled => Ok(of_volumes),
            outcome => Ok(outcome),
        }
    }

    async fn enlarge_claims(&self, seen: &Observation) -> anyhow::Result<Outcome> {
        let wanted = self.cluster.storage_bytes()?;
        let request = json!({"spec": {"resources": {"requests": {"storage": self.cluster.spec.storage.size}}}});

        let mut outcome = Outcome::Settled;
        for (ordinal, claim) in seen.claims.range(..seen.nodes.size) {
            if seen.nodes.claims[ordinal].mark.is_some() || capacity_bytes(claim).is_none_or(|bytes| bytes >= wanted) {
                continue;
            }
            if requested_bytes(claim) < Some(wanted) {
                self.objects.patch(claim, request.clone()).await?;
            }
            outcome = Outcome::Waiting(format!("the volume {} grows", claim.name_any()));
        }
        Ok(outcome)
    }

    async fn take_step(&self, seen: &Observation, set: &StatefulSet, step: Step) -> anyhow::Result<Outcome> {
        let pod = |ordinal: u32| seen.pods.get(&ordinal).context("the plan names a pod that was not seen");
        let claim = |ordinal: u32| seen.claims.get(&ordinal).context("the plan names a claim that was not seen");
        let client =
            || seen.admin.as_ref().map(|(client, _)| client.clone()).context("the plan needs a node that answers");
        let marked = |mark: Option<&str>| json!({"metadata": {"annotations": {LEAVING_ANNOTATION: mark}}});

        let work = match step {
            Step::Rest => return Ok(Outcome::Settled),
            Step::Wait(obstacle) => return Ok(Outcome::Waiting(obstacle)),
            Step::Resize(size) => {
                self.objects.patch(set, json!({"spec": {"replicas": size}})).await?;
                format!("going from {} to {size} pods", seen.nodes.size)
            }
            Step::Restart(ordinal, store) => {
                if let Some(obstacle) = admin::obstacle_to_stop(&client()?, store, true).await? {
                    return Ok(Outcome::Waiting(format!("pod {ordinal} may not stop: {obstacle}")));
                }
                self.objects.delete(pod(ordinal)?).await?;
                format!("restarting pod {ordinal}")
            }
            Step::DeletePod(ordinal) => {
                self.objects.delete(pod(ordinal)?).await.map(|()| format!("replacing pod {ordinal}"))?
            }
            Step::MarkClaim(ordinal) => {
                self.objects.patch(claim(ordinal)?, marked(Some("true"))).await?;
                format!("pod {ordinal} is to leave")
            }
            Step::RemoveStore(ordinal, store_id) => {
                // PD gives a silent store up at once, so the others must have its regions' quorums.
                if let Some(obstacle) = admin::obstacle_to_stop(&client()?, store_id, false).await? {
                    return Ok(Outcome::Waiting(format!("pod {ordinal} may not leave: {obstacle}")));
                }
                self.objects.patch(claim(ordinal)?, marked(Some("true"))).await?;
                let request = RemoveStoreRequest { store_id, wait: Some(Default::default()), ..Default::default() };
                client()?
                    .remove_store(request)
                    .await
                    .map_err(admin::failure)
                    .with_context(|| format!("removing store {store_id}"))?;
                format!("removing store {store_id} of pod {ordinal}")
            }
            Step::KeepStore(ordinal, store_id) => {
                client()?.undrain_store(UndrainStoreRequest { store_id }).await.map_err(admin::failure)?;
                self.objects.patch(claim(ordinal)?, marked(None)).await?;
                format!("keeping store {store_id} of pod {ordinal}")
            }
            Step::DeleteClaim(ordinal) => {
                self.objects.delete(claim(ordinal)?).await?;
                format!("deleting the claim {}, whose store is removed", self.cluster.claim_name(ordinal))
            }
        };
        Ok(Outcome::Working(work))
    }
}
