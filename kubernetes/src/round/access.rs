//! The objects by which others reach, evict and scrape a cluster's pods.

use futures::future::join_all;
use k8s_openapi::api::{
    apps::v1::Deployment, core::v1::Service, networking::v1::NetworkPolicy, policy::v1::PodDisruptionBudget,
};
use kube::{ResourceExt, api::Patch};

use super::Round;
use crate::{
    admin,
    manifests::{self, Environment, PROXY},
    objects::{forced_apply, plain},
    observation::Observation,
    plan::Database,
    status::Outcome,
};

fn is_rolled_out(proxies: &Deployment) -> bool {
    let (wanted, status) =
        (proxies.spec.as_ref().and_then(|spec| spec.replicas), proxies.status.clone().unwrap_or_default());
    status.observed_generation == proxies.metadata.generation
        && [status.replicas, status.updated_replicas, status.available_replicas] == [wanted; 3]
}

fn has_all_voters(state: &admin::api::Cluster) -> bool {
    state.ready && state.under_replicated_regions == 0 && state.lagging_store_ids.is_empty()
}

impl Round<'_> {
    pub(super) async fn apply_network_policy(&self, seen: &Observation) -> anyhow::Result<()> {
        if !self.cluster.spec.network_policy.enabled {
            return self.objects.delete_owned::<NetworkPolicy>(&self.cluster.name_of("grpc"), self.cluster.uid()).await;
        }
        let is_guarded = self.find_guard(seen.selector.clone()).await?.is_some();
        let policy = manifests::network_policy(&self.cluster, &seen.selector, is_guarded);
        self.objects.apply::<NetworkPolicy>(policy).await.map(drop)
    }

    /// Applies the Service by which the nodes find each other.
    pub(super) async fn apply_nodes_service(&self, seen: &Observation) -> anyhow::Result<Environment> {
        let service: Service = self.objects.apply(manifests::nodes_service(&self.cluster, &seen.selector)).await?;
        let families = service.spec.and_then(|spec| spec.ip_families).unwrap_or_default();
        let has_ipv6 = families.iter().any(|family| family == "IPv6");
        Ok(Environment::new(&self.cluster, seen.set.as_ref(), &self.operator.image, has_ipv6))
    }

    /// Lets a node be evicted only while PD says that any one may stop.
    pub(super) async fn apply_node_budget(&self, seen: &Observation) -> anyhow::Result<()> {
        let allows_eviction = match (&seen.admin, &seen.nodes.database) {
            // The question is audited, and not needed while each region has all its voters.
            (Some((_, state)), _) if has_all_voters(state) => true,
            (Some((client, _)), Database::Seen(stores)) => {
                let questions =
                    Vec::from_iter(stores.ids.values().map(|store| admin::obstacle_to_stop(client, *store, false)));
                join_all(questions).await.into_iter().all(|answer| matches!(answer, Ok(None)))
            }
            (_, database) => matches!(database, Database::Unformed | Database::WithoutApi),
        };
        let budget =
            manifests::disruption_budget(&self.cluster, &self.cluster.name_any(), &seen.selector, allows_eviction);
        self.objects.apply::<PodDisruptionBudget>(budget).await.map(drop)
    }

    /// Opens the cluster to clients once it has its data, through the proxies once one of them is ready.
    pub(super) async fn advance_access(
        &self,
        seen: &Observation,
        environment: &Environment,
    ) -> anyhow::Result<Outcome> {
        self.apply_pod_monitor().await?;
        // Nodes of release 0.2 take no sessions from a proxy.
        let is_old = matches!(seen.nodes.database, Database::WithoutApi);
        if self.status.is_restoring || (seen.admin.is_none() && !is_old) {
            return Ok(Outcome::Settled);
        }

        let cluster = &self.cluster;
        let name = self.cluster.name_of("proxy");
        if !cluster.has_proxies() || is_old {
            self.objects.apply::<Service>(manifests::client_service(cluster, &environment.selector)).await?;
            self.objects.delete_owned::<Deployment>(&name, cluster.uid()).await?;
            self.objects.delete_owned::<PodDisruptionBudget>(&name, cluster.uid()).await?;
            return Ok(Outcome::Settled);
        }
        // The proxies follow the nodes, so that a wrong image never reaches them.
        if !seen.is_rolled_out() {
            return Ok(Outcome::Settled);
        }

        let selector = cluster.labels_of(PROXY);
        let proxies: Deployment = self.objects.apply(manifests::proxies(cluster, environment)).await?;
        self.objects
            .apply::<PodDisruptionBudget>(manifests::disruption_budget(cluster, &name, &selector, true))
            .await?;
        if proxies.status.as_ref().and_then(|status| status.available_replicas) > Some(0) {
            self.objects.apply::<Service>(manifests::client_service(cluster, &selector)).await?;
        }
        Ok(if is_rolled_out(&proxies) {
            Outcome::Settled
        } else {
            Outcome::Waiting(format!("the Deployment {name} is not ready"))
        })
    }

    /// Does nothing where the Prometheus operator's resources are not installed.
    async fn apply_pod_monitor(&self) -> anyhow::Result<()> {
        let Some(monitor) = manifests::pod_monitor(&self.cluster) else { return Ok(()) };
        let monitors = self.objects.dynamic_api(&manifests::pod_monitor_kind());
        match monitors.patch(&self.cluster.name_of("pods"), &forced_apply(), &Patch::Apply(monitor)).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            applied => applied.map(drop).map_err(plain),
        }
    }
}
