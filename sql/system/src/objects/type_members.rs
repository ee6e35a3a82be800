//! The rows of `pg_operator`, `pg_cast` and `pg_depend` for the comparisons and casts that come with the types of
//! extensions.

use catalog::{Address, CatalogSnapshot, analyzer_catalog, error::SqlResult, oids, system_table::SystemTable};
use pg::{
    ObjectKind, Value,
    dependencies::{PG_CAST, PG_EXTENSION, PG_OPERATOR},
    type_members::{TypeCast, TypeOperator, is_member_function},
};

fn members(snapshot: &CatalogSnapshot) -> SqlResult<(Vec<TypeOperator>, Vec<TypeCast>)> {
    let (mut operators, mut casts) = (Vec::new(), Vec::new());
    for extension in snapshot.of_kind(ObjectKind::Extension) {
        let members_of_kind = |kind| snapshot.of_kind(kind).filter(|object| object.extension == Some(extension.id));
        if members_of_kind(ObjectKind::Type).next().is_none() {
            continue;
        }
        let functions = members_of_kind(ObjectKind::Function).filter(|function| is_member_function(&function.name));
        let ids = members_of_kind(ObjectKind::Type).chain(functions).map(|object| object.id).collect();
        let (own_operators, own_casts) = analyzer_catalog::group(ids, snapshot)?.kept.names.type_members();
        operators.extend(own_operators);
        casts.extend(own_casts);
    }
    Ok((operators, casts))
}

/// Adds the operators to `pg_operator`, which has the built-in rows.
pub(crate) fn add_operators(snapshot: &CatalogSnapshot, table: &mut SystemTable) -> SqlResult<()> {
    let row = |operator: TypeOperator| {
        let mut row = table.rows().iter().find(|row| row[0] == Value::Oid(operator.like))?.clone();
        let TypeOperator { oid, namespace, operands: [left, right], function, partners: [commutator, negator], .. } =
            operator;
        let columns = ["oid", "oprnamespace", "oprleft", "oprright", "oprcode", "oprcom", "oprnegate"];
        for (column, value) in columns.into_iter().zip([oid, namespace, left, right, function, commutator, negator]) {
            row[table.place(column)?] = Value::Oid(value);
        }
        Some(row)
    };
    let rows = members(snapshot)?.0.into_iter().filter_map(row).collect();
    table.extend(rows);
    Ok(())
}

/// Returns the rows of `pg_cast`.
pub(crate) fn casts(snapshot: &CatalogSnapshot) -> SqlResult<pg::Rows> {
    let row =
        |cast: TypeCast| Vec::from_iter(cast.oids.map(Value::Oid).into_iter().chain(cast.letters.map(Value::Char)));
    Ok(members(snapshot)?.1.into_iter().map(row).collect())
}

/// Returns the rows of `pg_depend` that make them members of their extensions, so that pg_dump omits them.
pub(crate) fn dependencies(snapshot: &CatalogSnapshot) -> SqlResult<pg::Rows> {
    let (operators, casts) = members(snapshot)?;
    let operators = operators.iter().map(|operator| Address::new(PG_OPERATOR, operator.oid));
    let all = operators.chain(casts.iter().map(|cast| Address::new(PG_CAST, cast.oids[0])));
    let dependency = |dependent: Address| {
        let extension = snapshot.object(pg::oids::object_of(dependent.oid)?)?.extension?;
        let addresses = [(dependent.class, dependent.oid), (PG_EXTENSION, oids::view(extension))];
        let values =
            addresses.into_iter().flat_map(|(class, oid)| [Value::Oid(class), Value::Oid(oid), Value::Int4(0)]);
        Some(Vec::from_iter(values.chain([Value::Char(b'e')])))
    };
    Ok(all.filter_map(dependency).collect())
}
