//! Text search.

use super::{Cost, Entry};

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
    Entry::cost(Cost::Linear(64), "tsvectorrecv tsqueryrecv tsqueryin tsvectorin tsvector_unnest"),
    Entry::cost(Cost::Checked, "ts_debug tsvector_update_trigger_byid tsvector_update_trigger_bycolumn"),
    Entry::cost(
        Cost::Linear(32),
        "to_tsvector to_tsvector_byid json_string_to_tsvector json_string_to_tsvector_byid jsonb_string_to_tsvector
         jsonb_string_to_tsvector_byid json_to_tsvector json_to_tsvector_byid jsonb_to_tsvector jsonb_to_tsvector_byid
         to_tsquery to_tsquery_byid plainto_tsquery plainto_tsquery_byid phraseto_tsquery phraseto_tsquery_byid
         websearch_to_tsquery websearch_to_tsquery_byid ts_match_vq ts_match_qv ts_match_tq ts_match_tt ts_lexize
         ts_parse_byid ts_parse_byname ts_rank_tt ts_rank_ttf ts_rank_wtt ts_rank_wttf ts_rankcd_tt ts_rankcd_ttf
         ts_rankcd_wtt ts_rankcd_wttf ts_stat1 ts_stat2 tsquery_rewrite tsquery_rewrite_query tsquerytree
         tsvector_delete_arr ts_headline ts_headline_byid ts_headline_byid_opt ts_headline_opt ts_headline_json
         ts_headline_json_byid ts_headline_json_byid_opt ts_headline_json_opt ts_headline_jsonb ts_headline_jsonb_byid
         ts_headline_jsonb_byid_opt ts_headline_jsonb_opt",
    ),
    // These have no body, and fail with 0A000.
    Entry::cost(Cost::Constant, "gtsvectorin gtsvectorout"),
];
