//! Logins to the web console. They use the same login rules, password verifiers and rate limit for failed attempts as
//! the SQL port. The role must have `pg_monitor`.

use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::{FromRequestParts, State},
    http::{HeaderMap, StatusCode, header, request::Parts},
    response::IntoResponse,
};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlState},
};
use gateway::{
    Gateway,
    audit_log::{AUDIT_LOG, log_refused_login},
    login::{LoginRequest, RequiredCredential},
};
use kv::MonotonicClock;
use platform::clock::SystemClock;
use serde::Deserialize;
use serde_json::json;
use session::SqlNode;
use sql_port::authenticator::Refusal;
use uuid::Uuid;
use web_console::{logins::Secrets, security::RequestHead};

use super::{
    Peer,
    guard::request_head,
    reply::{ApiError, Reply, json, read_json},
    sql::{self, SessionIdentity},
};
use crate::Console;

/// The console's name in the audit log.
pub(super) const TRANSPORT: &str = "console";

/// A browser's login to the web console, as a SQL role in one database.
pub(super) struct Login {
    user: String,
    /// The role's oid. It invalidates the login if the role is dropped and recreated under the same name.
    role_oid: u32,
    database: String,
    /// The identity that the client has proven, as SYSTEM_USER shows it.
    system_user: Option<String>,
    /// The credential that the user had to prove at login, according to the host-based login rules. If the required
    /// credential changes later, for example by a new password, the login ends.
    required_credential: RequiredCredential,
}

/// The logged-in SQL role that made a request. As an axum extractor, it refuses the request unless the login is still
/// valid.
pub(super) struct LoggedInUser {
    pub sql_node: Arc<SqlNode>,
    pub identity: SessionIdentity,
}

impl LoggedInUser {
    /// Returns whether the role is a superuser. Returns `false` while the node has no catalog lease, because its cached
    /// roles may then be stale.
    pub fn is_admin(&self) -> bool {
        let gateway = self.sql_node.gateway();
        gateway.leased_catalog().is_ok_and(|catalog| catalog.holds()) && gateway.is_superuser(&self.identity.user)
    }

    /// Returns a catalog with the role as its current user. For a superuser it is that of the database with a table at
    /// `key`, and otherwise that of the login's database.
    pub async fn catalog_at(&self, key: &[u8]) -> Result<CatalogSnapshot, ApiError> {
        let gateway = self.sql_node.gateway();
        let cluster = gateway.known_catalog();
        let mut database = cluster.database(&self.identity.database)?.id;
        if let Some((_, storage_id, _)) = proto::keyspace::split_table_prefix(key)
            && self.is_admin()
        {
            let txn = gateway.client().begin().await.map_err(catalog::error::SqlError::from)?;
            let tables = catalog::store::tables_by_storage(&txn, &[storage_id]).await?;
            database = tables.get(&storage_id).map_or(database, |(owner, _)| *owner);
        }

        self.catalog_of(database).await
    }

    /// Returns the catalog of a database as the user's role sees it.
    pub async fn catalog_of(&self, database: u32) -> Result<CatalogSnapshot, ApiError> {
        let gateway = self.sql_node.gateway();
        let user = role_oid(gateway, &self.identity.user).ok_or_else(|| ApiError::forbidden("no such role"))?;
        let catalog = gateway.database_catalog(database).await?;
        let mut searched = catalog.searched().clone();
        searched.actor.user = user;
        searched.actor.session_user = user;
        Ok(catalog.seen_from(searched))
    }
}

fn sql_node(console: &Console) -> Result<&Arc<SqlNode>, ApiError> {
    console
        .host
        .sql_listener
        .sql_node
        .get()
        .ok_or_else(|| ApiError::unavailable("this node has not found its cluster yet"))
}

fn login_request<'a>(user: &'a str, database: &'a str, peer: &'a Peer) -> LoginRequest<'a> {
    let certificate = peer.subject.as_ref().map(|subject| subject.name.as_str());
    LoginRequest { user, database, address: peer.address.ip(), tls: peer.tls, certificate, is_proxied: false }
}

fn request_secrets<'a>(head: &RequestHead<'a>) -> Option<Secrets<'a>> {
    Some(Secrets { cookie: head.session_cookie()?, token: head.token? })
}

pub(super) fn role_oid(gateway: &Gateway, user: &str) -> Option<u32> {
    gateway.known_catalog().roles().named(user).map(|role| role.oid)
}

impl Login {
    /// Returns whether this console login is still allowed. A node that has lost its catalog lease checks only its
    /// cached copy of the roles, so that an administrator can keep watching a cluster without a quorum.
    async fn is_valid(&self, gateway: &Gateway, peer: &Peer) -> Result<bool, SqlError> {
        if !gateway.may_monitor(&self.user) || role_oid(gateway, &self.user) != Some(self.role_oid) {
            return Ok(false);
        }
        if gateway.lease_age().is_none() {
            return Ok(true);
        }

        let request = login_request(&self.user, &self.database, peer);
        match sql_port::login::required_credential(gateway, &request, peer.address, peer.local_address).await {
            Ok(proof) => Ok(proof == self.required_credential),
            Err(error) if error.sqlstate == SqlState::CANNOT_CONNECT_NOW => Err(error),
            Err(_) => Ok(false),
        }
    }
}

