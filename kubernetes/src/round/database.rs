//! What the operator sets inside the database. Each of these may be repeated after a kill.

use anyhow::Context;
use k8s_openapi::api::{
    batch::v1::Job,
    core::v1::{ConfigMap, Pod, Secret},
};
use kube::{ResourceExt, api::ListParams};
use tonic::Code;

use super::{Round, secrets::random_bytes};
use crate::{
    admin::{
        Client,
        api::{self, BackupPlace, BackupSchedule, OperationState},
        failure,
    },
    manifests::{self, BACKUP_KEY_FILE},
    names::{DIGEST_ANNOTATION, MANAGER, MANAGER_LABEL},
    objects::value_of,
    observation::{Observation, trouble_of},
    resource::Backup,
    status::Outcome,
    validation::duration,
};

/// How long a round waits for an upgrade to be finalized.
const FINALIZING_WAIT: prost_types::Duration = prost_types::Duration { seconds: 10, nanos: 0 };

fn schedule_of(backup: &Backup) -> anyhow::Result<BackupSchedule> {
    let interval = |field, text: &Option<String>, default| {
        anyhow::Ok(Some(duration(field, text.as_deref().unwrap_or(default))?.try_into()?))
    };
    let key_file = if backup.place.key_secret_name.is_some() { BACKUP_KEY_FILE } else { "" };
    Ok(BackupSchedule {
        place: Some(BackupPlace {
            location: backup.place.location.clone(),
            key_file: key_file.to_owned(),
            key_from_nodes: false,
        }),
        every: interval("backup.every", &backup.every, "1d")?,
        keep: interval("backup.keep", &backup.keep, "7d")?,
        ..BackupSchedule::default()
    })
}

