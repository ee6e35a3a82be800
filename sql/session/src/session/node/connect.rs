//! Creation of sessions by a gateway.

use std::sync::Arc;

use catalog::{
    Database,
    access::{Securable, denied},
    error::{SqlError, SqlResult, SqlState, sql_error},
    role::{POSTGRES, Role, acl},
};
use futures::{FutureExt, future::BoxFuture};
use gateway::{config::Startup, login};

use crate::session::{LocalSession, Session, node::SqlNode};

impl SqlNode {
    /// Runs a statement for an administrator, as `postgres`, bypassing the login rules and the role's options.
    pub fn administer<'a>(self: &'a Arc<Self>, statement: &'a str) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(async move {
            let mut session = LocalSession::new(self.superuser_session(POSTGRES)?);
            let outcome = async {
                session.simple(statement).await?;
                while session.next().await?.is_some() {}
                Ok(())
            }
            .boxed()
            .await;

            session.close().await;
            outcome
        })
    }

    /// Creates an internal session in `database` for the superuser `postgres`, without authentication.
    pub fn superuser_session(self: &Arc<Self>, database: &str) -> SqlResult<Session> {
        self.internal_session(catalog::role::POSTGRES_OID, database, &[])
    }

    /// Creates an internal session in `database` for `role`, with further `settings`.
    pub(crate) fn internal_session(
        self: &Arc<Self>,
        role: u32,
        database: &str,
        settings: &[(&str, &str)],
    ) -> SqlResult<Session> {
        let catalog = self.gateway.leased_catalog()?;
        let parameters = [
            ("default_transaction_read_only", "off"),
            ("statement_timeout", "0"),
            ("transaction_timeout", "0"),
            ("role", "none"),
            (pg::backslashes::SETTING, "on"),
        ];
        let parameters =
            parameters.iter().chain(settings).map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        let startup = Startup {
            user: catalog.current().roles().name_of(role),
            database: database.into(),
            parameters,
            is_internal: true,
            ..Startup::default()
        };

        let database = catalog.current().database(database)?;
        Session::new(Arc::clone(self), Arc::clone(catalog), &startup, role, database)
    }

    /// Loads the catalog of the database with this name, if there is one. Without it, a new session cannot check those
    /// of its startup settings that name objects, and loads the catalog at its first statement.
    pub async fn open_database(&self, name: &str) -> SqlResult<()> {
        let Ok(database) = self.gateway.known_catalog().database(name) else { return Ok(()) };
        self.gateway.database_catalog(database.id).await.map(drop).map_err(SqlError::fatal)
    }

    /// Creates a session for a client that has authenticated as [`gateway::Gateway::proof`] requires.
    ///
    /// Fails with 28000 if the role may not log in, 3D000 for an unknown database, and 42501 without CONNECT or, for
    /// a replication connection, REPLICATION. Fails with 53300 if a connection limit is reached on this node, and 57P03
    /// if the gateway has not started.
    pub fn connect(self: &Arc<Self>, startup: Startup) -> SqlResult<Session> {
        let catalog = self.gateway.leased_catalog()?;
        let current = catalog.current();
        let role = match current.roles().named(&startup.user) {
            Some(role) if startup.admits_any_role => role,
            _ => login::admit(current.roles(), &startup.user)?,
        };
        if startup.is_replication && !role.superuser && !role.replication {
            return Err(denied("must be superuser or replication role to start walsender".to_owned()).fatal());
        }

        let name = &startup.database;
        let Ok(database) = current.database(name) else {
            return Err(sql_error!(INVALID_CATALOG_NAME, "database \"{name}\" does not exist").fatal());
        };
        if !database.connects {
            let message = format!("database \"{name}\" is not currently accepting connections");
            return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message).fatal());
        }
        if current.empty_database(database.id).held(role.oid, &Securable::database(&database)).privileges & acl::CONNECT
            == 0
        {
            let error = denied(format!("permission denied for database \"{name}\""));
            return Err(error.with_detail("User does not have CONNECT privilege.").fatal());
        }

        let session = Session::new(Arc::clone(self), Arc::clone(catalog), &startup, role.oid, database)?;
        self.check_connection_limits(&session)?;
        Ok(session)
    }

    /// Fails with 53300 if this node has more sessions of the role or the database of `session` than their limit allows.
    /// That session counts too.
    pub fn check_connection_limits(&self, session: &Session) -> SqlResult<()> {
        let current = self.gateway.leased_catalog()?.current();
        let own = session.backend();
        // As in PostgreSQL, the limits leave replication connections and workers out.
        let Some(role) = current.roles().by_oid(own.role).filter(|_| !own.is_walsender()) else { return Ok(()) };
        self.check_room(role, current.database_by_id(own.database.id).unwrap_or(&own.database), 0)
    }

    /// Fails with 53300 if one more session of the role and the database with these names would exceed the limit of
    /// either. Unknown names are left for the login to refuse.
    pub fn check_room_for_login(&self, user: &str, database: &str) -> SqlResult<()> {
        let current = self.gateway.known_catalog();
        match (current.roles().named(user), current.database(database)) {
            (Some(role), Ok(database)) => self.check_room(role, &database, 1),
            _ => Ok(()),
        }
    }

    fn check_room(&self, role: &Role, database: &Database, further_sessions: usize) -> SqlResult<()> {
        let backends = self.gateway.backends();
        let role_sessions = backends.count(|other| other.role == role.oid && other.is_client_backend());
        let database_sessions = backends.count(|other| other.database.id == database.id && other.is_client_backend());
        for (kind, name, limit, sessions) in [
            ("role", &role.name, role.connection_limit, role_sessions),
            ("database", &database.name, database.connection_limit.unwrap_or(-1), database_sessions),
        ] {
            if !role.superuser && usize::try_from(limit).is_ok_and(|limit| sessions + further_sessions > limit) {
                return Err(sql_error!(TOO_MANY_CONNECTIONS, "too many connections for {kind} \"{name}\"").fatal());
            }
        }
        Ok(())
    }

    /// Creates a session like [`SqlNode::connect`], for a caller in this process rather than a network client.
    pub fn connect_local(self: &Arc<Self>, startup: Startup) -> SqlResult<LocalSession> {
        self.connect(startup).map(LocalSession::new)
    }
}
