//! Types and casts: the rows of `pg_type`, `pg_enum`, `pg_range` and `pg_cast`.

use rupg_types::oid;

use crate::catalog::stored_sql::StoredSql;

/// `pg_proc.oid` of `array_subscript_handler`.
const ARRAY_SUBSCRIPT_HANDLER: u32 = 6179;

/// A data type.
#[derive(Clone, Debug, Default)]
pub struct Type {
    /// `pg_type.oid`.
    pub oid: u32,
    /// The name, without its schema.
    pub name: String,
    /// The oid of the schema.
    pub namespace: u32,
    /// The kind of type, with what only that kind has.
    pub kind: TypeKind,
    /// `typcategory`, such as `N` for numbers, `S` for strings and `A` for arrays.
    pub category: u8,
    /// Whether implicit casts within the category prefer this type.
    pub is_preferred: bool,
    /// `typelem`: the type of a subscripted value. `name` and `point` have one too; see [`Type::is_array`].
    pub element: u32,
    /// The array type over this type.
    pub array: u32,
    /// The collation of values, or 0 if the type is not collatable.
    pub collation: u32,
    /// How PostgreSQL would store values.
    pub layout: TypeLayout,
    /// The functions that read, write and subscript values.
    pub functions: TypeFunctions,
}

/// The kinds of types.
#[derive(Clone, Debug, Default)]
pub enum TypeKind {
    /// A base type or an array.
    #[default]
    Base,
    /// A composite type or a row type, with the oid of the [`Relation`](super::Relation) that has its fields.
    Composite(u32),
    /// A domain.
    Domain(Domain),
    /// An enum, with its labels in sort order.
    Enum(Vec<EnumLabel>),
    /// A pseudo-type.
    Pseudo,
    /// A range.
    Range(Range),
    /// A multirange, with the oid of its range type.
    Multirange(u32),
}

/// The physical properties of a type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TypeLayout {
    /// `typlen`: the size in bytes, or −1 if it varies.
    pub length: i16,
    /// `typbyval`.
    pub by_value: bool,
    /// `typalign`.
    pub align: u8,
    /// `typstorage`.
    pub storage: u8,
    /// `typdelim`: the separator of array elements.
    pub delimiter: u8,
}

impl Default for TypeLayout {
    fn default() -> Self {
        TypeLayout { length: -1, by_value: false, align: b'i', storage: b'x', delimiter: b',' }
    }
}

/// The oids of a type's support functions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TypeFunctions {
    /// `typinput`.
    pub input: u32,
    /// `typoutput`.
    pub output: u32,
    /// `typreceive`.
    pub receive: u32,
    /// `typsend`.
    pub send: u32,
    /// `typmodin`; 0 if the type takes no modifier.
    pub modifier_input: u32,
    /// `typmodout`.
    pub modifier_output: u32,
    /// `typanalyze`.
    pub analyze: u32,
    /// `typsubscript`.
    pub subscript: u32,
}

impl TypeFunctions {
    fn of([input, output, receive, send]: [u32; 4]) -> Self {
        TypeFunctions { input, output, receive, send, ..TypeFunctions::default() }
    }
}

/// What a domain adds to its base type.
#[derive(Clone, Debug, Default)]
pub struct Domain {
    /// The type that the domain is directly based on, which may be a domain.
    pub base: u32,
    /// The modifier of the base type, or −1.
    pub typmod: i32,
    /// `typndims`: the number of dimensions with which an array as the base type was declared.
    pub dimensions: i32,
    /// The DEFAULT expression.
    pub default: Option<StoredSql>,
    /// The domain's own constraints, in order of creation.
    pub constraints: Vec<DomainConstraint>,
}

impl Domain {
    /// Returns true if the domain itself has a NOT NULL constraint.
    pub fn is_not_null(&self) -> bool {
        self.constraints.iter().any(|constraint| constraint.check.is_none())
    }
}

/// A CHECK or NOT NULL constraint of a domain.
#[derive(Clone, Debug)]
pub struct DomainConstraint {
    /// `pg_constraint.oid`.
    pub oid: u32,
    /// The constraint's name.
    pub name: String,
    /// The condition over VALUE; `None` for NOT NULL.
    pub check: Option<StoredSql>,
    /// False for NOT VALID.
    pub is_validated: bool,
}

/// A value of an enum type.
#[derive(Clone, Debug, PartialEq)]
pub struct EnumLabel {
    /// `pg_enum.oid`, which stored values hold.
    pub oid: u32,
    /// `enumsortorder`.
    pub sort_order: f32,
    /// The text of the value.
    pub label: String,
}

/// The properties of a range type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Range {
    /// The type of the bounds.
    pub subtype: u32,
    /// The multirange type over the range.
    pub multirange: u32,
    /// The collation by which bounds compare.
    pub collation: u32,
    /// The btree operator class of the subtype.
    pub class: u32,
    /// The function that gives a range its canonical form.
    pub canonical: u32,
    /// The function that subtracts two bounds.
    pub difference: u32,
}

