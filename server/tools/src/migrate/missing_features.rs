//! Finds the definitions that the cluster accepts, although they use a function or a system view that it lacks.
//!
//! A body in PL/pgSQL is analysed only when it runs. So the names in each definition are collected, also those in the
//! strings of a body, and the cluster is asked about each one that the source has from PostgreSQL or an extension.

use std::collections::BTreeSet;

use tokio_postgres::{Client, error::SqlState};

use super::{
    dump::SchemaDump,
    script::{self, Mention},
    servers::{SourceDatabase, TargetDatabase, is_transient, query_texts},
    tables::IS_USER_RELATION,
};

/// Selects the names of the functions that come with the server or an extension. A name that users have given to a
/// function or a table is left out, and so is a type's, because they may stand before a parenthesis too.
const PROVIDED_FUNCTIONS: &str = "
    WITH functions AS (
        SELECT proname::text AS name, NOT ({USER}) OR p.oid IN (
            SELECT objid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND deptype = 'e') AS is_provided
        FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace)
    SELECT name FROM functions GROUP BY name HAVING bool_and(is_provided) EXCEPT SELECT typname::text FROM pg_type";

/// Selects the system tables and views, by name and with their schema, unless a user's relation has that name too.
const SYSTEM_RELATIONS: &str = "
    SELECT relname::text, min(format('%I.%I', nspname, relname))
    FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'v', 'm', 'p') GROUP BY relname HAVING NOT bool_or({USER})";

/// Selects a statement for each function named `$1`, which fails with 0A000 if the function has no body.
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
    WHERE proname::text = $1";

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
    for row in client.query(PROBES, &[&name]).await? {
        if !is_refused(client, row.try_get(0)?, name).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Describes each definition of `dump` that would fail when it is used. `scratch` has the schema in an open transaction.
pub(super) async fn find(
    source: &SourceDatabase,
    scratch: &TargetDatabase,
    dump: &SchemaDump,
) -> anyhow::Result<Vec<String>> {
    let definitions = dump.0.iter().filter(|at| at.sql.starts_with("CREATE ") || at.sql.starts_with("ALTER TABLE "));
    let uses = Vec::from_iter(definitions.map(|definition| (&definition.summary, script::mentions(&definition.sql))));
    let mentioned = BTreeSet::from_iter(uses.iter().flat_map(|(_, mentions)| mentions));

    let mut missing = BTreeSet::new();
    for name in query_texts(&source.client, &PROVIDED_FUNCTIONS.replace("{USER}", IS_USER_RELATION)).await? {
        let call = Mention { name, is_call: true };
        if mentioned.contains(&call) && lacks_function(&scratch.client, &call.name).await? {
            missing.insert(call);
        }
    }

    for row in source.client.query(&SYSTEM_RELATIONS.replace("{USER}", IS_USER_RELATION), &[]).await? {
        let relation = Mention { name: row.try_get(0)?, is_call: false };
        let query = format!("SELECT FROM {} LIMIT 1", row.try_get::<_, &str>(1)?);
        if mentioned.contains(&relation) && is_refused(&scratch.client, &query, &relation.name).await? {
            missing.insert(relation);
        }
    }

    let mut findings = Vec::new();
    for (summary, mentions) in &uses {
        let names = Vec::from_iter(mentions.intersection(&missing).map(|mention| mention.name.as_str()));
        if !names.is_empty() {
            findings.push(format!("{summary}\n    uses {}", names.join(", ")));
        }
    }
    Ok(findings)
}
