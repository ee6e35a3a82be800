//! The first start of `flaredb start --container`, which makes the login and the database that the [`Environment`] names.
//!
//! The SQL port does not listen before that has ended, because test suites take an open port for a ready server.
//!
//! The steps cannot be one transaction. So the first one sets login rules that admit nobody, and the last one replaces
//! them. A start that finds these rules repeats all steps. A start that finds other rules, or a password, changes nothing.

mod environment;

use std::{path::Path, sync::Arc};

use anyhow::Context;
use catalog::{
    CatalogSnapshot,
    configuration::login::{RULES_PARAMETER, rules::Method},
};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use session::SqlNode;

pub use self::environment::Environment;

/// The login rules during the first start. The name in them keeps them apart from any that a user would set.
const UNFINISHED_RULES: &str = "host all unfinished_first_start_of_container all reject";

const TRUST_WARNING: &str =
    "a login rule admits clients without a password: to end that, set a password and run ALTER SYSTEM RESET hba";

/// The folder whose scripts the image `postgres` runs at its first start.
const INIT_SCRIPTS: &str = "/docker-entrypoint-initdb.d";

/// Makes the first login and database, unless an earlier start has. Fails if `environment` leaves no way to log in.
pub(crate) async fn set_up(sql_node: &Arc<SqlNode>, environment: &Environment) -> anyhow::Result<()> {
    let gateway = sql_node.gateway();
    let catalog = gateway.known_catalog();
    if !gateway.awaits_first_password() && !is_unfinished(&catalog)? {
        tracing::info!("the data directory has its logins, so the variables POSTGRES_… have no effect");
        let rules = catalog.configuration().login_rules().ok().flatten().unwrap_or_default();
        if rules.iter().any(|rule| rule.method == Method::Trust) {
            tracing::warn!("{TRUST_WARNING}");
        }
        return Ok(());
    }

    environment.check_allows_login()?;
    if environment.trusts_everybody {
        tracing::warn!("{TRUST_WARNING}");
    }
    if environment.has_initdb_arguments {
        tracing::warn!("POSTGRES_INITDB_ARGS is ignored: the encoding is UTF-8, and --locale sets the locale");
    }
    if Path::new(INIT_SCRIPTS).exists() {
        tracing::warn!("the scripts in {INIT_SCRIPTS} are not run: run them with psql once the port is open");
    }

    tracing::info!(user = environment.user, database = environment.database, "the first start makes the login");
    for (purpose, statement) in steps(environment, &catalog) {
        sql_node.administer(&statement).await.with_context(|| format!("the first start cannot {purpose}"))?;
    }
    Ok(())
}

fn is_unfinished(catalog: &CatalogSnapshot) -> anyhow::Result<bool> {
    let configuration = catalog.configuration();
    let unfinished = configuration.with_parameter(RULES_PARAMETER, Some(UNFINISHED_RULES))?;
    Ok(configuration.login_rules().ok() == Some(unfinished.login_rules()?))
}

/// Returns the statements of the first start, each after its purpose. A statement may contain the password.
fn steps(environment: &Environment, catalog: &CatalogSnapshot) -> Vec<(&'static str, String)> {
    let mut steps = vec![("close the logins", format!("ALTER SYSTEM SET hba = '{UNFINISHED_RULES}'"))];

    let user = escape_identifier(&environment.user);
    if catalog.roles().named(&environment.user).is_none() {
        steps.push(("create the role of POSTGRES_USER", format!("CREATE ROLE {user}")));
    }
    if catalog.database(&environment.database).is_err() {
        let database = escape_identifier(&environment.database);
        steps.push(("create the database of POSTGRES_DB", format!("CREATE DATABASE {database} OWNER {user}")));
    }

    let password = environment.password.as_deref().map_or_else(|| "NULL".to_owned(), escape_literal);
    steps.push(("set the password", format!("ALTER ROLE {user} SUPERUSER LOGIN PASSWORD {password}")));

    let final_rules = if environment.trusts_everybody { "SET hba = 'host all all all trust'" } else { "RESET hba" };
    steps.push(("open the logins", format!("ALTER SYSTEM {final_rules}")));
    steps
}
