//! Casts string literals in PL/pgSQL to the extension-defined type that they are assigned to.
//!
//! ```text
//!   DECLARE h hstore := '';      DECLARE h hstore := ''::public.hstore;
//!   RETURN '';                   RETURN ''::public.hstore;
//!   NEW.h := '';                 NEW.h := coalesce('', NEW.h);
//! ```
//!
//! In these three places the interpreter would otherwise cast from `text`, which fails for a base type. The stored
//! function is not changed.

use std::{cell::RefCell, sync::Arc};

use rupg_catalog::{Catalog, Function};
use rupg_sql::{Lexer, token};

use super::{installed, is_distinct};
use crate::parse::parsed::qualified;

thread_local! {
    /// The last catalog passed to `for_interpreter`, and its rewritten copy. Reusing the copy keeps the PL/pgSQL
    /// interpreter from recompiling, which it does whenever it gets a different catalog.
    static LAST: RefCell<Option<(Arc<Catalog>, Arc<Catalog>)>> = const { RefCell::new(None) };
}

/// Returns the catalog to give to the PL/pgSQL interpreter. Its function bodies are rewritten so that a string literal
/// assigned to an extension type has an explicit cast, as in `h := ''::hstore`.
pub(crate) fn for_interpreter(catalog: &Arc<Catalog>) -> Arc<Catalog> {
    if installed(catalog).all(|base| base.is_text) {
        return Arc::clone(catalog);
    }
    LAST.with_borrow_mut(|last| {
        last.take_if(|(known, _)| !Arc::ptr_eq(known, catalog));
        Arc::clone(&last.get_or_insert_with(|| (Arc::clone(catalog), with_typed_bodies(catalog))).1)
    })
}

fn with_typed_bodies(catalog: &Arc<Catalog>) -> Arc<Catalog> {
    let mut changed = Arc::clone(catalog);
    for function in catalog.functions().filter(|function| function.lang == rupg_plpgsql::PLPGSQL_LANGUAGE) {
        let body = typed_body(function, catalog);
        if body != function.src {
            // This cannot fail, because the function exists.
            drop(Arc::make_mut(&mut changed).alter_function(function.oid, |function| function.src = body));
        }
    }
    changed
}

fn typed_body(function: &Function, catalog: &Catalog) -> String {
    let (source, mut lexer) = (&function.src, Lexer::new(&function.src));
    let tokens: Vec<_> = std::iter::from_fn(|| lexer.next_token().ok().filter(|token| token.kind != 0)).collect();
    let words: Vec<String> = tokens.iter().map(|token| source[token.start..token.end].to_ascii_lowercase()).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let mut body = source.clone();
    for (at, literal) in tokens.iter().enumerate().rev() {
        if literal.kind == token::SCONST
            && words.get(at + 1) == Some(&";")
            && let Some(typed) = typed(&source[literal.start..literal.end], &words[..at], function.rettype, catalog)
        {
            body.replace_range(literal.start..literal.end, &typed);
        }
    }
    body
}

/// Returns a typed replacement for the string `literal` that ends a PL/pgSQL statement, such as `''::hstore` for `''`.
/// Returns `None` unless the statement assigns or returns the literal as an extension type.
///
/// `before` holds the words of the function body up to the literal.
fn typed(literal: &str, before: &[&str], returns: u32, catalog: &Catalog) -> Option<String> {
    let cast = |of: u32| {
        let row = catalog.type_by_oid(of).filter(|_| is_distinct(of))?;
        let schema = catalog.schema(row.namespace).map_or("public", |schema| &schema.name);
        Some(format!("{literal}::{}", qualified(schema, &row.name)))
    };
    let declares = before.iter().rfind(|word| matches!(**word, "declare" | "begin")) == Some(&"declare");
    match before.rsplit(|word| matches!(*word, ";" | "declare" | "begin" | "then" | "else" | "loop")).next()? {
        ["return"] | ["return", "next"] => cast(returns),
        [_, said @ .., ":=" | "=" | "default"] if declares && !said.contains(&"cursor") && !said.contains(&"%") => {
            let row = catalog.types().find(|row| said.contains(&row.name.as_str()) && is_distinct(row.oid))?;
            cast(if said.contains(&"[") { row.array } else { row.oid })
        }
        [row, ".", field, ":=" | "="] => {
            let mut columns = catalog.relations().flat_map(|relation| &relation.columns);
            let is_typed = columns.any(|column| column.name == *field && is_distinct(column.ty));
            is_typed.then(|| format!("coalesce({literal}, {row}.{field})"))
        }
        _ => None,
    }
}
