//! The sockets of subscriptions: replication connections to publishers. The workers are in `subscriber`.
//!
//! `tokio-postgres` has no replication mode, and the client of `pgwire` tries only one host. So this module frames the
//! messages itself, with the encoders and the authentication of `postgres-protocol`.

mod connection;
mod login;

use std::sync::LazyLock;

use async_trait::async_trait;
use catalog::error::{SqlError, SqlResult, SqlState};
use platform::descriptors::Descriptors;
use replication::subscription::{Connection, Connector};
use tokio::sync::{Semaphore, SemaphorePermit};
use tools::postgres_client::ConnectionString;

/// Opens replication connections over TCP or Unix sockets.
pub struct Publishers;

/// Returns error 08006, for a connection that cannot be made or is lost.
fn connection_failure(reason: impl std::fmt::Display) -> SqlError {
    SqlError::new(SqlState::CONNECTION_FAILURE, format!("{reason:#}"))
}

/// Takes one of the descriptors for connections to publishers. Fails with 53300 if none is left.
fn claim_descriptor() -> SqlResult<SemaphorePermit<'static>> {
    static CONNECTIONS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(Descriptors::of_process().publishers()));
    CONNECTIONS.try_acquire().map_err(|_| {
        SqlError::new(SqlState::TOO_MANY_CONNECTIONS, "this node has too many connections to publishers")
            .with_hint("Raise its limit of open files.")
    })
}

#[async_trait]
impl Connector for Publishers {
    fn check(&self, connection_string: &str) -> SqlResult<()> {
        let parsed = ConnectionString::parse(connection_string);
        parsed.map(drop).map_err(|error| SqlError::syntax(format!("invalid connection string syntax: {error:#}")))
    }

    async fn connect(&self, connection_string: &str, application_name: &str) -> SqlResult<Box<dyn Connection>> {
        let mut options = ConnectionString::parse(connection_string).map_err(connection_failure)?;
        options.add_tls_variables();
        let mut config = options.config().map_err(connection_failure)?;
        let tls = options.tls().map_err(connection_failure)?;
        if config.get_application_name().is_none() {
            config.application_name(application_name);
        }

        let permit = claim_descriptor()?;
        let mut connection = login::connect(&config, tls).await?;
        connection.descriptor_permit = Some(permit);
        if let Some(warning) = &connection.plain_text_warning {
            tracing::warn!(subscription = application_name, "{warning}");
        }
        Ok(Box::new(connection))
    }
}
