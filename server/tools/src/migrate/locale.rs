//! A database's locale and encoding, which decide the order of its text and the cases of its letters.

use anyhow::Context;
use postgres_protocol::escape::escape_literal;
use tokio_postgres::Client;

use super::servers::{SourceDatabase, query_texts};

/// The locale of a database.
pub(super) struct Locale {
    /// The options of CREATE DATABASE that choose it.
    pub clause: String,
    /// The rules of the order and of the letters, each in one spelling.
    rules: [String; 2],
    /// The value of `flaredb start --locale` that chooses it, if there is one.
    name: Option<String>,
}

/// Returns one spelling for all names of a locale of the C library.
fn canonical(name: &str) -> String {
    if name == "POSIX" { "c".to_owned() } else { name.to_lowercase().replace('-', "") }
}

impl Locale {
    /// `provider` is that of `pg_database`. `own` is the locale of ICU or of the built-in provider.
    fn new(provider: &str, [collate, ctype, own, icu_rules]: [&str; 4]) -> Locale {
        let mut clause = format!("LC_COLLATE {} LC_CTYPE {}", escape_literal(collate), escape_literal(ctype));
        let rules = match provider {
            "i" => {
                clause.push_str(&format!(" LOCALE_PROVIDER icu ICU_LOCALE {}", escape_literal(own)));
                if !icu_rules.is_empty() {
                    clause.push_str(&format!(" ICU_RULES {}", escape_literal(icu_rules)));
                }
                [format!("icu {own} {icu_rules}"), format!("icu {own}")]
            }
            // The built-in provider sorts by code points, and so does C.UTF-8.
            "b" => {
                clause.push_str(&format!(" LOCALE_PROVIDER builtin BUILTIN_LOCALE {}", escape_literal(own)));
                ["c".to_owned(), canonical(own)]
            }
            _ if canonical(collate) == "c.utf8" => ["c".to_owned(), canonical(ctype)],
            _ => [canonical(collate), canonical(ctype)],
        };

        let name = (provider == "c" && canonical(collate) == canonical(ctype)).then(|| collate.to_owned());
        Locale { clause, rules, name }
    }

    /// Returns the locale of a database, or `None` if there is no such database.
    pub async fn of(client: &Client, database: &str) -> anyhow::Result<Option<Locale>> {
        // The columns about ICU and the built-in provider differ between the versions of PostgreSQL.
        let query = "SELECT coalesce(d->>'datlocprovider', 'c'), d->>'datcollate', d->>'datctype',
                            coalesce(d->>'datlocale', d->>'daticulocale', ''), coalesce(d->>'daticurules', '')
                     FROM (SELECT to_jsonb(own) AS d FROM pg_database AS own WHERE datname::text = $1) AS found";
        let Some(row) = client.query_opt(query, &[&database]).await? else { return Ok(None) };

        let names = [row.try_get(1)?, row.try_get(2)?, row.try_get(3)?, row.try_get(4)?];
        Ok(Some(Locale::new(row.try_get(0)?, names)))
    }

    pub async fn of_source(source: &SourceDatabase) -> anyhow::Result<Locale> {
        Locale::of(&source.client, &source.database).await?.context("the source's database was renamed")
    }

    /// Returns whether both locales sort alike, and know the same letters.
    pub fn acts_like(&self, other: &Locale) -> bool {
        self.rules == other.rules
    }

    /// Says how a database with this locale can move, although the cluster's `database` has another.
    pub fn advice(&self, database: &str, is_whole_cluster: bool) -> String {
        if !matches!(database, "postgres" | "template1") {
            return "Drop it, so that the command creates it with the source's locale, or add --accept-locale."
                .to_owned();
        }

        let new_cluster =
            self.name.as_ref().map(|name| format!("Found a new cluster with `flaredb start --locale {name}`. Or move"));
        let exclusion = if is_whole_cluster {
            format!(", leaving it out here by --exclude-database {database}")
        } else {
            String::new()
        };
        format!(
            "A built-in database keeps its locale. {} it by itself into a database of another name, with dbname in \
             --to{exclusion}. Or add --accept-locale.",
            new_cluster.as_deref().unwrap_or("Move")
        )
    }
}

/// Says what computes otherwise because the cluster stores text as UTF-8, unless the source does too.
pub(super) async fn encoding_remark(source: &SourceDatabase) -> anyhow::Result<Option<String>> {
    const BYTES: &str = "For text that is not ASCII, octet_length, md5 and casts to bytea change";

    let encoding = query_texts(&source.client, "SELECT current_setting('server_encoding')").await?.concat();
    let effects = match encoding.as_str() {
        "UTF8" => return Ok(None),
        "SQL_ASCII" => {
            "Text that is not valid UTF-8 stops the copy. length, substr, LIKE, regular expressions and the \
                        limits of char and varchar count characters, where the source counts bytes"
                .to_owned()
        }
        // Its bytes are Unicode's first code points, so they have the same order.
        "LATIN1" => BYTES.to_owned(),
        _ => format!("{BYTES}, and so may its order under the collation C, which then follows Unicode's code points"),
    };
    Ok(Some(format!(
        "Text is converted from {encoding} to UTF8, which a client gets unless it sets client_encoding. {effects}."
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rules_of_a_locale_count() {
        let libc = |collate, ctype| Locale::new("c", [collate, ctype, "", ""]);
        let default = libc("C", "C.UTF-8");
        assert!(default.acts_like(&libc("C.utf8", "C.utf8")));
        assert!(default.acts_like(&Locale::new("b", ["en_US.UTF-8", "en_US.UTF-8", "C.UTF-8", ""])));
        assert!(libc("en_US.utf8", "POSIX").acts_like(&libc("en_US.UTF-8", "C")));

        assert!(!default.acts_like(&libc("en_US.UTF-8", "C.UTF-8")));
        assert!(!default.acts_like(&libc("C", "C")));
        assert!(!default.acts_like(&Locale::new("i", ["C", "C.UTF-8", "en-US", ""])));
    }
}
