//! Preserves explicit casts to `text`, which the rupg library drops. They decide whether a `citext` comparison such as
//! `c IN ('a'::text, 'b')` ignores case.
//!
//! In a function body, `x::text` is rewritten to `x::text::citext::text`. Constant folding keeps these casts, because
//! `citext` is emulated as a domain with a constraint.

use rupg_analyze::Env;
use rupg_sql::token;

use crate::{
    extensions::base_type,
    parse::{
        parsed::qualified_name,
        tokens::{Edits, Tokens},
    },
};

/// Appends `::citext::text` to each cast to `text` of a literal or a parenthesized expression, so that the rupg library
/// does not drop the cast. Does nothing if `citext` is not installed.
pub(crate) fn preserve_text_casts(text: &str, env: &dyn Env, edits: &mut Edits) {
    let Some(catalog) = env.catalog() else { return };
    let is_citext = |type_oid: u32| base_type::find_by_oid(type_oid).is_some_and(|base| base.is_text);
    let Some(citext) = catalog.types().find(|row| is_citext(row.oid)) else { return };
    let schema = catalog.schema(citext.namespace).map_or("public", |schema| &schema.name);
    let (tokens, detour) = (Tokens::new(text), format!("::{}::text ", qualified_name(schema, &citext.name)));
    let mut is_definition = false;
    for at in 0..tokens.all.len() {
        // Skip CREATE and ALTER statements. Their casts to `text` are rewritten later, when the definition is stored.
        is_definition = tokens.is_any_of(at, &["create", "alter"]) || (is_definition && tokens.word(at) != ";");
        let (name, last) = match tokens.word(at) {
            _ if is_definition => continue,
            "::" if !tokens.is_any_of(at + 2, &["[", ".", "(", "array"]) => (at + 1, at + 1),
            "(" if tokens.is_any_of(at.wrapping_sub(1), &["cast"]) => {
                (tokens.scan_until(at + 1, &[]) - 1, tokens.scan_until(at + 1, &[]))
            }
            _ => continue,
        };
        let operand = name.saturating_sub(2);
        if tokens.identifier(name) == "text"
            && (tokens.word(operand) == ")" || tokens.all[operand].kind == token::SCONST)
        {
            edits.insert_after(&tokens, last, detour.clone());
        }
    }
}
