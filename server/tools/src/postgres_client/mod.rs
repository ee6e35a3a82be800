//! Connections to PostgreSQL or FlareDB from a libpq connection string, for `flaredb migrate` and for subscriptions.
//!
//! `tokio-postgres` speaks the protocol. This module adds what it lacks of libpq's options, chiefly the verification of
//! the server's certificate and client certificates.

mod connection_string;
mod plain_text;
mod tls;

use std::{error::Error as _, future::poll_fn, io};

use platform::clock::Tasks;
use tokio_postgres::{
    AsyncMessage, Client,
    config::SslMode,
    error::{DbError, SqlState},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use self::plain_text::WatchedTls;
pub use self::{
    connection_string::ConnectionString,
    plain_text::{is_plain_text_warning, plain_text_warning},
};

/// Returns whether a connection without TLS may succeed after this failure of one with TLS.
fn can_retry_without_tls(error: &tokio_postgres::Error) -> bool {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::InvalidData)
        || error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
}

impl ConnectionString {
    /// Connects, and serves the connection in a task of the current tokio runtime until the client is dropped. If the
    /// server refuses, the error is a [`tokio_postgres::Error`]. A fallback to plain text prints a warning.
    pub async fn connect(&self) -> anyhow::Result<Client> {
        self.connect_with_notices(drop).await
    }

    /// Like [`ConnectionString::connect`]. Calls `on_notice` with each notice, before its statement completes.
    pub async fn connect_with_notices(
        &self,
        mut on_notice: impl FnMut(DbError) + Send + 'static,
    ) -> anyhow::Result<Client> {
        let mut config = self.config()?;
        let prefers_tls = config.get_ssl_mode() == SslMode::Prefer;
        let tls = WatchedTls::new(MakeRustlsConnect::new((*self.tls()?).clone()));

        let mut tls_failure = None;
        let (client, mut connection) = match config.connect(tls.clone()).await {
            Err(error) if prefers_tls && can_retry_without_tls(&error) => {
                tls_failure = error.source().map(ToString::to_string);
                config.ssl_mode(SslMode::Disable).connect(tls.clone()).await.map_err(|_| error)?
            }
            outcome => outcome?,
        };

        // `hostaddr` decides where the connection goes, whatever `host` says.
        let remote_address = config.get_hostaddrs().iter().find(|address| !address.is_loopback());
        if prefers_tls
            && let Some(host) = tls.plain_host()
            && let Some(warning) =
                plain_text_warning(&remote_address.map_or(host, ToString::to_string), tls_failure.as_deref())
        {
            plain_text::print_once(warning);
        }

        Tasks::default().run("connection to PostgreSQL", async move {
            // An error of the connection also fails the client's calls, which report it.
            while let Some(Ok(message)) = poll_fn(|task| connection.poll_message(task)).await {
                if let AsyncMessage::Notice(notice) = message {
                    on_notice(notice);
                }
            }
        });
        Ok(client)
    }
}
