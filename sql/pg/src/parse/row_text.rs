//! Helpers for composite values: lists a composite type's fields, and splits a row literal such as `(1,"a")` into its
//! fields (PostgreSQL manual, 8.16.6).

use rupg_catalog::Column;
use rupg_func::Session;

/// The fields of a composite type; none for another type.
pub(crate) fn fields(type_oid: u32, session: &dyn Session) -> impl Iterator<Item = &Column> {
    let row = rupg_analyze::types::row(rupg_func::base_type(type_oid));
    let relation = row.and_then(|row| session.catalog()?.relation(row.relid));
    relation.into_iter().flat_map(|relation| &relation.columns).filter(|column| !column.dropped)
}

/// Splits a row literal such as `(1,"a ""b""",)` into its fields, with `None` for a NULL field. Returns `None` if the
/// text is malformed.
pub(crate) fn split_row(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim_ascii().strip_prefix('(')?.chars().peekable();
    let (mut fields, mut is_quoted) = (vec![None::<String>], false);
    loop {
        match rest.next()? {
            ')' if !is_quoted => return rest.next().is_none().then_some(fields),
            ',' if !is_quoted => fields.push(None),
            letter => {
                let field = fields.last_mut()?.get_or_insert_default();
                match letter {
                    '\\' => field.push(rest.next()?),
                    '"' if !is_quoted || rest.next_if_eq(&'"').is_none() => is_quoted = !is_quoted,
                    _ => field.push(letter),
                }
            }
        }
    }
}
