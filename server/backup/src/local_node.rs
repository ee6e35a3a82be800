//! What a node needs to take backups itself, for the schedule or for the admin API.

use std::{path::Path, sync::Arc};

use anyhow::{Context, ensure};
use platform::{channels::Channels, key_source::KeySource, relay::Routes, stubs::admin_client::AdminClient, tls::Tls};
use proto::wire::{BackupSchedule, ClusterStatusRequest};

use super::{Nodes, Storage, location};

/// A node's ways to the other nodes and to the keys of backups.
#[derive(Clone)]
pub struct LocalNode {
    /// The address of its gRPC port.
    pub address: String,
    /// Its certificate, with which it calls the Backup service of all nodes.
    pub tls: Option<Arc<Tls>>,
    /// Its routes to the other nodes.
    pub routes: Arc<Routes>,
    /// Its `--backup-key-command`.
    pub key_command: Option<String>,
}

impl LocalNode {
    /// Returns new connections, which belong to the runtime that first uses them.
    pub fn channels(&self) -> Channels {
        Channels::with_routes(self.tls.clone(), self.routes.clone())
    }

    /// Asks for the cluster's nodes.
    pub async fn discover_nodes(&self, channels: &Channels) -> anyhow::Result<Nodes> {
        let mut admin = AdminClient::new(channels.to(&self.address.as_str().into())?);
        let status = admin.cluster_status(ClusterStatusRequest {}).await.map_err(tools::remote::describe_status)?;
        Nodes::new(channels, &self.address, status.get_ref())
    }

    /// Opens the location of `schedule`. With `create`, a missing directory is created.
    ///
    /// A schedule names no command: whoever may set it could then run any program on all nodes.
    pub async fn open_place(&self, schedule: &BackupSchedule, create: bool) -> anyhow::Result<Storage> {
        // The location is stored in the cluster and shown in the console.
        ensure!(
            !location::has_secrets(&schedule.location),
            "the URL may have no password and no query: give the nodes their credentials in the environment"
        );

        let key_source = if schedule.uses_key_command {
            let lacking = "the place takes its key from --backup-key-command, which this node lacks";
            Some(KeySource::Command(self.key_command.clone().context(lacking)?))
        } else if schedule.key_file.is_empty() {
            None
        } else {
            Some(KeySource::File(Path::new(&schedule.key_file).into()))
        };
        Storage::open(&schedule.location, create, key_source).await
    }
}
