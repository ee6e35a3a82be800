//! Adds an empty block to PL/pgSQL loops without statements. The rupg library's interpreter checks for cancellation
//! only before a statement, so such a loop could not be canceled.

use crate::parse::tokens::{Edits, Tokens};

pub(crate) fn fill(tokens: &Tokens<'_>, edits: &mut Edits) {
    for at in 1..tokens.all.len() {
        if tokens.is(at, &["loop"]) && !tokens.is(at - 1, &["end"]) {
            let next = (at + 1..).step_by(2).find(|at| !tokens.is(*at, &["null"])).unwrap_or(at);
            if tokens.is(next, &["end"]) && tokens.is(next + 1, &["loop"]) {
                edits.append(tokens, at, " BEGIN END;".to_owned());
            }
        }
        // Recurse into the code of a nested DO, which the interpreter compiles itself.
        let is_code =
            tokens.is(at - 1, &["do"]) || (tokens.is(at.wrapping_sub(3), &["do"]) && tokens.is(at - 2, &["language"]));
        if let Some(code) = tokens.all[at].text().filter(|_| is_code && tokens.all[at].kind == rupg_sql::token::SCONST)
        {
            let mut inner = Edits::default();
            fill(&Tokens::new(code), &mut inner);
            if let Some(code) = inner.apply(code) {
                edits.replace(tokens.span(at..at + 1), format!("'{}'", code.replace('\'', "''")));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loops_without_statements_get_a_block() {
        let filled = |text: &str| {
            let mut edits = Edits::default();
            fill(&Tokens::new(text), &mut edits);
            edits.apply(text)
        };
        let with_block = "BEGIN FOR i IN 1..2 LOOP BEGIN END; NULL; END LOOP; END";
        assert_eq!(filled("BEGIN FOR i IN 1..2 LOOP NULL; END LOOP; END").as_deref(), Some(with_block));
        assert_eq!(filled(with_block), None);
        let nested = filled("BEGIN DO $$BEGIN FOR i IN 1..2 LOOP NULL; END LOOP; END$$; END");
        assert_eq!(nested, Some(format!("BEGIN DO '{with_block}'; END")));
    }
}
