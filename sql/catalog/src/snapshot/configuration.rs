//! The cluster's [configuration](crate::configuration) in a snapshot. Pure logic, without I/O.

use std::sync::Arc;

use proto::settings::ClusterSettings;

use crate::{
    CatalogSnapshot,
    configuration::{Configuration, tenant::TenantSettings},
};

impl CatalogSnapshot {
    /// Returns the cluster's configuration. It is another `Arc` after each change.
    #[inline]
    pub fn configuration(&self) -> &Arc<Configuration> {
        &self.cluster.configuration.current
    }

    /// Replaces the configuration with a transaction's own.
    pub fn set_configuration(&mut self, configuration: Arc<Configuration>) {
        Arc::make_mut(&mut self.cluster).configuration.current = configuration;
    }

    /// Returns those settings of [`proto::settings`] that ALTER SYSTEM has set.
    pub fn cluster_settings(&self) -> ClusterSettings {
        self.configuration().settings()
    }

    /// Returns what holds for the sessions of a login role in a database; `None` stands for one without values of its
    /// own. The most specific value counts, as for the defaults of a new session.
    pub fn tenant_settings(&self, role: Option<u32>, database: Option<u32>) -> TenantSettings {
        let mut settings = self.configuration().tenants();
        for (role, database) in [(None, None), (None, database), (role, None), (role, database)] {
            for default in self.roles().defaults(role, database) {
                settings.assign(&default.name, &default.value);
            }
        }
        settings
    }

    /// Returns true unless the default login rules hold, and lock every superuser out.
    pub fn admits_superuser(&self) -> bool {
        self.configuration().has_login_rules() || self.roles().let_somebody_in()
    }
}
