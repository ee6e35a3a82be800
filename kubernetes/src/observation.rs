//! Reads a cluster's pods, claims and stores, and reduces them to what the plan needs.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ContainerStatus, PersistentVolumeClaim, Pod},
};
use kube::{ResourceExt, api::ListParams};

use crate::{
    admin::{
        self, Silence,
        api::{self, ListOperationsRequest, StoreState},
    },
    names::{Holder, LEAVING_ANNOTATION, Labels, REPLACE_ANNOTATION},
    objects::Objects,
    plan::{self, Database, Mark, Nodes, Stores},
    resource::{FlareCluster, Status},
};

/// All that a round has seen.
pub struct Observation {
    pub set: Option<StatefulSet>,
    /// The labels that select the nodes' pods.
    pub selector: Labels,
    pub pods: BTreeMap<u32, Pod>,
    /// The names of other pods with those labels.
    pub strangers: Vec<String>,
    pub claims: BTreeMap<u32, PersistentVolumeClaim>,
    /// A node that answers, and what it has told.
    pub admin: Option<(admin::Client, api::Cluster)>,
    pub nodes: Nodes,
}

impl Observation {
    /// Reads the pods before the stores. So the plan knows the store of each node that it sees stopped.
    pub async fn read(objects: &Objects, cluster: &FlareCluster, status: &Status, now_s: i64) -> anyhow::Result<Self> {
        let set = objects.api::<StatefulSet>().get_opt(&cluster.name_any()).await?;
        let selector = set.as_ref().and_then(|set| set.spec.as_ref()?.selector.match_labels.clone());
        let selector: Labels = selector.unwrap_or_else(|| cluster.labels_of("flaredb"));
        let of_nodes = ListParams::default().labels_from(&selector.clone().into_iter().collect());

        let pods = objects.api::<Pod>().list(&of_nodes).await?;
        let strangers = pods.iter().map(Pod::name_any).filter(|name| cluster.ordinal_of(name).is_none()).collect();
        let pods =
            BTreeMap::from_iter(pods.into_iter().filter_map(|pod| Some((cluster.ordinal_of(&pod.name_any())?, pod))));
        let claims = objects.api::<PersistentVolumeClaim>().list(&ListParams::default()).await?.into_iter();
        let with_ordinal =
            |it: PersistentVolumeClaim| Some((cluster.ordinal_of(it.name_any().strip_prefix("data-")?)?, it));
        let claims = BTreeMap::from_iter(claims.filter_map(with_ordinal));

        let revision = set.as_ref().and_then(|set| set.status.as_ref()?.update_revision.as_ref());
        let nodes = Nodes {
            size: set.as_ref().and_then(|set| set.spec.as_ref()?.replicas).unwrap_or(0).unsigned_abs(),
            pods: pods.iter().map(|(ordinal, pod)| (*ordinal, pod_state(pod, revision, now_s))).collect(),
            claims: claims.iter().map(|(ordinal, claim)| (*ordinal, claim_state(claim))).collect(),
            database: Database::Silent("there is no pod".to_owned()),
        };
        let mut observation = Observation { set, selector, pods, strangers, claims, admin: None, nodes };
        observation.nodes.database = observation.read_database(objects, cluster, status).await?;
        Ok(observation)
    }

    async fn read_database(
        &mut self,
        objects: &Objects,
        cluster: &FlareCluster,
        status: &Status,
    ) -> anyhow::Result<Database> {
        let has_formed = !status.is_founded_here || !status.cluster_id.is_empty();
        let silent = |reason: String| if has_formed { Database::Silent(reason) } else { Database::Unformed };
        let running = self.nodes.pods.iter().filter(|(_, pod)| pod.is_running);
        let addresses = Vec::from_iter(running.map(|(ordinal, _)| cluster.address(*ordinal)));
        if addresses.is_empty() {
            let trouble = self.nodes.pods.values().next().map_or("there is no pod", |pod| &pod.trouble);
            return Ok(silent(format!("none runs: {trouble}")));
        }

        let tls = match cluster.certificate_secret(Holder::Node) {
            Some((name, keys)) => match objects.secret_values(&name, keys).await {
                Ok(files) => Some(admin::tls_config(files)),
                Err(error) => return Ok(silent(format!("{error:#}"))),
            },
            None => None,
        };
        let (mut client, state) = match admin::connect(&addresses, tls.as_ref(), &status.cluster_id).await {
            Ok(answer) => answer,
            Err(Silence::WithoutApi) => return Ok(Database::WithoutApi),
            Err(Silence::Other(reason)) => return Ok(silent(reason)),
        };

        let operations = client.list_operations(ListOperationsRequest { running_only: true }).await;
        let removal = match operations {
            Ok(list) => list.into_inner().operations.into_iter().find(|operation| operation.method == "RemoveStore"),
            // While PD runs release 0.2, it knows no operations.
            Err(status) if matches!(status.code(), tonic::Code::FailedPrecondition | tonic::Code::Unimplemented) => {
                None
            }
            Err(status) => return Ok(silent(admin::describe(&status))),
        };
        let ids = store_ids(cluster, &state);
        let is_emptied = |id: u64| state.stores.iter().any(|it| it.id == id && it.draining && it.replica_count == 0);
        let emptied = ids.iter().filter(|(_, id)| is_emptied(**id)).map(|(ordinal, _)| *ordinal).collect();
        let stores = Stores { ids, emptied, removal: removal.map(|operation| operation.progress) };
        self.admin = Some((client, state));
        Ok(Database::Seen(stores))
    }