impl Type {
    /// Creates a type without an array type, whose category, layout and functions follow from its kind. A domain takes
    /// them from its base type instead; see [`Type::new_domain`].
    pub fn new(oid: u32, namespace: u32, name: &str, kind: TypeKind) -> Self {
        let varying = TypeLayout::default();
        let word = TypeLayout { length: 4, by_value: true, storage: b'p', ..varying };
        let (category, layout, functions) = match kind {
            TypeKind::Composite(_) => (b'C', TypeLayout { align: b'd', ..varying }, [2290, 2291, 2402, 2403]),
            TypeKind::Enum(_) => (b'E', word, [3506, 3507, 3532, 3533]),
            TypeKind::Range(_) => (b'R', varying, [3834, 3835, 3836, 3837]),
            TypeKind::Multirange(_) => (b'R', varying, [4231, 4232, 4233, 4234]),
            TypeKind::Pseudo => (b'P', word, [2398, 2399, 0, 0]),
            TypeKind::Base | TypeKind::Domain(_) => (b'U', varying, [0; 4]),
        };
        let analyze = match kind {
            TypeKind::Range(_) => 3916,
            TypeKind::Multirange(_) => 4242,
            _ => 0,
        };

        let functions = TypeFunctions { analyze, ..TypeFunctions::of(functions) };
        Type { oid, name: name.to_owned(), namespace, kind, category, layout, functions, ..Type::default() }
    }

    /// Creates a domain over `base`, with the collation of `base` and without an array type.
    pub fn new_domain(oid: u32, namespace: u32, name: &str, base: &Type, domain: Domain) -> Self {
        let functions = TypeFunctions::of([2597, base.functions.output, 2598, base.functions.send]);
        Type {
            category: base.category,
            collation: base.collation,
            layout: base.layout,
            functions: TypeFunctions { analyze: base.functions.analyze, ..functions },
            ..Type::new(oid, namespace, name, TypeKind::Domain(domain))
        }
    }

    /// Creates the array type over this type. It has the oid `self.array`, and the name with an underscore in front.
    pub fn array_type(&self) -> Type {
        let mut name = format!("_{}", self.name);
        name.truncate(name.floor_char_boundary(63));
        let align = if self.layout.align == b'd' { b'd' } else { b'i' };

        Type {
            category: b'A',
            element: self.oid,
            collation: self.collation,
            layout: TypeLayout { align, delimiter: self.layout.delimiter, ..TypeLayout::default() },
            functions: TypeFunctions {
                modifier_input: self.functions.modifier_input,
                modifier_output: self.functions.modifier_output,
                analyze: 3816,
                subscript: ARRAY_SUBSCRIPT_HANDLER,
                ..TypeFunctions::of([750, 751, 2400, 2401])
            },
            ..Type::new(self.array, self.namespace, &name, TypeKind::Base)
        }
    }

    /// Returns the letter of `pg_type.typtype`.
    pub fn kind_code(&self) -> u8 {
        match self.kind {
            TypeKind::Base => b'b',
            TypeKind::Composite(_) => b'c',
            TypeKind::Domain(_) => b'd',
            TypeKind::Enum(_) => b'e',
            TypeKind::Pseudo => b'p',
            TypeKind::Range(_) => b'r',
            TypeKind::Multirange(_) => b'm',
        }
    }

    /// Returns true for an array type, including `int2vector` and `oidvector`, but not for a domain over one.
    pub fn is_array(&self) -> bool {
        self.element != 0 && self.functions.subscript == ARRAY_SUBSCRIPT_HANDLER
    }

    /// Returns true for a composite type or `record`.
    pub fn is_row(&self) -> bool {
        self.oid == oid::RECORD || self.relation().is_some()
    }

    /// Returns the oid of the relation that has the fields of a composite type.
    pub fn relation(&self) -> Option<u32> {
        if let TypeKind::Composite(relation) = self.kind { Some(relation) } else { None }
    }

    /// Returns the properties of a domain.
    pub fn domain(&self) -> Option<&Domain> {
        if let TypeKind::Domain(domain) = &self.kind { Some(domain) } else { None }
    }

    /// Returns the labels of an enum in sort order.
    pub fn labels(&self) -> Option<&[EnumLabel]> {
        if let TypeKind::Enum(labels) = &self.kind { Some(labels) } else { None }
    }

    /// Returns the properties of a range type.
    pub fn range(&self) -> Option<&Range> {
        if let TypeKind::Range(range) = &self.kind { Some(range) } else { None }
    }

    /// Returns the range type of a multirange type.
    pub fn multirange_of(&self) -> Option<u32> {
        if let TypeKind::Multirange(range) = self.kind { Some(range) } else { None }
    }
}

/// A cast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cast {
    /// `pg_cast.oid`.
    pub oid: u32,
    /// The type of the input.
    pub source: u32,
    /// The type of the result.
    pub target: u32,
    /// The weakest context in which the cast applies.
    pub context: CoercionContext,
    /// How the value is converted.
    pub method: CastMethod,
}

/// Where a cast may be applied. A cast applies if its context is at most that of the place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoercionContext {
    /// In any expression.
    Implicit,
    /// In an assignment to a column.
    Assignment,
    /// Only where the cast is written.
    Explicit,
}

impl CoercionContext {
    /// Returns the letter of `pg_cast.castcontext`.
    pub fn code(self) -> u8 {
        b"iae"[self as usize]
    }
}

/// How a cast converts a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CastMethod {
    /// By the function with this oid.
    Function(u32),
    /// Through the value's text.
    InOut,
    /// Not at all: both types have the same representation.
    Binary,
}
