//! One round for one cluster.
//!
//! | file | |
//! | --- | --- |
//! | `neighbours` | names and network policies of others |
//! | `secrets` | certificates and the first password |
//! | `nodes` | the StatefulSet, the claims, and the plan's steps |
//! | `access` | Services, proxies, budgets, the network policy and the PodMonitor |
//! | `database` | the restore, the password, the backup schedule and the end of an upgrade |

mod access;
mod database;
mod neighbours;
mod nodes;
mod secrets;

use std::{sync::Arc, time::Duration};

use k8s_openapi::{api::core::v1::Pod, jiff::Timestamp};
use kube::{
    Client, Resource, ResourceExt,
    api::{Patch, PatchParams},
    runtime::{
        controller::Action,
        events::{Event, EventType, Recorder},
    },
};
use serde_json::json;

use crate::{
    names::digest,
    objects::Objects,
    observation::Observation,
    resource::{FlareCluster, Status},
    status::Outcome,
};

/// The time between two rounds while there is work, and while there is none. A change of a pod begins one at once.
const BUSY_INTERVAL: Duration = Duration::from_secs(2);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// What all rounds share.
pub struct Operator {
    pub client: Client,
    pub recorder: Recorder,
    /// The operator's own image.
    pub image: String,
}

struct Round<'a> {
    operator: &'a Operator,
    objects: Objects,
    cluster: FlareCluster,
    /// The status that the round will write.
    status: Status,
    now: Timestamp,
}

/// Takes a cluster one step towards its resource, and tells how it stands.
pub async fn reconcile(cached: Arc<FlareCluster>, operator: Arc<Operator>) -> Result<Action, kube::Error> {
    let objects = Objects { client: operator.client.clone(), namespace: cached.namespace().unwrap_or_default() };
    // The cache may lack the status of the last round.
    let cluster = objects.api::<FlareCluster>().get_opt(&cached.name_any()).await?;
    let Some(cluster) = cluster.filter(|cluster| cluster.metadata.deletion_timestamp.is_none()) else {
        return Ok(Action::await_change());
    };

    let status = Status {
        observed_generation: cluster.metadata.generation.unwrap_or(0),
        ..cluster.status.clone().unwrap_or_default()
    };
    let mut round = Round { operator: &operator, objects, cluster, status, now: Timestamp::now() };
    let outcome = round.run().await.unwrap_or_else(|error| Outcome::Failed(format!("{error:#}")));
    round.report(&outcome).await?;
    Ok(Action::requeue(if outcome == Outcome::Settled { IDLE_INTERVAL } else { BUSY_INTERVAL }))
}

