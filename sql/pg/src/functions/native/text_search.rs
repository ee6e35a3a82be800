//! Text search. A `tsvector` and a `tsquery` have at most 1 MB of words, which linear costs leave out.

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::{Lexeme, TSVECTOR_MAX_DATA, Value};

use super::{Cost, Entry, Estimate};
use crate::functions::text_search::{
    configuration, headline, matching, parser,
    query::{self, Syntax},
    rank, rewrite, vector,
};

pub(super) const ENTRIES: &[Entry] = &[
    Entry::cost(Cost::Constant, "get_current_ts_config tsvector_length tsquery_numnode ts_token_type_byid"),
    Entry::cost(
        Cost::Linear(1),
        "tsvector_cmp tsvector_eq tsvector_ne tsvector_lt tsvector_le tsvector_gt tsvector_ge
         tsquery_cmp tsquery_eq tsquery_ne tsquery_lt tsquery_le tsquery_gt tsquery_ge tsq_mcontains tsq_mcontained",
    ),
    Entry::cost(
        Cost::Linear(4),
        "tsvector_strip tsvector_setweight tsvector_setweight_by_filter tsvector_delete_str tsvector_to_array
         array_to_tsvector tsvector_filter tsvector_concat tsvectorout tsvectorsend tsqueryout tsquerysend
         tsquery_and tsquery_or tsquery_not tsquery_phrase tsquery_phrase_distance",
    ),
    Entry::cost(Cost::Linear(32), "ts_token_type_byname"),
    // The decoders make room for one item for each byte.
    Entry::cost(Cost::Linear(56), "tsvectorrecv tsqueryrecv"),
    Entry::cost(Cost::Estimated(vector_input), "tsvectorin"),
    Entry::cost(Cost::Estimated(query_input), "tsqueryin"),
    Entry::cost(Cost::Estimated(unnested_vector), "tsvector_unnest"),
    Entry::cost(Cost::Checked, "ts_debug tsvector_update_trigger_byid tsvector_update_trigger_bycolumn"),
    Entry::own_set("ts_parse_byid", parse::<3715>),
    Entry::own_set("ts_parse_byname", parse::<3716>),
    Entry::own("ts_lexize", configuration::lexize).costing(Cost::Linear(2)),
    Entry::own("to_tsvector to_tsvector_byid", vector::of_text),
    Entry::own(
        "json_string_to_tsvector json_string_to_tsvector_byid json_to_tsvector json_to_tsvector_byid
         jsonb_string_to_tsvector jsonb_string_to_tsvector_byid jsonb_to_tsvector jsonb_to_tsvector_byid",
        vector::of_json,
    ),
    Entry::own("tsvector_delete_arr", vector::delete_all).costing(Cost::Linear(2)),
    Entry::own_set("ts_stat1 ts_stat2", vector::statistics),
    Entry::own("to_tsquery to_tsquery_byid", |call, arguments| Syntax::STANDARD.call(call, arguments)),
    Entry::own("plainto_tsquery plainto_tsquery_byid", |call, arguments| Syntax::PLAIN.call(call, arguments)),
    Entry::own("phraseto_tsquery phraseto_tsquery_byid", |call, arguments| Syntax::PHRASE.call(call, arguments)),
    Entry::own("websearch_to_tsquery websearch_to_tsquery_byid", |call, arguments| Syntax::WEB.call(call, arguments)),
    Entry::own("tsquerytree", query::indexable_part).costing(Cost::Linear(2)),
    Entry::own("tsquery_rewrite", rewrite::by_rule),
    Entry::own("tsquery_rewrite_query", rewrite::by_rows),
    Entry::own("ts_match_vq", matching::vector_matches),
    Entry::own("ts_match_qv", matching::query_matches),
    Entry::own("ts_match_tq ts_match_tt", matching::text_matches),
    Entry::own("ts_rank_tt ts_rank_ttf ts_rank_wtt ts_rank_wttf", rank::by_words),
    Entry::own("ts_rankcd_tt ts_rankcd_ttf ts_rankcd_wtt ts_rankcd_wttf", rank::by_covers),
    Entry::own(
        "ts_headline ts_headline_opt ts_headline_byid ts_headline_byid_opt
         ts_headline_json ts_headline_json_opt ts_headline_json_byid ts_headline_json_byid_opt
         ts_headline_jsonb ts_headline_jsonb_opt ts_headline_jsonb_byid ts_headline_jsonb_byid_opt",
        headline::call,
    ),
    // These have no body, and fail with 0A000.
    Entry::cost(Cost::Constant, "gtsvectorin gtsvectorout"),
];

/// Implements the form of `ts_parse` with this oid. rupg checks that the parser exists.
fn parse<const OID: u32>(call: &Call<'_>, arguments: &[Value]) -> Result<Vec<Vec<Value>>> {
    let without_text = Vec::from_iter(arguments.iter().take(1).cloned().chain([Value::text("")]));
    super::borrowed(OID).costing(Cost::Linear(32)).call_set(call, &without_text)?;
    parser::token_rows(call, arguments)
}

fn first_text(arguments: &[Value]) -> &str {
    arguments.first().and_then(Value::as_str).unwrap_or_default()
}

fn vector_input(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    /// A lexeme is in a list that doubles, in the buffer of a sort and in the result, and has two small allocations.
    const LEXEME_BYTES: usize = 4 * size_of::<Lexeme>();

    let text = first_text(arguments);
    let ends = text.bytes().filter(|byte| *byte <= b' ').count() + text.matches('\'').count() / 2;
    Estimate::of_bytes((ends.min(TSVECTOR_MAX_DATA) * LEXEME_BYTES + 4 * text.len()) as f64)
}

fn query_input(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    Estimate::of_bytes(query::parser_bytes(first_text(arguments)) as f64)
}

fn unnested_vector(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    let Some(Value::TsVector(lexemes)) = arguments.first() else { return Estimate::default() };
    let values: usize = lexemes.iter().map(|lexeme| 12 + 3 * lexeme.positions.len()).sum();
    Estimate::of_bytes((values * size_of::<Value>()) as f64)
}
