//! What the schema cannot refuse: flags, sizes, and a resource that does not fit the cluster that exists. Pure logic,
//! without I/O. While a resource is refused, the operator changes no pod and no volume.

use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;

use crate::{
    names::Holder,
    quantity,
    resource::{FlareCluster, Place},
};

/// The least value of --memory.
const LEAST_MEMORY_MIB: u64 = 512;
/// A kubelet takes a minute or two to show a pod its renewed Secret.
const LEAST_VALIDITY: Duration = Duration::from_mins(30);
/// The flags of `flaredb start` that the operator decides.
const OWN_FLAGS: [&str; 12] = [
    "--config",
    "--data-dir",
    "--listen",
    "--sql-listen",
    "--http-listen",
    "--advertise",
    "--memory",
    "--insecure",
    "--container",
    "--certs-dir",
    "--encryption-key-file",
    "--encryption-key-command",
];

/// Reads the duration in the resource's `field`.
pub fn duration(field: &str, text: &str) -> anyhow::Result<Duration> {
    humantime::parse_duration(text).with_context(|| format!("{field} must be a duration such as 12h or 7d"))
}

fn check_place(field: &str, place: &Place) -> anyhow::Result<()> {
    let is_path = place.location.starts_with('/');
    ensure!(is_path == place.claim_name.is_some(), "{field} needs a claimName for a path, and none for a bucket");
    Ok(())
}

impl FlareCluster {
    /// Returns the value of --memory.
    pub fn memory_mib(&self) -> anyhow::Result<u64> {
        let limit = self.spec.resources.limits.as_ref().and_then(|limits| quantity::bytes(&limits.get("memory")?.0));
        let mib = (limit.context("resources.limits.memory must be a size such as 4Gi")? >> 20)
            * u64::from(self.spec.memory_percent)
            / 100;
        ensure!(
            mib >= LEAST_MEMORY_MIB,
            "memoryPercent of resources.limits.memory must be {LEAST_MEMORY_MIB}Mi or more"
        );
        Ok(mib)
    }

    /// Returns the size of each volume.
    pub fn storage_bytes(&self) -> anyhow::Result<u64> {
        quantity::bytes(&self.spec.storage.size).context("storage.size must be a size such as 50Gi")
    }

    /// Returns how long the operator's certificates last.
    pub fn validity(&self) -> anyhow::Result<Duration> {
        let validity = duration("tls.validity", &self.spec.tls.validity)?;
        ensure!(
            (LEAST_VALIDITY..=Duration::from_hours(24 * 1000)).contains(&validity),
            "tls.validity must be 30m to 1000d"
        );
        Ok(validity)
    }

    /// Checks the resource by itself.
    pub fn check(&self) -> anyhow::Result<()> {
        let spec = &self.spec;
        self.memory_mib().and(self.storage_bytes()).and(self.validity())?;
        for flag in spec.extra_args.iter().filter_map(|argument| argument.split('=').next()) {
            ensure!(!OWN_FLAGS.contains(&flag), "extraArgs has {flag}, which the operator sets");
        }

        if let Some(backup) = &spec.backup {
            check_place("backup", &backup.place)?;
            for (field, text) in [("backup.every", &backup.every), ("backup.keep", &backup.keep)] {
                text.as_deref().map(|text| duration(field, text)).transpose()?;
            }
            let has_key = backup.place.key_secret_name.is_some();
            ensure!(has_key || spec.encryption.is_none(), "an encrypted cluster needs backup.keySecretName");
        }
        if let Some(restore) = &spec.restore_from {
            check_place("restoreFrom", &restore.place)?;
            let is_relative = restore.to_time.as_ref().is_some_and(|time| time.starts_with('-'));
            ensure!(!is_relative, "restoreFrom.toTime must be a date and a time, so that each try restores the same");
            let is_shared =
                |it: &Place| (&it.location, &it.claim_name) == (&restore.place.location, &restore.place.claim_name);
            ensure!(
                !spec.backup.iter().any(|it| is_shared(&it.place)),
                "a restored cluster needs a backup.location of its own"
            );
        }
        Ok(())
    }

