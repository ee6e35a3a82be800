//! TRUNCATE. It empties a table by giving it a new, unused key prefix (storage id).

use std::{collections::BTreeSet, sync::Arc};

use analyzer::ddl::Truncate;
use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
};
use gateway::Gateway;

use crate::{PendingDdl, constraint::foreign_key, index, object::sequence, report};

/// Returns the tables that a TRUNCATE empties, and a notice for each table that CASCADE adds.
pub fn tables(catalog: &CatalogSnapshot, truncate: &Truncate) -> SqlResult<(Vec<Table>, Vec<SqlError>)> {
    let mut tables: Vec<Table> = Vec::with_capacity(truncate.tables.len());
    for target in &truncate.tables {
        let table = catalog.relation(&target.name)?;
        if table.family.materialized.is_some() {
            sql_bail!(WRONG_OBJECT_TYPE, "\"{}\" is not a table", table.name);
        }
        catalog.check_not_other_temporary(table, "truncate")?;
        if target.only && table.family.partitioned_by.is_some() {
            return Err(sql_error!(WRONG_OBJECT_TYPE, "cannot truncate only a partitioned table")
                .with_hint("Do not specify the ONLY keyword, or use TRUNCATE ONLY on the partitions directly."));
        }

        let members = if target.only { vec![table] } else { catalog.visible_descendants(table.id) };
        for member in members {
            if !tables.iter().any(|candidate| candidate.id == member.id) {
                tables.push(Arc::clone(member));
            }
        }
    }

    let notices = add_referencing_tables(catalog, &mut tables, truncate.cascade)?;
    Ok((tables, notices))
}

/// Runs TRUNCATE, adding its catalog changes to `pending`. Returns notices for the client.
pub async fn truncate(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    truncate: &Truncate,
) -> SqlResult<Vec<SqlError>> {
    let (tables, notices) = tables(&pending.catalog, truncate)?;

    for table in tables {
        let mut new = foreign_key::next(&table);
        new.truncate(gateway.draw_storage_id(&pending.catalog, &table.schema).await?);
        // An invalid index is complete for an empty table. As in PostgreSQL, a unique one still needs REINDEX.
        let plain = table.indexes.iter().map(|index| (index.id, index.public || index.unique));
        let computed = table.expression_indexes.iter().map(|index| (index.id, index.public || index.unique));
        for (id, _) in plain.chain(computed).filter(|(_, stays)| !stays) {
            index::set_state(&mut new, id, true, false);
        }

        pending.replace_storage(table.storage_id, Arc::new(new));
        if truncate.restart_identity {
            sequence::restart_owned(gateway, pending, table.id).await?;
        }
    }
    Ok(notices)
}

/// Adds the tables that reference the truncated ones, and returns a notice for each. Fails with 0A000 without CASCADE.
fn add_referencing_tables(
    catalog: &CatalogSnapshot,
    tables: &mut Vec<Table>,
    cascade: bool,
) -> SqlResult<Vec<SqlError>> {
    let mut notices = Vec::new();
    let mut listed_ids: BTreeSet<u32> = tables.iter().map(|table| table.id).collect();
    let mut at = 0;
    while let Some(table) = tables.get(at).cloned() {
        at += 1;
        // As in PostgreSQL, CASCADE also follows a foreign key that is not enforced.
        let mut children = catalog.keys_on(&table);
        children.retain(|(_, key)| cascade || key.enforced);
        children.sort_by_key(|(child, _)| pg::oids::drawn_after(table.id, child.id));

        for (child, _) in children {
            if !listed_ids.insert(child.id) {
                continue;
            }
            if !cascade {
                let message = "cannot truncate a table referenced in a foreign key constraint";
                let child = &child.name;
                let parent = &table.name;
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_detail(format!("Table \"{child}\" references \"{parent}\"."))
                    .with_hint(format!("Truncate table \"{child}\" at the same time, or use TRUNCATE ... CASCADE.")));
            }

            notices.push(report::notice(format!("truncate cascades to table \"{}\"", child.name)));
            tables.push(Arc::clone(child));
        }
    }
    Ok(notices)
}
