//! What a source before PostgreSQL 18 has computed or reads otherwise than the cluster.
//!
//! Text search has other stems in 18, so a stored `tsvector` may no longer match a query for its own words. The cluster
//! computes generated columns and indexes itself. The columns of `tsvector_update_trigger` are computed anew after the
//! comparison. The text behind any other `tsvector` is unknown, so the report names those columns.

use super::{
    script::Statement,
    servers::{SourceDatabase, query_texts},
    tables::IS_USER_RELATION,
};

/// The major version of PostgreSQL that the cluster follows.
const CLUSTER_VERSION: u32 = 18;

/// The words that have become keywords since PostgreSQL 15, as a regular expression.
const NEWER_KEYWORDS: &str =
    "(system_user|merge_action|json_(array|arrayagg|exists|objectagg|query|scalar|serialize|table|value))";

/// Defines `maintained`: the table, the column and the expression of each `tsvector_update_trigger` that always fires.
/// `{USER}` stands for the condition on the schema `n`.
const MAINTAINED: &str = r"
    WITH maintained AS (
        SELECT tgrelid, arguments[1] AS name,
               format('pg_catalog.to_tsvector(%s, pg_catalog.concat_ws('' '', %s))',
                      CASE proname WHEN 'tsvector_update_trigger' THEN quote_literal(arguments[2])
                           ELSE quote_ident(arguments[2]) END,
                      (SELECT string_agg(quote_ident(a), ', ') FROM unnest(arguments[3:tgnargs]) AS a)) AS expression
        FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid JOIN pg_class c ON c.oid = tgrelid
        JOIN pg_namespace n ON n.oid = relnamespace,
        LATERAL (SELECT ARRAY(SELECT convert_from(decode(a, 'escape'), current_setting('server_encoding'))
                              FROM unnest(string_to_array(encode(tgargs, 'escape'), E'\\000')) AS a)) AS s (arguments)
        WHERE {USER} AND relkind = 'r' AND pronamespace = 'pg_catalog'::regnamespace
          AND proname LIKE 'tsvector_update_trigger%' AND tgnargs > 2 AND tgenabled IN ('O', 'A') AND tgqual IS NULL)";

/// Selects the statements that compute the [`MAINTAINED`] columns anew.
const UPDATES: &str = "
    SELECT format('UPDATE ONLY %s SET %I = %s WHERE %2$I <> %3$s', tgrelid::regclass, name, expression)
    FROM maintained ORDER BY 1";

/// Selects a remark for each stored result of text search that the migration cannot compute anew.
const STALE_COLUMNS: &str = "
    SELECT format('The column %s.%I keeps the stems of the source, so searches may miss rows. Compute it anew.',
                  c.oid::regclass, attname)
    FROM pg_attribute JOIN pg_class c ON c.oid = attrelid JOIN pg_namespace n ON n.oid = relnamespace
    JOIN pg_type t ON t.oid = atttypid
    WHERE {USER} AND relkind = 'r' AND NOT attisdropped AND attgenerated = ''
      AND ARRAY[t.oid, typbasetype, typelem] && ARRAY['tsvector'::regtype, 'tsquery'::regtype]::oid[]
      AND (c.oid, attname::text) NOT IN (SELECT tgrelid, name FROM maintained) ORDER BY 1";

/// Selects a remark for each function whose body PostgreSQL 18 may read otherwise. `{KEYWORDS}` stands for
/// [`NEWER_KEYWORDS`].
const CHANGED_BODIES: &str = r#"
    SELECT format('The function %s %s.', p.oid::regprocedure, remark)
    FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_language l ON l.oid = prolang, (VALUES
        ($$\mreturning\M((?!\minto\M)[^;])*\m(old|new)\M$$, 180000,
         'has old or new in RETURNING, where they now also name the written row'),
        ($$(?<!")\m{KEYWORDS}\M$$, 170000, 'has a name that is now a keyword, and may need quotes')
    ) AS changes (pattern, since, remark)
    WHERE {USER} AND lanname IN ('sql', 'plpgsql') AND current_setting('server_version_num')::int < since
      AND prosrc ~* pattern ORDER BY 1"#;

/// Returns whether the source may compute other values than the cluster from the same expression.
pub(super) fn computes_otherwise(source: &SourceDatabase) -> bool {
    source.major_version < CLUSTER_VERSION
}

async fn select(source: &SourceDatabase, query: &str) -> anyhow::Result<Vec<String>> {
    if !computes_otherwise(source) {
        return Ok(Vec::new());
    }
    let query =
        format!("{MAINTAINED} {query}").replace("{USER}", IS_USER_RELATION).replace("{KEYWORDS}", NEWER_KEYWORDS);
    query_texts(&source.client, &query).await
}

/// Returns what the user must look at, because the migration cannot convert it.
pub(super) async fn remarks(source: &SourceDatabase) -> anyhow::Result<Vec<String>> {
    Ok([select(source, STALE_COLUMNS).await?, select(source, CHANGED_BODIES).await?].concat())
}

/// Returns the statements that give the columns of `tsvector_update_trigger` the cluster's stems.
pub(super) async fn stem_updates(source: &SourceDatabase) -> anyhow::Result<Vec<Statement>> {
    Ok(select(source, UPDATES).await?.into_iter().map(Statement::new).collect())
}

/// Returns whether the source has a name that is a keyword in the cluster. Its pg_dump may then leave it unquoted.
pub(super) async fn has_keyword_names(source: &SourceDatabase) -> anyhow::Result<bool> {
    const NAMES: &str = "
        SELECT '' FROM (SELECT attname FROM pg_attribute UNION ALL SELECT relname FROM pg_class
                        UNION ALL SELECT typname FROM pg_type UNION ALL SELECT nspname FROM pg_namespace
                        UNION ALL SELECT conname FROM pg_constraint UNION ALL SELECT rolname FROM pg_roles
                        UNION ALL SELECT unnest(proargnames || proname::text)::name FROM pg_proc WHERE oid > 16383
        ) AS names (name) WHERE name ~ '^{KEYWORDS}$' LIMIT 1";
    Ok(!select(source, NAMES).await?.is_empty())
}
