//! Operators with their classes and families: the rows of `pg_operator`, `pg_opclass`, `pg_opfamily`, `pg_amop` and
//! `pg_amproc`.

/// `pg_am.oid` of `btree`.
pub const BTREE: u32 = 403;
/// `pg_am.oid` of `hash`.
pub const HASH: u32 = 405;

/// An operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Operator {
    /// `pg_operator.oid`.
    pub oid: u32,
    /// The symbol, without its schema.
    pub name: String,
    /// The oid of the schema.
    pub namespace: u32,
    /// The type of the left operand; 0 for a prefix operator.
    pub left: u32,
    /// The type of the right operand.
    pub right: u32,
    /// The type of the result.
    pub result: u32,
    /// The function that computes the result; 0 for a shell that only reserves the name.
    pub function: u32,
    /// The operator that gives the same result for swapped operands.
    pub commutator: u32,
    /// The operator that gives the opposite result.
    pub negator: u32,
    /// The RESTRICT estimator.
    pub restrict: u32,
    /// The JOIN estimator.
    pub join: u32,
    /// MERGES.
    pub can_merge: bool,
    /// HASHES.
    pub can_hash: bool,
}

/// An operator class.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperatorClass {
    /// `pg_opclass.oid`.
    pub oid: u32,
    /// The name, without its schema.
    pub name: String,
    /// The oid of the schema.
    pub namespace: u32,
    /// The oid of the access method.
    pub method: u32,
    /// The oid of the family.
    pub family: u32,
    /// The type that the class indexes.
    pub input_type: u32,
    /// STORAGE.
    pub key_type: u32,
    /// Whether this is the default class of its type and method.
    pub is_default: bool,
}

/// An operator family.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperatorFamily {
    /// `pg_opfamily.oid`.
    pub oid: u32,
    /// The name, without its schema.
    pub name: String,
    /// The oid of the schema.
    pub namespace: u32,
    /// The oid of the access method.
    pub method: u32,
}

/// The membership of an operator in a family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FamilyOperator {
    /// `pg_amop.oid`.
    pub oid: u32,
    /// The oid of the family.
    pub family: u32,
    /// The oid of the family's access method.
    pub method: u32,
    /// The type of the left operand.
    pub left: u32,
    /// The type of the right operand.
    pub right: u32,
    /// The strategy number. For btree, 1 to 5 are `<`, `<=`, `=`, `>=` and `>`.
    pub strategy: i16,
    /// The oid of the operator.
    pub operator: u32,
    /// The family of FOR ORDER BY; 0 for a search operator.
    pub sort_family: u32,
    /// The user-defined class that declared the member; 0 if it was added to the family.
    pub class: u32,
}

/// The membership of a support function in a family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FamilyFunction {
    /// `pg_amproc.oid`.
    pub oid: u32,
    /// The oid of the family.
    pub family: u32,
    /// The left type that the function serves.
    pub left: u32,
    /// The right type that the function serves.
    pub right: u32,
    /// The support number.
    pub number: i16,
    /// The oid of the function.
    pub function: u32,
    /// The user-defined class that declared the member; 0 if it was added to the family.
    pub class: u32,
}