impl Round<'_> {
    /// Takes the next step inside the database. `are_nodes_settled` means that all pods are current and ready.
    pub(super) async fn advance_database(
        &mut self,
        seen: &Observation,
        are_nodes_settled: bool,
    ) -> anyhow::Result<Outcome> {
        let Some(mut client) = seen.admin.as_ref().map(|(client, _)| client.clone()) else {
            return Ok(Outcome::Settled);
        };
        if self.status.is_restoring {
            return if are_nodes_settled { self.restore().await } else { Ok(Outcome::Settled) };
        }
        if self.status.ready_replicas == 0 {
            return Ok(Outcome::Settled);
        }

        let mut outcome = self.set_password(&mut client).await?;
        // Each node needs the place, which comes with the template.
        if outcome == Outcome::Settled && seen.is_rolled_out() {
            outcome = self.set_schedule(&mut client).await.context("the backup schedule")?;
        }
        if matches!(outcome, Outcome::Settled | Outcome::Waiting(_)) && are_nodes_settled {
            return Ok(self.finalize(&mut client).await.context("finalizing the upgrade")?.unwrap_or(outcome));
        }
        Ok(outcome)
    }

    pub(super) async fn restore_marker(&self) -> anyhow::Result<Option<ConfigMap>> {
        let marker = self.objects.api::<ConfigMap>().get_opt(&self.cluster.restore_marker()).await?;
        Ok(marker.filter(|marker| marker.labels().get(MANAGER_LABEL).is_some_and(|manager| manager == MANAGER)))
    }

    pub(super) async fn set_restore_marker(&self, is_restoring: bool) -> anyhow::Result<()> {
        match self.restore_marker().await? {
            None if is_restoring => {
                self.objects.apply::<ConfigMap>(manifests::restore_marker(&self.cluster)).await.map(drop)
            }
            Some(marker) if !is_restoring => self.objects.delete(&marker).await,
            _ => Ok(()),
        }
    }

    async fn restore(&self) -> anyhow::Result<Outcome> {
        let Some(restore) = &self.cluster.spec.restore_from else {
            return Ok(Outcome::Refused(
                "restoreFrom is gone before the restore has ended: begin with a new cluster".to_owned(),
            ));
        };
        let wanted = manifests::restore_job(&self.cluster, restore);
        let name = self.cluster.name_of("restore");
        let Some(job) = self.objects.api::<Job>().get_opt(&name).await? else {
            self.objects.apply::<Job>(wanted).await?;
            return Ok(Outcome::Working(format!("restoring {}", restore.place.location)));
        };

        let conditions = job.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
        let has = |kind: &str| conditions.iter().any(|condition| condition.type_ == kind && condition.status == "True");
        let digest = job.annotations().get(DIGEST_ANNOTATION).map(String::as_str);
        if has("Complete") && self.owns(&job) {
            self.set_restore_marker(false).await?;
            Ok(Outcome::Working("the backup is restored".to_owned()))
        } else if digest != wanted["metadata"]["annotations"][DIGEST_ANNOTATION].as_str() || !self.owns(&job) {
            self.objects.delete(&job).await.map(|()| Outcome::Working(format!("replacing the Job {name}")))
        } else {
            let pods =
                self.objects.api::<Pod>().list(&ListParams::default().labels(&format!("job-name={name}"))).await?;
            let is_failed = |pod: &&Pod| pod.status.as_ref().is_some_and(|it| it.phase.as_deref() == Some("Failed"));
            let failed = pods.iter().filter(is_failed).max_by_key(|pod| pod.creation_timestamp());
            Ok(match failed.map(trouble_of) {
                Some(error) if has("Failed") => {
                    Outcome::Failed(format!("{error}. To try again, delete the Job {name}"))
                }
                Some(error) => Outcome::Waiting(format!("the Job {name} tries again after: {error}")),
                None => Outcome::Waiting(format!("the Job {name} restores the backup")),
            })
        }
    }

    /// Sets the password of postgres whenever its Secret has changed.
    async fn set_password(&mut self, client: &mut Client) -> anyhow::Result<Outcome> {
        let (name, spec) = (self.cluster.password_secret(), &self.cluster.spec);
        // The Secret that the operator has made may be that of an earlier cluster.
        if spec.superuser.is_none() && spec.restore_from.is_some() {
            return Ok(Outcome::Settled);
        }
        let Some(secret) = self.objects.api::<Secret>().get_opt(&name).await? else { return Ok(Outcome::Settled) };
        let version = format!("{name}/{}", secret.resource_version().unwrap_or_default());
        if version == self.status.password_version {
            return Ok(Outcome::Settled);
        }

        // A Secret that was made from a file has that file's last line break.
        let password = value_of(&secret, "password")?;
        let verifier = scram::verifier(password.trim_end_matches(['\r', '\n']), &random_bytes()?);
        client
            .set_password(api::SetPasswordRequest { role: "postgres".to_owned(), verifier })
            .await
            .map_err(failure)?;
        self.status.password_version = version;
        Ok(Outcome::Working(format!("the role postgres has the password of the Secret {name}")))
    }

    /// A schedule that was set by hand stays, unless the resource has one.
    async fn set_schedule(&mut self, client: &mut Client) -> anyhow::Result<Outcome> {
        let Some(backup) = &self.cluster.spec.backup else {
            if !self.status.has_backup_schedule {
                return Ok(Outcome::Settled);
            }
            client.delete_backup_schedule(api::DeleteBackupScheduleRequest {}).await.map_err(failure)?;
            self.status.has_backup_schedule = false;
            return Ok(Outcome::Working("the backup schedule is removed".to_owned()));
        };

        let wanted = schedule_of(backup)?;
        self.status.has_backup_schedule = true;
        let current = match client.get_backup_schedule(api::GetBackupScheduleRequest {}).await {
            Err(status) if status.code() == Code::NotFound => api::BackupScheduleStatus::default(),
            answer => answer.map_err(failure)?.into_inner(),
        };
        let essentials = |it: &BackupSchedule| {
            (
                it.place
                    .as_ref()
                    .map(|place| (place.location.trim_end_matches('/').to_owned(), place.key_file.clone())),
                it.every,
                it.keep,
            )
        };
        if current.schedule.as_ref().map(essentials) != Some(essentials(&wanted)) {
            let request = api::SetBackupScheduleRequest { schedule: Some(wanted), allow_unencrypted: false };
            client.set_backup_schedule(request).await.map_err(failure)?;
            return Ok(Outcome::Working(format!("backups go to {}", backup.place.location)));
        }

        Ok(match current.restorable_to {
            _ if !current.error.is_empty() => Outcome::Waiting(format!("the backup schedule fails: {}", current.error)),
            None => Outcome::Waiting("the first backup has not ended".to_owned()),
            Some(_) => Outcome::Settled,
        })
    }

    /// Returns `None` unless the resource asks for that, and it is not done yet.
    async fn finalize(&mut self, client: &mut Client) -> anyhow::Result<Option<Outcome>> {
        let image = &self.cluster.spec.image;
        if self.cluster.spec.finalized_image.as_ref() != Some(image) || self.status.finalized_image == *image {
            return Ok(None);
        }
        let request = api::FinalizeUpgradeRequest { wait: Some(FINALIZING_WAIT), ..Default::default() };
        let operation = client.finalize_upgrade(request).await.map_err(failure)?.into_inner();
        if operation.state() != OperationState::Succeeded {
            return Ok(Some(Outcome::Waiting(format!("the upgrade is being finalized: {}", operation.progress))));
        }
        self.status.finalized_image.clone_from(image);
        Ok(Some(Outcome::Working(format!("the upgrade to {image} is finalized"))))
    }
}
