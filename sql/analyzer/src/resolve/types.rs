//! The properties of types that resolution depends on.

use std::sync::Arc;

use pg::{
    Result, SqlState,
    catalog::{Relation, Type},
    oid, pg_error,
};

use super::name::FIRST_USER_OID;
use crate::{analyzer::Analyzer, lookups::Lookup, syntax::error_at};

/// The category of the string types.
pub(super) const STRING: u8 = b'S';

/// No type with a lower oid is a domain.
const FIRST_DOMAIN_OID: u32 = 10_000;

impl Analyzer<'_> {
    /// Looks up a type by its oid.
    pub fn find_type(&self, ty: u32) -> Option<Arc<Type>> {
        let row = self.catalog.type_of(ty);
        if ty < FIRST_USER_OID { row } else { self.recorded(Lookup::Type(ty), row) }
    }

    /// Looks up a type by its oid. Fails with 42704 if there is none.
    pub fn type_row(&self, ty: u32) -> Result<Arc<Type>> {
        self.find_type(ty).ok_or_else(|| pg_error!(UNDEFINED_OBJECT, "type with OID {ty} does not exist"))
    }

    /// Returns the type below all domains.
    pub fn base_type(&self, ty: u32) -> u32 {
        self.base_type_and_typmod(ty, -1).0
    }

    /// Returns the type and the modifier below all domains.
    pub fn base_type_and_typmod(&self, ty: u32, typmod: i32) -> (u32, i32) {
        let row = if ty < FIRST_DOMAIN_OID { None } else { self.find_type(ty) };
        match row.as_deref().and_then(Type::domain) {
            Some(domain) => self.base_type_and_typmod(domain.base, domain.typmod),
            None => (ty, typmod),
        }
    }

    /// Returns the type of the elements of an array type. A domain has none.
    pub fn element_type(&self, ty: u32) -> Option<u32> {
        self.find_type(ty).filter(|row| row.is_array()).map(|row| row.element)
    }

    /// Returns the array type over a type.
    pub fn array_type(&self, ty: u32) -> Option<u32> {
        self.find_type(ty).map(|row| row.array).filter(|array| *array != 0)
    }

    /// Like [`Analyzer::array_type`], but fails with 42704 if there is none.
    pub fn require_array_type(&self, ty: u32, at: Option<usize>) -> Result<u32> {
        self.array_type(ty).ok_or_else(|| {
            let message = format!("could not find array type for data type {}", self.type_text(ty));
            error_at(SqlState::UNDEFINED_OBJECT, message, at)
        })
    }

    /// Returns the collation of a type, or 0 if it is not collatable.
    pub fn type_collation(&self, ty: u32) -> u32 {
        let common = pg::catalog::builtin::common_type(ty).map(|row| row.collation);
        common.unwrap_or_else(|| self.find_type(ty).map_or(0, |row| row.collation))
    }

    /// Returns the category of a type, and whether the type is preferred in it.
    pub fn type_category(&self, ty: u32) -> (u8, bool) {
        let common = pg::catalog::builtin::common_type(ty).map(|row| (row.category, row.is_preferred));
        common.unwrap_or_else(|| self.find_type(ty).map_or((0, false), |row| (row.category, row.is_preferred)))
    }

    /// Returns whether a type is composite, or a domain over a composite type.
    pub fn is_composite(&self, ty: u32) -> bool {
        self.find_type(self.base_type(ty)).is_some_and(|row| row.relation().is_some())
    }

    /// Returns whether a type is `record`, or [composite](Analyzer::is_composite).
    pub fn is_row_type(&self, ty: u32) -> bool {
        ty == oid::RECORD || self.is_composite(ty)
    }

    /// Returns the relation that has the fields of a [composite](Analyzer::is_composite) type.
    pub fn fields_of(&self, ty: u32) -> Option<Arc<Relation>> {
        self.relation_by_oid(self.find_type(self.base_type(ty))?.relation()?).ok()
    }

    /// Returns the name of a type for a message.
    pub fn type_text(&self, ty: u32) -> String {
        pg::kernel::format_type(&**self.catalog, &self.session.schemas, ty, None)
    }

    /// Returns the name of a type with its modifier, for a message.
    pub fn typmod_text(&self, ty: u32, typmod: i32) -> String {
        pg::kernel::format_type(&**self.catalog, &self.session.schemas, ty, Some(typmod))
    }
}