impl Round<'_> {
    async fn run(&mut self) -> anyhow::Result<Outcome> {
        let seen = Observation::read(&self.objects, &self.cluster, &self.status, self.now.as_second()).await?;
        if let Some(name) = self.find_leftover(&seen) {
            return Ok(Outcome::Waiting(format!("{name} of an earlier resource is being deleted")));
        }
        self.status.is_restoring = self.restore_marker().await?.is_some();
        self.note_state(&seen);

        // A cluster that runs needs these whatever its resource says.
        self.annotate_zones(&seen).await?;
        if seen.set.as_ref().is_some_and(|set| self.owns(set)) {
            self.apply_node_budget(&seen).await?;
            self.apply_network_policy(&seen).await?;
            if self.cluster.validity().is_ok() {
                self.renew_certificates().await?;
            }
        }
        if let Some(fault) = self.find_fault(&seen).await? {
            return Ok(Outcome::Refused(fault));
        }

        if seen.set.is_none() && seen.claims.is_empty() && !self.status.is_founded_here {
            // The marker and the status must say so before a volume exists.
            self.set_restore_marker(self.cluster.spec.restore_from.is_some()).await?;
            self.status.is_founded_here = true;
            return Ok(Outcome::Working("founding the cluster".to_owned()));
        }
        if seen.set.is_none() {
            self.apply_network_policy(&seen).await?;
            self.renew_certificates().await?;
            self.create_password().await?;
        }

        let environment = self.apply_nodes_service(&seen).await?;
        let of_nodes = self.advance_nodes(&seen, &environment).await?;
        if matches!(of_nodes, Outcome::Working(_)) {
            return Ok(of_nodes);
        }
        let of_access = self.advance_access(&seen, &environment).await?;
        let of_database = self.advance_database(&seen, of_nodes == Outcome::Settled).await?;

        let open = [of_nodes, of_database, of_access].into_iter().filter(|outcome| *outcome != Outcome::Settled);
        Ok(open.min_by_key(|outcome| matches!(outcome, Outcome::Waiting(_))).unwrap_or(Outcome::Settled))
    }

    fn owns(&self, object: &impl ResourceExt) -> bool {
        object.owner_references().iter().any(|owner| Some(&owner.uid) == self.cluster.metadata.uid.as_ref())
    }

    /// Names what an earlier resource of this name has had, and Kubernetes still deletes. A pod that has outlasted its
    /// time lies on a lost machine, and is not waited for.
    fn find_leftover(&self, seen: &Observation) -> Option<String> {
        if let Some(set) = &seen.set {
            let is_owned = set.owner_references().iter().any(|owner| owner.kind == "FlareCluster");
            return (is_owned && !self.owns(set)).then(|| "the StatefulSet".to_owned());
        }
        let is_leaving = |pod: &&Pod| {
            !pod.owner_references().is_empty()
                && pod.metadata.deletion_timestamp.as_ref().is_none_or(|end| end.0 > self.now)
        };
        let pod = seen.pods.values().find(is_leaving).map(|pod| format!("the pod {}", pod.name_any()));
        let claim = seen.claims.values().find(|claim| claim.metadata.deletion_timestamp.is_some());
        pod.or_else(|| claim.map(|claim| format!("the claim {}", claim.name_any())))
    }

    /// Returns why the resource is refused, if it is.
    async fn find_fault(&self, seen: &Observation) -> anyhow::Result<Option<String>> {
        let cluster = &self.cluster;
        let checked = cluster.check().and_then(|()| seen.set.iter().try_for_each(|set| cluster.check_fits(set)));
        if let Err(fault) = checked {
            return Ok(Some(format!("{fault:#}")));
        }
        if let Some(fault) = self.find_clash(seen).await? {
            return Ok(Some(fault));
        }
        match self.find_missing_secret().await? {
            Some(fault) => Ok(Some(fault)),
            None => self.find_volume_fault(seen).await,
        }
    }

    fn note_state(&mut self, seen: &Observation) {
        let ready = seen.nodes.pods.values().filter(|pod| pod.ready_for.is_some() && !pod.is_terminating).count();
        self.status.replicas = seen.pods.len() as u32;
        self.status.ready_replicas = ready as u32;

        let state = seen.admin.as_ref().map(|(_, state)| state);
        if let Some(state) = state {
            self.status.cluster_id.clone_from(&state.id);
            self.status.cluster_version = state.version;
        }
        let (reason, message) = match state {
            None => ("NoAnswer", "no node tells the cluster's state".to_owned()),
            Some(_) if self.status.is_restoring => ("Restoring", "the backup is not restored yet".to_owned()),
            Some(state) if state.regions_without_leader > 0 => ("NoLeader", "some regions have no leader".to_owned()),
            Some(_) if ready == 0 => ("NoPod", "no pod is ready".to_owned()),
            Some(_) => ("Serving", format!("{ready} of {} nodes serve", seen.nodes.size)),
        };
        self.status.set_condition("Ready", reason == "Serving", (reason, message), self.now);
    }

    /// Writes the status, and an event for all that is new but waiting.
    async fn report(&mut self, outcome: &Outcome) -> Result<(), kube::Error> {
        let (reason, message) = outcome.describe();
        let is_new =
            self.status.set_condition("Settled", *outcome == Outcome::Settled, (reason, message.clone()), self.now);
        if self.cluster.status.as_ref() != Some(&self.status) {
            let patch = Patch::Merge(json!({"metadata": {"uid": self.cluster.uid()}, "status": self.status}));
            self.objects
                .api::<FlareCluster>()
                .patch_status(&self.cluster.name_any(), &PatchParams::default(), &patch)
                .await?;
        }

        if is_new {
            tracing::info!(cluster = self.cluster.name_any(), "{message}");
        }
        let type_ = match outcome {
            Outcome::Settled | Outcome::Working(_) if is_new => EventType::Normal,
            Outcome::Refused(_) | Outcome::Failed(_) if is_new => EventType::Warning,
            _ => return Ok(()),
        };
        // Events with the same action count as repetitions, and keep the first one's note.
        let action = format!("Reconcile-{}", digest(&json!(message)));
        let event = Event { type_, reason: reason.to_owned(), note: Some(message), action, secondary: None };
        self.operator.recorder.publish(&event, &self.cluster.object_ref(&())).await
    }
}
