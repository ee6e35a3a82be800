//! Finds the definitions that the cluster accepts, although they use a function or a system view that it lacks.
//!
//! A body in PL/pgSQL is analysed only when it runs. So the names in each definition are collected, also those in the
//! strings of a body, and the cluster is asked about each one that the source has from PostgreSQL or an extension.

use std::collections::{BTreeMap, BTreeSet};

use postgres_protocol::escape::escape_identifier;
use tokio_postgres::{Client, Row, error::SqlState};

use super::{
    dump::SchemaDump,
    report::AssessmentReport,
    script::{self, Mention},
    servers::{SourceDatabase, TargetDatabase, is_transient},
    tables::IS_USER_RELATION,
};

/// Whether the function `p` in the schema `n` comes with the server or an extension.
const IS_PROVIDED: &str =
    "(NOT ({USER}) OR p.oid IN (SELECT objid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND deptype = 'e'))";

/// Selects the name of each provided function with its [`Homes`]. The name of a user's table or type may stand before a
/// parenthesis too, so it counts as that of a function. The names of built-in types are left out.
const FUNCTIONS: &str = "
    SELECT name, array_agg(DISTINCT home) FILTER (WHERE is_provided),
           coalesce(array_agg(DISTINCT home) FILTER (WHERE NOT is_provided), '{}')
    FROM (SELECT proname::text, nspname::text, {PROVIDED} FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
          UNION ALL SELECT typname::text, nspname::text, false FROM pg_type JOIN pg_namespace n ON n.oid = typnamespace
    ) AS names (name, home, is_provided)
    GROUP BY name HAVING bool_or(is_provided) AND NOT bool_or(home = 'pg_catalog' AND NOT is_provided)";

/// Selects the name of each system table or view with its [`Homes`].
const RELATIONS: &str = "
    SELECT relname::text, array_agg(nspname::text) FILTER (WHERE NOT ({USER})),
           coalesce(array_agg(nspname::text) FILTER (WHERE {USER}), '{}')
    FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'v', 'm', 'p') GROUP BY relname HAVING NOT bool_and({USER})";