impl FromRequestParts<Arc<Console>> for LoggedInUser {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<LoggedInUser, ApiError> {
        let logged_out = || ApiError::new(StatusCode::UNAUTHORIZED, "log in first");
        let peer = parts.extensions.get::<Peer>().ok_or_else(logged_out)?;
        let secrets = request_secrets(&request_head(&parts.headers, peer)).ok_or_else(logged_out)?;
        let login = console.logins.lock().get(secrets, SystemClock.now().0).cloned().ok_or_else(logged_out)?;

        let sql_node = sql_node(console)?.clone();
        if !login.is_valid(sql_node.gateway(), peer).await? {
            console.logins.lock().remove(secrets);
            return Err(ApiError::new(
                StatusCode::UNAUTHORIZED,
                "the role or its login rule has changed: log in again",
            ));
        }

        let identity = SessionIdentity {
            user: login.user.clone(),
            system_user: login.system_user.clone(),
            database: login.database.clone(),
            address: peer.address,
        };
        Ok(LoggedInUser { sql_node, identity })
    }
}

#[derive(Deserialize)]
struct Credentials {
    user: String,
    #[serde(default)]
    password: String,
    database: String,
}

/// `POST /api/login`: checks the credentials, sets the session cookie, and returns the token that later API requests
/// must send.
pub(super) async fn log_in(
    State(console): State<Arc<Console>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    body: Body,
) -> Reply {
    let credentials: Credentials = read_json(body).await?;
    let user = credentials.user.clone();
    let database = credentials.database.clone();
    let client = peer.address;
    let login = authenticate(&console, &peer, credentials)
        .await
        .inspect_err(|error| log_refused_login(TRANSPORT, client, &user, &database, &error.message))?;

    let system_user = login.system_user.as_deref();
    tracing::info!(target: AUDIT_LOG, event = "connection", user, system_user, database, %client, transport = TRANSPORT);

    let [cookie, token] = [(); 2].map(|()| Uuid::new_v4().simple().to_string());
    let secrets = Secrets { cookie: &cookie, token: &token };
    console.logins.lock().insert(secrets, &user, Arc::new(login), SystemClock.now().0);

    let set_cookie = request_head(&headers, &peer).set_cookie(Some(&cookie));
    Ok(([(header::SET_COOKIE, set_cookie)], json(&json!({ "token": token }))?).into_response())
}

async fn authenticate(console: &Console, peer: &Peer, credentials: Credentials) -> Result<Login, ApiError> {
    let Credentials { user, password, database } = credentials;
    if console.host.sql_listener.config().tls_required && !peer.tls {
        return Err(ApiError::forbidden(
            "this node accepts no login without TLS; the console gets TLS from --certs-dir",
        ));
    }

    let sql_node = sql_node(console)?;
    let gateway = sql_node.gateway();
    let request = login_request(&user, &database, peer);
    let proof = sql_port::login::required_credential(gateway, &request, peer.address, peer.local_address).await?;
    let authenticator = console.host.sql_listener.authenticator();
    let verdict =
        authenticator.check_password(&request, &proof, password, &console.password_checks, gateway.now_us()).await;
    let system_user = verdict.map_err(refusal_error)?;

    // Opening a session checks LOGIN, CONNECT and the connection limits.
    let identity = SessionIdentity {
        user: user.clone(),
        system_user: system_user.clone(),
        database: database.clone(),
        address: peer.address,
    };
    sql::run(console, sql_node, &identity, sql::ConsoleTask::Connect).await?;

    let role_oid = role_oid(gateway, &user).filter(|_| gateway.may_monitor(&user));
    let role_oid = role_oid.ok_or_else(|| ApiError::forbidden("the console needs the privileges of pg_monitor"))?;
    Ok(Login { user, role_oid, database, system_user, required_credential: proof })
}

fn refusal_error(refusal: Refusal) -> ApiError {
    match refusal {
        Refusal::Throttled => ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many failed logins, try again later"),
        Refusal::Failed(error) => error.into(),
    }
}

/// `POST /api/logout`: ends the login and deletes the session cookie.
pub(super) async fn log_out(
    State(console): State<Arc<Console>>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
) -> Reply {
    let head = request_head(&headers, &peer);
    if let Some(secrets) = request_secrets(&head) {
        console.logins.lock().remove(secrets);
    }
    Ok(([(header::SET_COOKIE, head.set_cookie(None))], json(&json!({}))?).into_response())
}

/// `GET /api/session`: who is logged in.
pub(super) async fn get_session(viewer: LoggedInUser) -> Reply {
    let SessionIdentity { user, database, .. } = &viewer.identity;
    let version = env!("CARGO_PKG_VERSION");
    json(&json!({ "user": user, "database": database, "admin": viewer.is_admin(), "version": version }))
}