    /// Returns whether the StatefulSet's controller has seen its newest template, so that the pods' revisions count.
    pub fn is_revision_known(&self) -> bool {
        self.set
            .as_ref()
            .is_some_and(|set| set.status.as_ref().and_then(|it| it.observed_generation) == set.metadata.generation)
    }

    /// Returns whether all pods have the newest template.
    pub fn is_rolled_out(&self) -> bool {
        self.is_revision_known() && self.nodes.pods.values().all(|pod| !pod.is_outdated)
    }
}

fn store_ids(cluster: &FlareCluster, state: &api::Cluster) -> BTreeMap<u32, u64> {
    let mut stores = Vec::from_iter(state.stores.iter().filter(|store| store.state() != StoreState::Removed));
    stores.sort_by_key(|store| (!state.replaced_store_ids.contains(&store.id), store.id));
    let ordinal_of = |address: &str| {
        cluster.ordinal_of(address.split('.').next()?).filter(|ordinal| cluster.address(*ordinal) == address)
    };
    stores.into_iter().filter_map(|store| Some((ordinal_of(&store.address)?, store.id))).collect()
}

fn claim_state(claim: &PersistentVolumeClaim) -> plan::Claim {
    let has = |annotation: &str| claim.annotations().get(annotation).is_some_and(|value| value == "true");
    let mark = has(REPLACE_ANNOTATION).then_some(Mark::Replace).or(has(LEAVING_ANNOTATION).then_some(Mark::Leave));
    plan::Claim { mark, is_terminating: claim.metadata.deletion_timestamp.is_some() }
}

fn pod_state(pod: &Pod, revision: Option<&String>, now_s: i64) -> plan::Pod {
    let status = pod.status.clone().unwrap_or_default();
    let readiness = status.conditions.iter().flatten().find(|it| it.type_ == "Ready");
    let is_ready = readiness.is_some_and(|it| it.status == "True");
    let is_running =
        |container: &ContainerStatus| container.state.as_ref().is_some_and(|state| state.running.is_some());
    let since = readiness.and_then(|it| it.last_transition_time.clone()).or_else(|| pod.creation_timestamp());
    let age = Duration::from_secs(since.map_or(0, |time| now_s - time.0.as_second()).max(0).unsigned_abs());
    plan::Pod {
        is_outdated: revision.is_some() && pod.labels().get("controller-revision-hash") != revision,
        is_running: status.container_statuses.iter().flatten().any(is_running),
        is_terminating: pod.metadata.deletion_timestamp.is_some(),
        ready_for: is_ready.then_some(age),
        unready_for: if is_ready { Duration::ZERO } else { age },
        trouble: trouble_of(pod),
    }
}

/// Returns the last line of a program's `log` that tells of an error.
fn last_error(log: &str) -> Option<&str> {
    log.lines().rfind(|line| line.starts_with("flaredb:") || line.to_lowercase().contains("error"))
}

/// Returns what Kubernetes knows about why a pod does not serve.
pub fn trouble_of(pod: &Pod) -> String {
    let status = pod.status.clone().unwrap_or_default();
    let unscheduled = status.conditions.iter().flatten().find(|it| it.type_ == "PodScheduled" && it.status != "True");
    let of_container = |container: &ContainerStatus| {
        let state = container.state.as_ref().filter(|state| state.running.is_none())?;
        let ended = state.terminated.as_ref().or_else(|| container.last_state.as_ref()?.terminated.as_ref());
        let last_words = ended.filter(|it| it.exit_code != 0).and_then(|it| last_error(it.message.as_ref()?));
        last_words.map(str::to_owned).or_else(|| state.waiting.as_ref()?.reason.clone()).or_else(|| {
            ended.filter(|it| it.exit_code != 0).map(|it| format!("it has ended with exit code {}", it.exit_code))
        })
    };

    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let trouble =
        unscheduled.and_then(|condition| condition.message.clone()).or_else(|| containers.find_map(of_container));
    trouble.unwrap_or_else(|| "it starts, or its /readyz tells why".to_owned())
}