/// Selects a statement for each provided function named `$1`, which fails with 0A000 if the function has no body.
///
/// A view is refused if it calls such a built-in function. That of an extension shows it only when it is called, which
/// is tried for those that merely compute from texts and numbers.
const PROBES: &str = "
    SELECT CASE WHEN is_called THEN format('SELECT %I.%I(%s)', nspname, proname, samples)
                ELSE format('CREATE TEMPORARY VIEW probe AS SELECT %I.%I(%s) IS NULL', nspname, proname, nulls) END
    FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_language l ON l.oid = prolang, LATERAL (
        SELECT string_agg(format('''1''::%s', t.oid::regtype), ', ' ORDER BY place) AS samples,
               string_agg(format('(SELECT NULL::%s)', CASE typtype WHEN 'p' THEN 'integer' ELSE t.oid::regtype::text END),
                          ', ' ORDER BY place) AS nulls,
               lanname = 'c' AND nspname NOT IN ('pg_catalog', 'cron')
                   AND bool_and(typname IN ('text', 'bytea', 'int4')) AS is_called
        FROM unnest(proargtypes::oid[]) WITH ORDINALITY AS a (type, place) JOIN pg_type t ON t.oid = a.type
    ) AS arguments
    WHERE proname::text = $1 AND {PROVIDED}";

fn expand(query: &str) -> String {
    query.replace("{PROVIDED}", IS_PROVIDED).replace("{USER}", IS_USER_RELATION)
}

/// The schemas of the source that have something of one name.
struct Homes {
    provided: Vec<String>,
    of_users: Vec<String>,
}

/// Whose object a name stands for.
#[derive(PartialEq, Eq)]
enum Referent {
    Provided,
    OfUsers,
    /// The search path or the arguments decide.
    Either,
}

impl Homes {
    fn of(row: &Row) -> anyhow::Result<Homes> {
        Ok(Homes { provided: row.try_get(1)?, of_users: row.try_get(2)? })
    }

    fn referent(&self, mention: &Mention) -> Referent {
        match &mention.qualifier {
            _ if self.of_users.is_empty() => Referent::Provided,
            Some(schema) if !self.provided.contains(schema) => Referent::OfUsers,
            Some(schema) if !self.of_users.contains(schema) => Referent::Provided,
            _ => Referent::Either,
        }
    }
}

/// Runs a statement and undoes it. Returns whether the cluster has answered that it lacks `name`.
async fn is_refused(client: &Client, statement: &str, name: &str) -> anyhow::Result<bool> {
    client.batch_execute("SAVEPOINT probe").await?;
    let mut is_missing = false;
    if let Err(error) = client.batch_execute(statement).await {
        is_missing = error.as_db_error().is_some_and(|refusal| {
            let message = refusal.message();
            *refusal.code() == SqlState::FEATURE_NOT_SUPPORTED
                && (message.contains(name) || message.starts_with("the function "))
        });

        let error = anyhow::Error::new(error);
        if is_transient(&error) {
            return Err(error);
        }
    }

    client.batch_execute("ROLLBACK TO probe; RELEASE probe").await?;
    Ok(is_missing)
}

/// Returns whether the cluster has no function of this name that works.
async fn lacks_function(client: &Client, name: &str) -> anyhow::Result<bool> {
    for row in client.query(&expand(PROBES), &[&name]).await? {
        if !is_refused(client, row.try_get(0)?, name).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reports the definitions of `dump` that use what the cluster lacks. `scratch` has the schema in an open transaction.
pub(super) async fn find(
    source: &SourceDatabase,
    scratch: &TargetDatabase,
    dump: &SchemaDump,
    report: &mut AssessmentReport,
) -> anyhow::Result<()> {
    let definitions = dump.0.iter().filter(|at| at.sql.starts_with("CREATE ") || at.sql.starts_with("ALTER TABLE "));
    let uses = Vec::from_iter(definitions.map(|definition| (&definition.summary, script::mentions(&definition.sql))));
    let key = |mention: &Mention| (mention.name.clone(), mention.is_call);
    let mentioned = BTreeSet::from_iter(uses.iter().flat_map(|(_, mentions)| mentions).map(key));

    let mut missing = BTreeMap::new();
    for row in source.client.query(&expand(FUNCTIONS), &[]).await? {
        let call = (row.try_get::<_, String>(0)?, true);
        if mentioned.contains(&call) && lacks_function(&scratch.client, &call.0).await? {
            missing.insert(call, Homes::of(&row)?);
        }
    }

    for row in source.client.query(&expand(RELATIONS), &[]).await? {
        let relation = (row.try_get::<_, String>(0)?, false);
        let homes = Homes::of(&row)?;
        let name = [&homes.provided[0], &relation.0].map(|part| escape_identifier(part)).join(".");
        let query = format!("SELECT FROM {name} LIMIT 1");
        if mentioned.contains(&relation) && is_refused(&scratch.client, &query, &relation.0).await? {
            missing.insert(relation, homes);
        }
    }

    for (summary, mentions) in &uses {
        let names = |referent: Referent| {
            let fits =
                |mention: &&Mention| missing.get(&key(mention)).is_some_and(|at| at.referent(mention) == referent);
            let mut names = Vec::from_iter(mentions.iter().filter(fits).map(|mention| mention.name.as_str()));
            names.dedup();
            (!names.is_empty()).then(|| names.join(", "))
        };
        report.unusable.extend(names(Referent::Provided).map(|names| format!("{summary}\n    uses {names}")));
        report.remarks.extend(names(Referent::Either).map(|names| {
            format!("{summary}\n    uses {names}, which FlareDB lacks, unless it means your own of that name.")
        }));
    }
    Ok(())
}
