//! `json`, `jsonb` and `jsonpath`.

mod cost;

use super::{Cost, Entry};

pub(super) const ENTRIES: &[Entry] = &[
    Entry::cost(
        Cost::Constant,
        "json_build_array_noargs json_build_object_noargs jsonb_build_array_noargs jsonb_build_object_noargs",
    ),
    // These take the type `internal`, so SQL cannot call them. `aggregate::collection` computes the aggregates.
    Entry::cost(
        Cost::Constant,
        "gin_consistent_jsonb gin_consistent_jsonb_path gin_extract_jsonb gin_extract_jsonb_path gin_extract_jsonb_query
         gin_extract_jsonb_query_path gin_triconsistent_jsonb gin_triconsistent_jsonb_path jsonb_subscript_handler
         json_agg_finalfn json_agg_strict_transfn json_agg_transfn json_object_agg_finalfn json_object_agg_strict_transfn
         json_object_agg_transfn json_object_agg_unique_strict_transfn json_object_agg_unique_transfn jsonb_agg_finalfn
         jsonb_agg_strict_transfn jsonb_agg_transfn jsonb_object_agg_finalfn jsonb_object_agg_strict_transfn
         jsonb_object_agg_transfn jsonb_object_agg_unique_strict_transfn jsonb_object_agg_unique_transfn",
    ),
    Entry::cost(Cost::Linear(2), "gin_compare_jsonb json_out json_send json_typeof jsonb_out jsonb_send"),
    Entry::cost(Cost::Linear(12), "jsonpath_out jsonpath_send"),
    Entry::cost(
        Cost::Estimated(cost::building),
        "array_to_json array_to_json_pretty json_build_array json_build_object json_object json_object_two_arg
         row_to_json row_to_json_pretty to_json to_jsonb
         jsonb_build_array jsonb_build_object jsonb_object jsonb_object_two_arg",
    ),
    Entry::cost(
        Cost::Estimated(cost::parsing),
        "jsonb_array_element jsonb_array_element_text jsonb_array_length jsonb_bool jsonb_exists jsonb_extract_path
         jsonb_extract_path_text jsonb_float4 jsonb_float8 jsonb_hash jsonb_hash_extended jsonb_int2 jsonb_int4
         jsonb_int8 jsonb_numeric jsonb_object_field jsonb_object_field_text jsonb_typeof
         json_array_element json_array_element_text json_array_elements json_array_elements_text json_array_length
         json_each json_each_text json_extract_path json_extract_path_text json_in json_object_field
         json_object_field_text json_object_keys json_populate_record json_populate_recordset json_recv json_strip_nulls
         json_to_record json_to_recordset jsonb_array_elements jsonb_array_elements_text jsonb_cmp jsonb_concat
         jsonb_contained jsonb_contains jsonb_delete jsonb_delete_array jsonb_delete_idx jsonb_delete_path jsonb_each
         jsonb_each_text jsonb_eq jsonb_exists_all jsonb_exists_any jsonb_ge jsonb_gt jsonb_in jsonb_insert jsonb_le
         jsonb_lt jsonb_ne jsonb_object_keys jsonb_path_exists jsonb_path_exists_opr jsonb_path_exists_tz
         jsonb_path_match jsonb_path_match_opr jsonb_path_match_tz jsonb_path_query jsonb_path_query_array
         jsonb_path_query_array_tz jsonb_path_query_first jsonb_path_query_first_tz jsonb_path_query_tz
         jsonb_populate_record jsonb_populate_record_valid jsonb_populate_recordset jsonb_pretty jsonb_recv jsonb_set
         jsonb_set_lax jsonb_strip_nulls jsonb_to_record jsonb_to_recordset jsonpath_in jsonpath_recv",
    ),
];
