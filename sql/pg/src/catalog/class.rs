//! The oids of the system tables that list objects. Each stands for a class of objects, as in `pg_depend.classid`.

/// `pg_class.oid` of `pg_amop`.
pub const PG_AMOP: u32 = 2602;
/// `pg_class.oid` of `pg_amproc`.
pub const PG_AMPROC: u32 = 2603;
/// `pg_class.oid` of `pg_attrdef`.
pub const PG_ATTRDEF: u32 = 2604;
/// `pg_class.oid` of `pg_cast`.
pub const PG_CAST: u32 = 2605;
/// `pg_class.oid` of `pg_class`.
pub const PG_CLASS: u32 = 1259;
/// `pg_class.oid` of `pg_collation`.
pub const PG_COLLATION: u32 = 3456;
/// `pg_class.oid` of `pg_constraint`.
pub const PG_CONSTRAINT: u32 = 2606;
/// `pg_class.oid` of `pg_event_trigger`.
pub const PG_EVENT_TRIGGER: u32 = 3466;
/// `pg_class.oid` of `pg_extension`.
pub const PG_EXTENSION: u32 = 3079;
/// `pg_class.oid` of `pg_language`.
pub const PG_LANGUAGE: u32 = 2612;
/// `pg_class.oid` of `pg_namespace`.
pub const PG_NAMESPACE: u32 = 2615;
/// `pg_class.oid` of `pg_opclass`.
pub const PG_OPCLASS: u32 = 2616;
/// `pg_class.oid` of `pg_operator`.
pub const PG_OPERATOR: u32 = 2617;
/// `pg_class.oid` of `pg_opfamily`.
pub const PG_OPFAMILY: u32 = 2753;
/// `pg_class.oid` of `pg_policy`.
pub const PG_POLICY: u32 = 3256;
/// `pg_class.oid` of `pg_proc`.
pub const PG_PROC: u32 = 1255;
/// `pg_class.oid` of `pg_publication`.
pub const PG_PUBLICATION: u32 = 6104;
/// `pg_class.oid` of `pg_publication_namespace`.
pub const PG_PUBLICATION_NAMESPACE: u32 = 6237;
/// `pg_class.oid` of `pg_publication_rel`.
pub const PG_PUBLICATION_REL: u32 = 6106;
/// `pg_class.oid` of `pg_rewrite`.
pub const PG_REWRITE: u32 = 2618;
/// `pg_class.oid` of `pg_statistic_ext`.
pub const PG_STATISTIC_EXT: u32 = 3381;
/// `pg_class.oid` of `pg_subscription`.
pub const PG_SUBSCRIPTION: u32 = 6100;
/// `pg_class.oid` of `pg_trigger`.
pub const PG_TRIGGER: u32 = 2620;
/// `pg_class.oid` of `pg_ts_config`.
pub const PG_TS_CONFIG: u32 = 3602;
/// `pg_class.oid` of `pg_ts_dict`.
pub const PG_TS_DICT: u32 = 3600;
/// `pg_class.oid` of `pg_ts_parser`.
pub const PG_TS_PARSER: u32 = 3601;
/// `pg_class.oid` of `pg_ts_template`.
pub const PG_TS_TEMPLATE: u32 = 3764;
/// `pg_class.oid` of `pg_type`.
pub const PG_TYPE: u32 = 1247;
/// `pg_class.oid` of `pg_aggregate`.
pub const PG_AGGREGATE: u32 = 2600;
/// `pg_class.oid` of `pg_description`.
pub const PG_DESCRIPTION: u32 = 2609;
