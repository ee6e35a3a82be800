//! Describes the typed rows of the catalog as PostgreSQL's messages do, such as `function f(integer)`. Names are
//! qualified unless the search path finds them. Pure logic, without I/O.

use pg::{
    Address,
    catalog::{
        Cast, Catalog, FamilyFunction, FamilyOperator, PG_AMOP, PG_AMPROC, PG_CAST, PG_CLASS, PG_COLLATION,
        PG_CONSTRAINT, PG_OPCLASS, PG_OPERATOR, PG_OPFAMILY, PG_PROC, PG_REWRITE, PG_STATISTIC_EXT, PG_TRIGGER,
        PG_TS_CONFIG, PG_TS_DICT, PG_TS_TEMPLATE, PG_TYPE, RelationKind, Rule, Statistics, Type, builtin,
    },
    oid,
};

use crate::{CatalogSnapshot, name::quoted, oids};

impl CatalogSnapshot {
    /// Returns a type's name as messages show it.
    pub fn shown_type(&self, type_oid: u32) -> String {
        self.shown_as(oid::REGTYPE, type_oid).unwrap_or_else(|| "???".to_owned())
    }

    /// Returns the text of an oid as a value of a type such as `regclass`.
    fn shown_as(&self, reg_type: u32, oid: u32) -> Option<String> {
        pg::kernel::object_name(self, &self.searched().lookup_order(), reg_type, oid)
    }

    /// Returns a name with its schema, unless that is on the search path.
    fn shown_name(&self, namespace: u32, name: &str) -> Option<String> {
        let schema = Catalog::schema(self, namespace)?;
        let is_visible = namespace == oids::PG_CATALOG_NAMESPACE
            || self.searched().schemas().any(|name_on_path| name_on_path == schema.name);
        Some(if is_visible { quoted(name) } else { format!("{}.{}", quoted(&schema.name), quoted(name)) })
    }

    /// Describes a built-in or user-defined object that is neither a table, a part of one, nor a schema.
    pub fn described_row(&self, address: Address) -> Option<String> {
        let catalog: &dyn Catalog = self;
        let oid = address.oid;
        let named = |noun: &str, reg_type: u32| Some(format!("{noun} {}", self.shown_as(reg_type, oid)?));
        let placed =
            |noun: &str, namespace: u32, name: &str| Some(format!("{noun} {}", self.shown_name(namespace, name)?));
        let on = |noun: &str, name: &str, table: u32| {
            Some(format!("{noun} {name} on {}", self.described(Address::relation(table))))
        };
        let for_method = |text: Option<String>, method| {
            Some(format!("{} for access method {}", text?, builtin::access_method(method)?))
        };

        match address.class {
            PG_CLASS => self.described_relation(address),
            PG_TYPE => named("type", oid::REGTYPE),
            PG_PROC => named("function", oid::REGPROCEDURE),
            PG_OPERATOR => named("operator", oid::REGOPERATOR),
            PG_COLLATION => named("collation", oid::REGCOLLATION),
            PG_TS_CONFIG => named("text search configuration", oid::REGCONFIG),
            PG_TS_DICT => named("text search dictionary", oid::REGDICTIONARY),
            PG_TS_TEMPLATE => {
                self.text_search_template(oid).and_then(|row| placed("text search template", row.namespace, &row.name))
            }
            PG_STATISTIC_EXT => catalog
                .user_row::<Statistics>(oid)
                .and_then(|row| placed("statistics object", row.namespace, &row.name)),
            PG_OPCLASS => self
                .operator_class(oid)
                .and_then(|row| for_method(placed("operator class", row.namespace, &row.name), row.method)),
            PG_OPFAMILY => self
                .operator_family(oid)
                .and_then(|row| for_method(placed("operator family", row.namespace, &row.name), row.method)),
            PG_AMOP | PG_AMPROC => self.described_member(address),
            PG_TRIGGER => self.trigger_with_oid(oid).and_then(|row| on("trigger", &row.name, row.relation)),
            PG_REWRITE => catalog.user_row::<Rule>(oid).and_then(|row| on("rule", &row.name, row.relation)),
            PG_CAST => {
                let cast = builtin::cast_with_oid(oid).or_else(|| catalog.user_row::<Cast>(oid).map(|cast| *cast))?;
                Some(format!("cast from {} to {}", self.shown_type(cast.source), self.shown_type(cast.target)))
            }
            pg::catalog::PG_LANGUAGE => builtin::language(oid).map(|name| format!("language {name}")),
            PG_CONSTRAINT if let Some(trigger) = self.trigger_of_constraint(oid) => {
                on("constraint", &trigger.name, trigger.relation)
            }
            PG_CONSTRAINT => {
                let definition = self.definition(oid)?;
                let mut constraints =
                    definition.all::<Type>().filter_map(|row| row.domain()).flat_map(|domain| &domain.constraints);
                constraints
                    .find(|constraint| constraint.oid == oid)
                    .map(|constraint| format!("constraint {}", constraint.name))
            }
            _ => None,
        }
    }

    fn described_relation(&self, address: Address) -> Option<String> {
        let relation = Catalog::relation(self, address.oid)?;
        let noun = match relation.kind {
            RelationKind::View => "view",
            RelationKind::Composite => "composite type",
            RelationKind::Index => "index",
            _ => "table",
        };

        let whole = format!("{noun} {}", self.shown_as(oid::REGCLASS, address.oid)?);
        if address.column == 0 {
            return Some(whole);
        }
        let column = relation.columns.iter().find(|column| column.number as u32 == address.column)?;
        Some(format!("column {} of {whole}", column.name))
    }

    /// Describes the membership of an operator or a function in a family.
    fn described_member(&self, address: Address) -> Option<String> {
        let catalog: &dyn Catalog = self;
        let (noun, number, types, family, member) = if address.class == PG_AMOP {
            let row = builtin::family_operator_with_oid(address.oid)
                .or_else(|| catalog.user_row::<FamilyOperator>(address.oid).map(|row| *row))?;
            (
                "operator",
                row.strategy,
                [row.left, row.right],
                row.family,
                self.shown_as(oid::REGOPERATOR, row.operator)?,
            )
        } else {
            let row = builtin::family_function_with_oid(address.oid)
                .or_else(|| catalog.user_row::<FamilyFunction>(address.oid).map(|row| *row))?;
            ("function", row.number, [row.left, row.right], row.family, self.shown_as(oid::REGPROCEDURE, row.function)?)
        };

        let [left, right] = types.map(|ty| self.shown_type(ty));
        let family = self.described_row(Address::new(PG_OPFAMILY, family))?;
        Some(format!("{noun} {number} ({left}, {right}) of {family}: {member}"))
    }
}
