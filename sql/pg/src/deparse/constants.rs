//! Gives the constants in a deparsed text the object names that the rupg library lacks ([`object_names`]). For example,
//! `'12033'::regclass` becomes `'pg_tables'::regclass`.

use rupg_pgcatalog::builtin;
use rupg_sql::token;

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    extensions::{base_type::forms, object_names},
    oids,
    parse::{
        collate::ParenthesesMode,
        tokens::{Edits, Tokens},
    },
    relations::PG_CATALOG,
    runtime::Runtime,
};

impl AnalyzerCatalog {
    /// Completes a text that the rupg library has deparsed for the search path `schemas`: it gets its COLLATE clauses,
    /// its casts, and the names in its constants.
    pub(super) fn finish_deparsed_text(&self, text: &str, parentheses: ParenthesesMode, schemas: &[String]) -> String {
        self.with_object_names(&self.with_collate_clauses(text, parentheses, schemas), schemas)
    }

    /// Returns a deparsed text with names in place of the oids in its constants of `regclass` and its kin. The names
    /// are qualified as needed under the search path `schemas`.
    fn with_object_names(&self, text: &str, schemas: &[String]) -> String {
        let (tokens, mut edits) = (Tokens::new(text), Edits::default());
        for (at, literal) in tokens.all.iter().enumerate() {
            if literal.kind == token::SCONST
                && tokens.word(at + 1) == "::"
                && let Some(old) = literal.text().filter(|old| may_contain_oid(old))
                && let Some(type_oid) = self.type_at(&tokens, at + 2, schemas)
                && object_names::type_has_reg_oids(type_oid, Some(&**self.catalog()))
            {
                let session_snapshot = SessionSnapshot { schemas: schemas.to_vec(), ..SessionSnapshot::default() };
                let runtime = Runtime::for_output(&session_snapshot, self);
                if let Ok(new) =
                    forms::input(type_oid, old, -1, &runtime).and_then(|value| runtime.output(type_oid, &value))
                {
                    edits.replace(literal.start..literal.end, format!("'{}'", new.replace('\'', "''")));
                }
            }
        }
        edits.apply(text).unwrap_or_else(|| text.to_owned())
    }

    /// Returns the oid of the type whose name begins at the token `at`. Finds no name of several words.
    fn type_at(&self, tokens: &Tokens<'_>, at: usize, schemas: &[String]) -> Option<u32> {
        let (path, at) = match tokens.word(at + 1) {
            "." => (vec![tokens.identifier(at)], at + 2),
            _ => ([&[PG_CATALOG.to_owned()][..], schemas].concat(), at),
        };
        let (name, catalog) = (tokens.identifier(at), self.catalog());
        let (element, array) = path.iter().find_map(|schema| {
            let namespace = match schema.as_str() {
                PG_CATALOG => return builtin::type_by_name(oids::PG_CATALOG, &name).map(|row| (row.oid, row.array)),
                "public" => oids::PUBLIC,
                _ => catalog.schema_by_name(schema)?.oid,
            };
            catalog.type_by_name(namespace, &name).map(|row| (row.oid, row.array))
        })?;
        Some(if tokens.word(at + 1) == "[" { array } else { element })
    }
}

/// Returns whether the text of a value, or of one of its elements or fields, is a number and so may be an oid.
fn may_contain_oid(text: &str) -> bool {
    text.split(|letter: char| "{}(),\"\\".contains(letter)).any(|part| part.parse::<u32>().is_ok())
}
