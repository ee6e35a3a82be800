//! The extensions, but for `postgis`. Their bodies are in [`crate::extensions`].
//!
//! A body with a linear cost may still check for interrupts, and reserves by itself what exceeds that cost.

use super::{Cost, Entry};

pub(super) const ENTRIES: &[Entry] = &[
    // The operations of all types of extensions.
    Entry::cost(Cost::Linear(2), "type_out type_json"),
    Entry::cost(Cost::Linear(4), "sort_key fold_wide type_send type_nullif type_greatest type_least type_replace"),
    Entry::cost(Cost::Linear(4), "type_cmp type_eq type_ne type_lt type_le type_gt type_ge"),
    Entry::cost(Cost::Linear(8), "type_in type_cast"),
    Entry::cost(
        Cost::Linear(8),
        "citextrecv cube_recv hstore_recv ltree_recv lquery_recv ltxtq_recv vector_recv halfvec_recv sparsevec_recv",
    ),
    // btree_gist
    Entry::cost(Cost::Constant, "scalar_distance"),
    // citext. The built-in functions that these call admit their own costs.
    Entry::cost(
        Cost::Linear(4),
        "citext_smaller citext_larger citext_strpos citext_replace citext_split_part citext_translate
         citext_regexp_match citext_regexp_matches citext_regexp_replace citext_regexp_split",
    ),
    // cube and earthdistance. A cube has at most 100 dimensions, but an array or a number may be long.
    Entry::cost(Cost::Linear(4), "cube_of_numbers cube_extend cube_of_arrays cube_subset"),
    Entry::cost(
        Cost::Constant,
        "cube_dim cube_is_point cube_size cube_ll_coord cube_ur_coord cube_coord cube_coord_llur cube_enlarge
         cube_union cube_inter cube_overlap cube_contains cube_contained cube_distance distance_taxicab
         distance_chebyshev earth_radius sec_to_gc gc_to_sec ll_to_earth earth_latitude earth_longitude
         earth_distance earth_box geo_distance",
    ),
    // fuzzystrmatch. The edit distance refuses more than 255 characters.
    Entry::cost(
        Cost::Linear(1),
        "levenshtein levenshtein_with_costs levenshtein_less_equal levenshtein_less_equal_with_costs soundex difference",
    ),
    // hstore
    Entry::cost(
        Cost::Linear(4),
        "hstore_fetch hstore_fetch_many hstore_exists hstore_defined hstore_exists_any hstore_exists_all
         hstore_contains hstore_contained hstore_populate_record hstore_from_record",
    ),
    Entry::cost(
        Cost::Linear(8),
        "hstore_slice hstore_delete hstore_delete_keys hstore_delete_pairs hstore_concat hstore_from_text
         hstore_from_array hstore_from_arrays hstore_json hstore_json_loose",
    ),
    Entry::cost(Cost::Linear(16), "hstore_to_array hstore_to_matrix hstore_keys hstore_values hstore_each"),
    // ltree. A path has at most 65,535 labels.
    Entry::cost(
        Cost::Linear(4),
        "ltree_cmp ltree_eq ltree_ne ltree_lt ltree_le ltree_gt ltree_ge hash_ltree hash_ltree_extended ltree_nlevel
         ltree_subltree ltree_subpath ltree_index ltree_lca ltree_concat ltree_isparent ltree_risparent
         ltree_r_isparent ltree_r_risparent ltq_regex ltq_rregex ltxtq_exec ltxtq_rexec ltree_first_ancestor
         ltree_first_descendant ltq_first ltxtq_first",
    ),
    // pg_cron, pg_stash_advice and pg_stat_statements
    Entry::cost(Cost::Constant, "cron_invoker pg_stat_statements_reset"),
    Entry::cost(
        Cost::Linear(4),
        "cron_check_schedule pg_create_advice_stash pg_drop_advice_stash pg_set_stashed_advice",
    ),
    // pg_trgm
    Entry::cost(Cost::Constant, "set_limit show_limit"),
    Entry::cost(
        Cost::Checked,
        "show_trgm similarity similarity_dist similarity_op word_similarity word_similarity_dist_op
         word_similarity_dist_commutator_op word_similarity_op word_similarity_commutator_op strict_word_similarity
         strict_word_similarity_dist_op strict_word_similarity_dist_commutator_op strict_word_similarity_op
         strict_word_similarity_commutator_op",
    ),
    // pgcrypto
    Entry::cost(Cost::Constant, "fips_mode pg_random_bytes pg_random_uuid"),
    Entry::cost(Cost::Linear(1), "pg_digest pg_hmac pg_gen_salt pg_gen_salt_rounds"),
    Entry::cost(
        Cost::Linear(4),
        "pg_crypt pg_encrypt pg_decrypt pg_encrypt_iv pg_decrypt_iv pg_dearmor pgp_armor_headers",
    ),
    Entry::cost(
        Cost::Linear(6),
        "pg_armor pgp_sym_encrypt_text pgp_sym_encrypt_bytea pgp_sym_decrypt_text pgp_sym_decrypt_bytea",
    ),
    // unaccent
    Entry::cost(Cost::Linear(4), "unaccent_dict unaccent unaccent_by"),
    // uuid-ossp
    Entry::cost(
        Cost::Constant,
        "uuid_nil uuid_ns_dns uuid_ns_url uuid_ns_oid uuid_ns_x500 uuid_generate_v1 uuid_generate_v1mc uuid_generate_v4",
    ),
    Entry::cost(Cost::Checked, "uuid_generate_v3 uuid_generate_v5"),
    // vector. A vector has at most 16,000 elements other than zero.
    Entry::cost(
        Cost::Linear(4),
        "l2_distance vector_l2_squared_distance l1_distance inner_product vector_negative_inner_product
         cosine_distance vector_dims vector_norm l2_normalize vector_add vector_sub vector_mul vector_concat subvector
         binary_quantize hamming_distance jaccard_distance sparsevec_l2_distance sparsevec_l2_squared_distance
         sparsevec_l1_distance sparsevec_inner_product sparsevec_negative_inner_product sparsevec_cosine_distance
         sparsevec_l2_norm sparsevec_l2_normalize vector_accum vector_avg",
    ),
    // These have no body, and fail with 0A000.
    Entry::cost(
        Cost::Constant,
        "daitch_mokotoff dmetaphone dmetaphone_alt metaphone pgp_key_id_w pgp_pub_decrypt_bytea pgp_pub_decrypt_text
         pgp_pub_encrypt_bytea pgp_pub_encrypt_text",
    ),
];
