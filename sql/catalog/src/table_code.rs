//! What background work needs to know to run SQL on a user's table without lending rights to anybody.

use pg::catalog::extension_types::is_base_type;

use crate::{
    CatalogSnapshot, TableDescriptor,
    access::Securable,
    name::{PG_CATALOG, quoted},
    types::PgType,
};

impl CatalogSnapshot {
    /// Returns the role as which the triggers and stored expressions of a table run on behalf of another role.
    ///
    /// That is the table's owner. But a partition also has the code of its ancestors, so it runs as an ancestor's owner
    /// whose rights its own owner has anyway. A superuser who adds a partition thus gives nothing away.
    pub fn code_owner(&self, table: &TableDescriptor) -> u32 {
        let owner_of = |table: &TableDescriptor| self.protection(&Securable::table(table)).owner;

        let mut role = owner_of(table);
        for ancestor in self.upwards(table.id).skip(1) {
            let owner = owner_of(ancestor);
            if self.can_set_role(role, owner) && !self.can_set_role(owner, role) {
                role = owner;
            }
        }
        role
    }

    /// Returns the SQL that compares `column`, which has the type `of`, with `value`, which has that type's base type.
    /// Neither the search path nor an operator that a user has defined changes its meaning.
    pub fn equality_sql(&self, column: &str, of: PgType, value: &str) -> String {
        let base_type = of.below_domains();
        let definer = self.object_with(base_type.oid());

        // The equality of an extension's base type is in the extension's schema.
        let is_of_extension = pg::Catalog::type_of(self, base_type.oid()).is_some_and(|row| is_base_type(&row));
        let schema = definer.filter(|_| is_of_extension).map_or(PG_CATALOG, |object| &object.schema);
        // A domain over an enum has no equality of its own.
        let cast = definer
            .filter(|_| of != base_type && !base_type.is_array())
            .map(|object| format!("::{}.{}", quoted(&object.schema), quoted(&object.name)))
            .unwrap_or_default();
        format!("{column}{cast} OPERATOR({}.=) {value}", quoted(schema))
    }
}
