//! A database's locale, which decides the order of its text and the cases of its letters.

use anyhow::Context;
use postgres_protocol::escape::escape_literal;
use tokio_postgres::Client;

use super::servers::SourceDatabase;

/// The locale of a database.
pub(super) struct Locale {
    /// The options of CREATE DATABASE that choose it.
    pub clause: String,
    /// The rules of the order and of the letters, each in one spelling.
    rules: [String; 2],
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
        Locale { clause, rules }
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
