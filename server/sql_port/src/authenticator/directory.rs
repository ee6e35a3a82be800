//! Checks a password by binding to an LDAP directory as the user (RFC 4513, section 5.1). Each login has a connection
//! of its own.

use std::{sync::LazyLock, time::Duration};

use gateway::login::provider::{Ldap as LdapOptions, LdapLookup, LdapScope};
use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, LdapError, Scope, SearchEntry, StdStream, dn_escape, ldap_escape};
use platform::{
    clock::on_thread, descriptors::Descriptors, resolver::Resolver, socket::connect_tcp, tls::client_with_system_roots,
};
use tokio::{sync::Semaphore, time::timeout};

use super::verdict::Failure;

/// The time limit for connecting to one address of a server, and for its handshake. Then the next server is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for the whole check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(6);
/// The attribute name that asks for no attributes (RFC 4511, section 4.5.1.8).
const NO_ATTRIBUTES: &str = "1.1";

fn unavailable(error: LdapError) -> Failure {
    Failure::Unavailable(format!("LDAP: {error}"))
}

/// Returns the distinguished name of `user` if the directory accepts `password` for it.
pub(super) async fn authenticate(options: &LdapOptions, user: &str, password: &str) -> Result<String, Failure> {
    // A bind with an empty password is anonymous, and many directories let it succeed.
    if password.is_empty() {
        return Err(Failure::Rejected("the password is empty".to_owned()));
    }

    static CONNECTIONS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(Descriptors::of_process().directories()));
    let check = async {
        let _permit = CONNECTIONS.acquire().await;
        let (connection, ldap) = connect(options).await?;
        // The connection ends when `bind_as_user` drops its handle.
        let (_, verdict) = futures::future::join(connection.drive(), bind_as_user(ldap, options, user, password)).await;
        verdict
    };
    let verdict = timeout(CHECK_TIMEOUT, check).await;
    verdict.unwrap_or_else(|_| Err(Failure::Unavailable("the directory did not answer in time".to_owned())))
}

async fn connect(options: &LdapOptions) -> Result<(LdapConnAsync, Ldap), Failure> {
    let mut errors = Vec::new();
    for url in &options.urls {
        // Each of these URLs is SCHEME://HOST:PORT.
        let address = url.rsplit('/').next().unwrap_or_default();
        let connected = connect_tcp(&Resolver::default(), address, CONNECT_TIMEOUT).await;
        let stream = match connected.and_then(|stream| stream.into_std()) {
            Ok(stream) => StdStream::Tcp(stream),
            Err(error) => {
                errors.push(format!("{url}: {error}"));
                continue;
            }
        };

        let settings = LdapConnSettings::new().set_std_stream(stream);
        let mut settings = settings.set_conn_timeout(CONNECT_TIMEOUT).set_starttls(options.start_tls);
        if options.start_tls || url.starts_with("ldaps:") {
            // The crate would read the roots once for the process, and trust none if one of their files is bad.
            let tls = on_thread(client_with_system_roots).await;
            settings = settings.set_config(tls.map_err(|error| Failure::Unavailable(error.to_string()))?);
        }

        match LdapConnAsync::with_settings(settings, url).await {
            Ok(connected) => return Ok(connected),
            Err(error) => errors.push(format!("{url}: {error}")),
        }
    }
    Err(Failure::Unavailable(errors.join("; ")))
}

async fn bind_as_user(mut ldap: Ldap, options: &LdapOptions, user: &str, password: &str) -> Result<String, Failure> {
    let dn = find_dn(&mut ldap, &options.lookup, user).await?;
    let result = ldap.simple_bind(&dn, password).await.map_err(unavailable)?;
    let _ = ldap.unbind().await;

    match result.rc {
        0 => Ok(dn),
        code => Err(Failure::Rejected(format!("the directory refused the bind as \"{dn}\" with code {code}"))),
    }
}

async fn find_dn(ldap: &mut Ldap, lookup: &LdapLookup, user: &str) -> Result<String, Failure> {
    let (base_dn, scope, filter, account) = match lookup {
        LdapLookup::Template { prefix, suffix } => return Ok(format!("{prefix}{}{suffix}", dn_escape(user))),
        LdapLookup::Search { base_dn, scope, filter, account } => (base_dn, scope, filter, account),
    };
    if let Some((dn, password)) = account {
        ldap.simple_bind(dn, &password.0).await.map_err(unavailable)?.success().map_err(unavailable)?;
    }

    let scope = match scope {
        LdapScope::Base => Scope::Base,
        LdapScope::OneLevel => Scope::OneLevel,
        LdapScope::Subtree => Scope::Subtree,
    };
    let filter = filter.replace("$username", &ldap_escape(user));
    let attributes = vec![NO_ATTRIBUTES.to_owned()];
    let found = ldap.search(base_dn, scope, &filter, attributes).await.map_err(unavailable)?;
    let (entries, _) = found.success().map_err(unavailable)?;

    let mut names = Vec::from_iter(entries.into_iter().map(|entry| SearchEntry::construct(entry).dn));
    let count = names.len();
    let only_name = names.pop().filter(|dn| count == 1 && !dn.is_empty());
    only_name.ok_or_else(|| Failure::Rejected(format!("{count} entries of the directory match the user")))
}
