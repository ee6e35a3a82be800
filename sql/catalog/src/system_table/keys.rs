//! The keys of system tables: the columns whose value leads through the directory to the few descriptors that can have
//! matching rows. The planner costs scans by this list, and the crate `system` follows the keys.

/// How the value of a key column leads to descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// An oid that belongs to the descriptor that has the row.
    Owner,
    /// Like `Owner`, or an oid of the relation to which the row's object is attached, as a trigger is.
    Attached,
    /// The oid of a constraint or of an internal trigger, whose rows may lie with the referenced table.
    Constraint,
    /// The oid of a table or index that the row's table references or inherits from.
    Referenced,
    /// The oid of anything that the row's descriptor depends on.
    Dependency,
    /// The name of a relation, function, trigger or other object.
    Name,
    /// The name of a type, which may be derived from that of its element.
    TypeName,
    /// The name of a constraint.
    ConstraintName,
    /// The name of the schema that the row describes.
    OwnSchemaName,
    /// The oid of the schema of the row's object.
    Schema,
    /// The name of the schema of the row's object.
    SchemaName,
    /// `pg_type.typtype`, which tells the types of CREATE TYPE from the row types of tables.
    TypeKind,
    /// The oid or the name of a role.
    Role,
    /// The oid or the name of a database.
    Database,
}

/// Returns the key columns of a table of `pg_catalog`. A table without any is small, or is no view of the catalog. Its
/// rows are all built for each scan.
pub fn of_table(table: &str) -> &'static [(&'static str, KeyKind)] {
    use KeyKind::*;
    match table {
        "pg_aggregate" => &[("aggfnoid", Owner)],
        "pg_amop" | "pg_amproc" | "pg_cast" | "pg_opclass" | "pg_operator" | "pg_opfamily" => &[("oid", Owner)],
        "pg_attrdef" => &[("oid", Owner), ("adrelid", Owner)],
        "pg_attribute" => &[("attrelid", Owner)],
        "pg_authid" => &[("oid", Role), ("rolname", Role)],
        "pg_class" => {
            &[("oid", Owner), ("reltype", Owner), ("reltoastrelid", Owner), ("relname", Name), ("relnamespace", Schema)]
        }
        "pg_collation" => &[("oid", Owner), ("collname", Name)],
        "pg_constraint" => &[
            ("oid", Attached),
            ("conrelid", Attached),
            ("contypid", Owner),
            ("confrelid", Referenced),
            ("conindid", Referenced),
            ("conname", ConstraintName),
            ("connamespace", Schema),
        ],
        "pg_database" => &[("oid", Database), ("datname", Database)],
        "pg_db_role_setting" => &[("setrole", Role)],
        "pg_depend" => &[("objid", Constraint), ("refobjid", Dependency)],
        "pg_description" => &[("objoid", Attached)],
        "pg_enum" => &[("oid", Owner), ("enumtypid", Owner)],
        "pg_index" => &[("indexrelid", Owner), ("indrelid", Owner)],
        "pg_inherits" => &[("inhrelid", Owner), ("inhparent", Referenced)],
        "pg_namespace" => &[("oid", Owner), ("nspname", OwnSchemaName)],
        "pg_partitioned_table" => &[("partrelid", Owner)],
        "pg_policy" => &[("oid", Owner), ("polrelid", Owner)],
        "pg_proc" => &[("oid", Owner), ("proname", Name), ("pronamespace", Schema)],
        "pg_publication_namespace" => &[("oid", Owner), ("pnpubid", Attached), ("pnnspid", Schema)],
        "pg_publication_rel" => &[("oid", Owner), ("prpubid", Attached), ("prrelid", Attached)],
        "pg_range" => &[("rngtypid", Owner), ("rngmultitypid", Owner)],
        "pg_rewrite" => &[("oid", Owner), ("ev_class", Attached)],
        "pg_sequence" => &[("seqrelid", Owner)],
        "pg_statistic" => &[("starelid", Owner)],
        "pg_statistic_ext" => &[("oid", Owner), ("stxrelid", Attached)],
        "pg_stats" => &[("tablename", Name), ("schemaname", SchemaName)],
        "pg_trigger" => &[("oid", Constraint), ("tgrelid", Attached), ("tgconstraint", Constraint), ("tgname", Name)],
        "pg_type" => &[
            ("oid", Owner),
            ("typrelid", Owner),
            ("typelem", Owner),
            ("typarray", Owner),
            ("typname", TypeName),
            ("typnamespace", Schema),
            ("typtype", TypeKind),
        ],
        _ => &[],
    }
}

/// Returns the kind of a key column; `None` for any other column.
pub fn kind(table: &str, column: &str) -> Option<KeyKind> {
    of_table(table).iter().find(|(name, _)| *name == column).map(|(_, kind)| *kind)
}

/// Returns true if a key column has the oid 0 in rows where it does not apply. That value leads to no descriptor.
pub fn may_be_zero(column: &str) -> bool {
    let of_constraints = ["conrelid", "contypid", "confrelid", "conindid", "tgconstraint"];
    of_constraints.contains(&column)
        || ["reltype", "reltoastrelid", "typrelid", "typelem", "typarray"].contains(&column)
}

/// Returns the function that tells whether the search path finds the object of a row, if that narrows scans of `table`.
pub fn visibility_function(table: &str) -> Option<&'static str> {
    match table {
        "pg_class" => Some("pg_table_is_visible"),
        "pg_proc" => Some("pg_function_is_visible"),
        "pg_type" => Some("pg_type_is_visible"),
        _ => None,
    }
}