    /// Checks the resource against the StatefulSet that exists, which the chart of release 0.2 may have made.
    pub fn check_fits(&self, set: &StatefulSet) -> anyhow::Result<()> {
        let pod = set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
        let container = pod.and_then(|pod| pod.containers.iter().find(|container| container.name == "flaredb"));
        let flags =
            container.and_then(|it| it.args.as_deref()).context("a StatefulSet of another program has this name")?;
        let has = |name: &str| flags.iter().any(|flag| flag.split('=').next() == Some(name));

        let join = flags.iter().find(|flag| flag.starts_with("--join=")).map_or("no --join", String::as_str);
        ensure!(join == self.join_flag(), "founders and clusterDomain must fit the pods that exist, which have {join}");
        ensure!(
            has("--insecure") == self.spec.insecure,
            "insecure must be {} like in the pods that exist",
            has("--insecure")
        );
        ensure!(
            has("--encryption-key-file") == self.spec.encryption.is_some(),
            "encryption must be as in the pods that exist: a volume is encrypted from its creation, or never"
        );

        let volumes = pod.into_iter().flat_map(|pod| pod.volumes.iter().flatten());
        let mounted =
            volumes.filter(|volume| volume.name == "certs").find_map(|it| it.secret.as_ref()?.secret_name.clone());
        let own = self.certificate_secret(Holder::Node).map(|(name, _)| name);
        ensure!(
            !self.has_own_authority() || mounted == own,
            "tls.secretName must be {}, with which the pods run",
            mounted.unwrap_or_default()
        );
        Ok(())
    }

    /// Returns the Secrets that a user must supply, each with the keys that it needs.
    pub fn needed_secrets(&self, is_restoring: bool) -> Vec<(String, Vec<&str>)> {
        let spec = &self.spec;
        let holders = [Holder::Node, Holder::Proxy].into_iter().filter(|_| !self.has_own_authority());
        let certificates = holders.filter_map(|holder| self.certificate_secret(holder));
        let mut secrets = Vec::from_iter(certificates.map(|(name, keys)| (name, keys.to_vec())));

        secrets.extend(spec.superuser.iter().map(|secret| (secret.secret_name.clone(), vec!["password"])));
        secrets.extend(spec.encryption.iter().map(|secret| (secret.secret_name.clone(), vec!["key"])));
        let restored = spec.restore_from.iter().filter(|_| is_restoring).map(|restore| &restore.place);
        for place in spec.backup.iter().map(|backup| &backup.place).chain(restored) {
            secrets.extend(place.key_secret_name.iter().map(|name| (name.clone(), vec!["key"])));
            secrets.extend(place.credentials_secret_name.iter().map(|name| (name.clone(), Vec::new())));
        }
        secrets
    }
}

#[cfg(test)]
pub mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::manifests::{self, Environment};

    /// Returns the cluster `shop` with these fields of its spec.
    pub fn cluster(fields: Value) -> FlareCluster {
        let mut spec =
            json!({"image": "flaredb:1", "storage": {"size": "1Gi"}, "resources": {"limits": {"memory": "4Gi"}}});
        spec.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        serde_json::from_value(json!({"metadata": {"name": "shop", "namespace": "web", "uid": "1"}, "spec": spec}))
            .unwrap()
    }

    #[test]
    fn wrong_fields_are_named() {
        assert_eq!(cluster(json!({})).memory_mib().unwrap(), 3276);
        for (fields, reason) in [
            (json!({"resources": {}}), "limits.memory"),
            (json!({"memoryPercent": 10}), "512Mi"),
            (json!({"extraArgs": ["--log-format=json", "--data-dir=/x"]}), "--data-dir"),
            (json!({"tls": {"validity": "1m"}}), "tls.validity"),
            (json!({"backup": {"location": "/backups"}}), "claimName"),
            (json!({"backup": {"location": "s3://b", "keep": "long"}}), "backup.keep"),
            (json!({"backup": {"location": "s3://b"}, "encryption": {"secretName": "k"}}), "keySecretName"),
            (json!({"backup": {"location": "s3://b"}, "restoreFrom": {"location": "s3://b"}}), "of its own"),
        ] {
            let error = cluster(fields).check().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn a_resource_must_fit_the_pods_that_exist() {
        let first = cluster(json!({"tls": {"secretName": "certs"}}));
        let set = manifests::stateful_set(&first, &Environment::new(&first, None, "operator", false), None, 3).unwrap();
        first.check_fits(&set).unwrap();

        for (fields, reason) in [
            (json!({"founders": 1}), "founders"),
            (json!({"insecure": true}), "insecure must be false"),
            (json!({"encryption": {"secretName": "k"}}), "encryption"),
            (json!({}), "tls.secretName must be certs"),
        ] {
            let error = cluster(fields).check_fits(&set).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
