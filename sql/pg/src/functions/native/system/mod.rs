//! The functions of the catalog and the session, and those of the remaining types.
//!
//! Most of them return what a catalog or the session holds. That has its own bounds, and does not depend on arguments.

pub(crate) mod type_io;

use super::{Cost, Entry, Estimate, cost::size_of_arguments, strings::text_at};

/// The steps that the parser of SQL takes for each byte of a name, and the bytes that it allocates for one.
const PARSER_FACTOR: f64 = 200.0;

pub(super) const ENTRIES: &[Entry] = &[
    // The forms of values of a fixed size. An error repeats the text that it refuses.
    Entry::cost(
        Cost::Linear(3),
        "boolin oidin oid8in tidin xidin xid8in cidin uuid_in pg_lsn_in macaddr_in macaddr8_in inet_in cidr_in enum_in
         enum_recv aclitemin",
    ),
    Entry::cost(
        Cost::Constant,
        "boolout boolrecv boolsend oidout oidrecv oidsend oid8out oid8recv oid8send tidout tidrecv tidsend xidout
         xid8out xid8recv xid8send xidrecv xidsend cidout cidrecv cidsend uuid_out uuid_recv uuid_send pg_lsn_out
         pg_lsn_recv pg_lsn_send macaddr_out macaddr8_out macaddr_recv macaddr_send macaddr8_recv macaddr8_send
         regprocout regprocedureout regoperout regoperatorout regclassout regcollationout regtypeout regroleout
         regnamespaceout regdatabaseout regconfigout regdictionaryout regprocrecv regprocedurerecv regoperrecv
         regoperatorrecv regclassrecv regcollationrecv regtyperecv regrolerecv regnamespacerecv regdatabaserecv
         regconfigrecv regdictionaryrecv regprocsend regproceduresend regopersend regoperatorsend regclasssend
         regcollationsend regtypesend regrolesend regnamespacesend regdatabasesend regconfigsend regdictionarysend
         aclitemout",
    ),
    // Pseudo-types and the types of statistics refuse most of these calls.
    Entry::cost(
        Cost::Linear(3),
        "any_in anyelement_in anynonarray_in anycompatible_in anycompatiblenonarray_in anyenum_in any_out
         anyelement_out anynonarray_out anycompatible_out anycompatiblenonarray_out anyenum_out void_in void_out
         void_recv void_send trigger_in event_trigger_in trigger_out event_trigger_out language_handler_in
         fdw_handler_in index_am_handler_in tsm_handler_in table_am_handler_in language_handler_out fdw_handler_out
         index_am_handler_out tsm_handler_out table_am_handler_out internal_in internal_out shell_in shell_out
         domain_in domain_recv pg_ddl_command_in pg_ddl_command_out pg_ddl_command_recv pg_ddl_command_send
         pg_node_tree_in pg_node_tree_out pg_node_tree_recv pg_node_tree_send pg_ndistinct_in pg_ndistinct_out
         pg_ndistinct_recv pg_ndistinct_send pg_dependencies_in pg_dependencies_out pg_dependencies_recv
         pg_dependencies_send pg_mcv_list_in pg_mcv_list_out pg_mcv_list_recv pg_mcv_list_send brin_bloom_summary_in
         brin_bloom_summary_out brin_bloom_summary_recv brin_bloom_summary_send brin_minmax_multi_summary_in
         brin_minmax_multi_summary_out brin_minmax_multi_summary_recv brin_minmax_multi_summary_send",
    ),
    // Networks, enums and snapshots
    Entry::cost(
        Cost::Constant,
        "inet_out inet_abbrev inet_set_masklen inet_to_cidr inet_client_addr inet_server_addr inetnot inetand inetor
         inetpl inetmi_int8 inetmi inet_same_family inet_merge inet_recv inet_send cidr_out cidr_abbrev
         cidr_set_masklen cidr_recv cidr_send network_eq network_lt network_le network_gt network_ge network_ne
         network_larger network_smaller network_cmp network_sub network_subeq network_sup network_supeq
         network_overlap network_family network_network network_netmask network_masklen network_broadcast network_host
         network_show network_hostmask int8pl_inet hashinet hashinetextended enum_out enum_eq enum_ne enum_lt enum_gt
         enum_le enum_ge enum_cmp enum_smaller enum_larger enum_first enum_last enum_send enum_range_bounds
         enum_range_all hashenum hashenumextended",
    ),
    Entry::cost(
        Cost::Linear(8),
        "pg_snapshot_in pg_snapshot_out pg_snapshot_recv pg_snapshot_send pg_snapshot_xmin pg_snapshot_xmax
         pg_visible_in_snapshot",
    ),
    Entry::cost(Cost::Linear(16), "pg_snapshot_xip pg_stats_ext_mcvlist_items pg_options_to_table"),
    // Values of any type
    Entry::cost(Cost::Constant, "pg_typeof pg_collation_for"),
    Entry::cost(Cost::Linear(1), "pg_num_nulls pg_num_nonnulls any_value_transfn pg_error_on_null"),
    Entry::cost(Cost::Linear(4), "pg_column_size satisfies_hash_partition"),
    // Privileges. One item stands for up to 15 rows.
    Entry::cost(Cost::Linear(4), "aclinsert aclremove aclcontains makeaclitem acldefault_sql"),
    Entry::cost(Cost::Linear(128), "aclexplode"),
    // Names that are parsed
    Entry::cost(
        Cost::Estimated(|_, arguments| name_cost(size_of_arguments(arguments))),
        "regprocin regprocedurein regoperin regoperatorin regclassin regcollationin regtypein regrolein regnamespacein
         regdatabasein regconfigin regdictionaryin to_regproc to_regprocedure to_regoper to_regoperator to_regclass
         to_regcollation to_regtype to_regtypemod to_regrole to_regnamespace to_regdatabase text_regclass
         has_table_privilege_name_name has_table_privilege_name_id has_table_privilege_id_name
         has_table_privilege_id_id has_table_privilege_name has_table_privilege_id has_sequence_privilege_name_name
         has_sequence_privilege_name_id has_sequence_privilege_id_name has_sequence_privilege_id_id
         has_sequence_privilege_name has_sequence_privilege_id has_column_privilege_name_name_name
         has_column_privilege_name_name_attnum has_column_privilege_name_id_name has_column_privilege_name_id_attnum
         has_column_privilege_id_name_name has_column_privilege_id_name_attnum has_column_privilege_id_id_name
         has_column_privilege_id_id_attnum has_column_privilege_name_name has_column_privilege_name_attnum
         has_column_privilege_id_name has_column_privilege_id_attnum has_any_column_privilege_name_name
         has_any_column_privilege_name_id has_any_column_privilege_id_name has_any_column_privilege_id_id
         has_any_column_privilege_name has_any_column_privilege_id has_largeobject_privilege_name_id
         has_largeobject_privilege_id has_largeobject_privilege_id_id has_database_privilege_name_name
         has_database_privilege_name_id has_database_privilege_id_name has_database_privilege_id_id
         has_database_privilege_name has_database_privilege_id has_function_privilege_name_name
         has_function_privilege_name_id has_function_privilege_id_name has_function_privilege_id_id
         has_function_privilege_name has_function_privilege_id has_language_privilege_name_name
         has_language_privilege_name_id has_language_privilege_id_name has_language_privilege_id_id
         has_language_privilege_name has_language_privilege_id has_schema_privilege_name_name
         has_schema_privilege_name_id has_schema_privilege_id_name has_schema_privilege_id_id
         has_schema_privilege_name has_schema_privilege_id has_tablespace_privilege_name_name
         has_tablespace_privilege_name_id has_tablespace_privilege_id_name has_tablespace_privilege_id_id
         has_tablespace_privilege_name has_tablespace_privilege_id has_foreign_data_wrapper_privilege_name_name
         has_foreign_data_wrapper_privilege_name_id has_foreign_data_wrapper_privilege_id_name
         has_foreign_data_wrapper_privilege_id_id has_foreign_data_wrapper_privilege_name
         has_foreign_data_wrapper_privilege_id has_server_privilege_name_name has_server_privilege_name_id
         has_server_privilege_id_name has_server_privilege_id_id has_server_privilege_name has_server_privilege_id
         has_type_privilege_name_name has_type_privilege_name_id has_type_privilege_id_name has_type_privilege_id_id
         has_type_privilege_name has_type_privilege_id has_parameter_privilege_name_name
         has_parameter_privilege_id_name has_parameter_privilege_name pg_has_role_name_name pg_has_role_name_id
         pg_has_role_id_name pg_has_role_id_id pg_has_role_name pg_has_role_id row_security_active_name
         pg_get_serial_sequence pg_get_viewdef_name pg_get_viewdef_name_ext pg_get_object_address oidvectortypes",
    ),
    Entry::cost(
        Cost::Estimated(|_, arguments| name_cost(text_at(arguments, 1).len())),
        "pg_input_is_valid pg_input_error_info",
    ),
    // Settings and messages
    Entry::cost(
        Cost::Linear(16),
        "show_config_by_name show_config_by_name_missing_ok set_config_by_name pg_settings_get_flags",
    ),
    Entry::cost(
        Cost::Linear(4),
        "pg_notify pg_logical_emit_message_text pg_logical_emit_message_bytea be_lo_import be_lo_import_with_oid
         be_lo_export be_loread be_lowrite be_lo_from_bytea be_lo_get be_lo_get_fragment be_lo_put",
    ),
    // The catalog
    Entry::cost(
        Cost::Linear(4),
        "format_type obj_description col_description shobj_description pg_describe_object pg_identify_object
         pg_identify_object_as_address pg_get_ruledef pg_get_viewdef pg_get_indexdef pg_get_statisticsobjdef
         pg_get_statisticsobjdef_columns pg_get_statisticsobjdef_expressions pg_get_partkeydef
         pg_get_partition_constraintdef pg_get_triggerdef pg_get_constraintdef pg_get_functiondef
         pg_get_function_arg_default pg_get_ruledef_ext pg_get_viewdef_ext pg_get_viewdef_wrap pg_get_indexdef_ext
         pg_get_constraintdef_ext pg_get_triggerdef_ext pg_get_expr pg_get_expr_ext pg_get_function_arguments
         pg_get_function_identity_arguments pg_get_function_result pg_get_function_sqlbody pg_get_acl pg_get_keywords
         pg_get_catalog_foreign_keys pg_get_sequence_data pg_indexam_has_property pg_index_has_property
         pg_index_column_has_property pg_indexam_progress_phasename pg_partition_tree pg_partition_ancestors
         pg_relation_size pg_relation_filepath pg_tablespace_location pg_tablespace_databases
         pg_collation_actual_version pg_database_collation_actual_version pg_available_extensions
         pg_available_extension_versions pg_extension_update_paths pg_extension_config_dump
         pg_get_publication_tables_a pg_get_publication_tables_b pg_get_publication_sequences pg_timezone_abbrevs_zone
         pg_timezone_abbrevs_abbrevs pg_timezone_names pg_restore_relation_stats pg_restore_attribute_stats
         pg_restore_extended_stats pg_clear_extended_stats",
    ),
    // The session and the node
    Entry::cost(
        Cost::Linear(4),
        "pgsql_version system_user current_query current_schemas pg_current_logfile pg_current_logfile_1arg
         pg_current_snapshot pg_export_snapshot pg_xact_status pg_sleep pg_sleep_for pg_sleep_until
         pg_advisory_lock_int8 pg_advisory_xact_lock_int8 pg_advisory_lock_shared_int8
         pg_advisory_xact_lock_shared_int8 pg_advisory_lock_int4 pg_advisory_xact_lock_int4
         pg_advisory_lock_shared_int4 pg_advisory_xact_lock_shared_int4 pg_advisory_unlock_all pg_blocking_pids
         pg_safe_snapshot_blocking_pids pg_isolation_test_session_is_blocked pg_cursor pg_prepared_xact
         pg_prepared_statement pg_listening_channels show_all_settings show_all_file_settings pg_hba_file_rules
         pg_ident_file_mappings pg_config pg_control_system pg_control_checkpoint pg_event_trigger_dropped_objects
         pg_event_trigger_ddl_commands pg_stat_get_autovacuum_scores pg_stat_get_backend_idset pg_stat_get_activity
         pg_stat_get_progress_info pg_stat_get_wal_senders pg_stat_get_wal_receiver pg_stat_get_recovery
         pg_stat_get_replication_slot pg_stat_have_stats pg_stat_get_subscription_stats pg_stat_get_backend_subxact
         pg_stat_get_backend_activity pg_stat_get_backend_wait_event_type pg_stat_get_backend_wait_event
         pg_stat_get_backend_client_addr pg_stat_get_archiver pg_stat_get_io pg_stat_get_lock pg_stat_get_wal
         pg_stat_get_backend_wal pg_stat_get_recovery_prefetch pg_stat_get_slru pg_stat_get_subscription
         pg_stat_clear_snapshot
         pg_stat_force_next_flush pg_stat_reset pg_stat_reset_shared pg_stat_reset_single_table_counters
         pg_stat_reset_single_function_counters pg_stat_reset_replication_slot pg_stat_reset_subscription_stats
         pg_stat_file_1arg pg_stat_file pg_get_wait_events pg_get_shmem_allocations_numa
         pg_get_dsm_registry_allocations pg_get_aios pg_get_multixact_stats pg_ls_dir_1arg pg_ls_dir pg_ls_logdir
         pg_ls_waldir pg_ls_summariesdir pg_ls_archive_statusdir pg_ls_tmpdir_noargs pg_ls_tmpdir_1arg
         pg_ls_logicalsnapdir pg_ls_logicalmapdir pg_ls_replslotdir pg_available_wal_summaries",
    ),
    // Replication
    Entry::cost(
        Cost::Linear(4),
        "pg_drop_replication_slot pg_get_replication_slots pg_create_logical_replication_slot
         pg_copy_logical_replication_slot_a pg_copy_logical_replication_slot_b pg_copy_logical_replication_slot_c
         pg_replication_slot_advance pg_replication_origin_create pg_replication_origin_drop pg_replication_origin_oid
         pg_replication_origin_session_setup pg_replication_origin_session_reset pg_replication_origin_xact_setup
         pg_replication_origin_xact_reset pg_replication_origin_advance pg_replication_origin_progress
         pg_show_replication_origin_status pg_logical_slot_get_changes pg_logical_slot_get_binary_changes
         pg_logical_slot_peek_changes pg_logical_slot_peek_binary_changes pg_wal_replay_pause pg_wal_replay_resume
         pg_get_wal_replay_pause_state",
    ),
    // The functions that only FlareDB has
    Entry::cost(Cost::Constant, "_pg_truetypid _pg_truetypmod _pg_interval_type check_table may_stop"),
    Entry::cost(Cost::Constant, "pause_job resume_job cancel_job"),
    Entry::cost(
        Cost::Linear(8),
        "_pg_expandarray current_of install_extension_file resume_jobs row_locator row_locators tid_on_first_page",
    ),
    Entry::cost(
        Cost::Checked,
        "collation_key with_sort_key without_sort_key nullif greatest least refusal collation_conflict like notlike
         strpos replace string_to_array",
    ),
    // Triggers and validators, which no statement can call
    Entry::cost(
        Cost::Constant,
        "RI_FKey_check_ins RI_FKey_check_upd RI_FKey_cascade_del RI_FKey_cascade_upd RI_FKey_restrict_del
         RI_FKey_restrict_upd RI_FKey_setnull_del RI_FKey_setnull_upd RI_FKey_setdefault_del RI_FKey_setdefault_upd
         RI_FKey_noaction_del RI_FKey_noaction_upd unique_key_recheck suppress_redundant_updates_trigger
         fmgr_internal_validator fmgr_c_validator fmgr_sql_validator postgresql_fdw_validator",
    ),
];

/// The cost of finding an object by a name of so many bytes, which may be a type's or have a list of types.
pub(crate) fn name_cost(bytes: usize) -> Estimate {
    let cost = PARSER_FACTOR * bytes as f64;
    Estimate { steps: cost, bytes: cost }
}
