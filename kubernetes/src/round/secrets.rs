//! The Secrets of a cluster. That of the CA and that of the password outlast the resource, as the volumes do.

use anyhow::Context;
use k8s_openapi::api::core::v1::Secret;
use kube::{ResourceExt, api::PostParams};
use serde_json::json;
use time::OffsetDateTime;

use super::Round;
use crate::{
    certificates::{self, Credentials},
    manifests,
    names::{DIGEST_ANNOTATION, Holder, digest},
    objects::{plain, value_of},
    resource::TLS_KEYS,
};

/// Returns random bytes for a password or a salt.
pub(super) fn random_bytes<const N: usize>() -> anyhow::Result<[u8; N]> {
    let mut bytes = [0; N];
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut bytes).ok().context("no random numbers")?;
    Ok(bytes)
}

impl Round<'_> {
    /// Names a Secret or a key that the resource needs, and that is missing.
    pub(super) async fn find_missing_secret(&self) -> anyhow::Result<Option<String>> {
        let is_restoring = self.status.is_restoring || self.status.cluster_id.is_empty();
        for (name, keys) in self.cluster.needed_secrets(is_restoring) {
            let Some(secret) = self.objects.api::<Secret>().get_opt(&name).await? else {
                return Ok(Some(format!("the Secret {name} does not exist")));
            };
            if let Some(error) = keys.into_iter().find_map(|key| value_of(&secret, key).err()) {
                return Ok(Some(format!("{error:#}")));
            }
        }
        Ok(None)
    }

    /// Creates the Secret with the password of a new cluster, unless the user has one or a backup brings it.
    pub(super) async fn create_password(&self) -> anyhow::Result<()> {
        let (secrets, name, spec) = (self.objects.api::<Secret>(), self.cluster.password_secret(), &self.cluster.spec);
        if !self.status.is_founded_here
            || self.status.is_restoring
            || spec.insecure
            || secrets.get_opt(&name).await?.is_some()
        {
            return Ok(());
        }
        let values = json!({"username": "postgres", "password": hex::encode(random_bytes::<20>()?)});
        let secret = json!({"metadata": {"name": name}, "type": "kubernetes.io/basic-auth", "stringData": values});
        secrets.create(&PostParams::default(), &serde_json::from_value(secret)?).await.map(drop).map_err(plain)
    }

    /// Issues the certificates that are missing or due, or whose names or validity have changed.
    pub(super) async fn renew_certificates(&self) -> anyhow::Result<()> {
        if !self.cluster.has_own_authority() {
            return Ok(());
        }
        let now = OffsetDateTime::from_unix_timestamp(self.now.as_second())?;
        let authority = self.authority(now).await?;

        for holder in Holder::ALL {
            let Some((name, [ca, certificate, key])) = self.cluster.certificate_secret(holder) else { continue };
            let wanted = digest(&json!([
                authority.certificate,
                certificates::hosts(&self.cluster, holder),
                self.cluster.spec.tls.validity
            ]));
            let is_current = |secret: &Secret| {
                secret.annotations().get(DIGEST_ANNOTATION) == Some(&wanted)
                    && self.owns(secret)
                    && value_of(secret, certificate).is_ok_and(|text| !certificates::is_due(&text, now))
            };
            if self.objects.api::<Secret>().get_opt(&name).await?.as_ref().is_some_and(is_current) {
                continue;
            }

            let issued = certificates::issue(&self.cluster, holder, &authority, now)?;
            let mut metadata = manifests::metadata(&self.cluster, &name);
            metadata["annotations"] = json!({DIGEST_ANNOTATION: wanted});
            let values = json!({ca: authority.certificate, certificate: issued.certificate, key: issued.key});
            let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "kubernetes.io/tls", "stringData": values});
            self.objects.apply::<Secret>(secret).await?;
            tracing::info!(cluster = self.cluster.name_any(), "issued the certificate in the Secret {name}");
        }
        Ok(())
    }

    /// Returns the CA, which is created or renewed first if need be.
    async fn authority(&self, now: OffsetDateTime) -> anyhow::Result<Credentials> {
        let (secrets, name) = (self.objects.api::<Secret>(), self.cluster.name_of("ca"));
        let [_, certificate, key] = TLS_KEYS;
        let values = |authority: &Credentials| json!({certificate: authority.certificate, key: authority.key});

        let Some(secret) = secrets.get_opt(&name).await? else {
            // A new CA would reach the pods one by one, and they would refuse each other meanwhile.
            let is_in_use = secrets.get_opt(&self.cluster.name_of("node-tls")).await?.is_some_and(|it| self.owns(&it));
            anyhow::ensure!(
                !is_in_use,
                "the Secret {name} is gone: put it back, or delete this resource and create it again"
            );

            let authority = certificates::authority(&self.cluster, None, now)?;
            let secret =
                json!({"metadata": {"name": name}, "type": "kubernetes.io/tls", "stringData": values(&authority)});
            secrets.create(&PostParams::default(), &serde_json::from_value(secret)?).await.map_err(plain)?;
            return Ok(authority);
        };

        let stored = Credentials { certificate: value_of(&secret, certificate)?, key: value_of(&secret, key)? };
        if !certificates::is_due(&stored.certificate, now) {
            return Ok(stored);
        }
        let renewed = certificates::authority(&self.cluster, Some(&stored.key), now)?;
        self.objects.patch(&secret, json!({"stringData": values(&renewed)})).await.map(|()| renewed)
    }
}
