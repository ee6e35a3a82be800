//! ALTER TYPE … RENAME VALUE. Rows and expressions hold the labels of enums, so the tables with such columns are rewritten.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Object, Table,
    error::{SqlError, SqlResult},
    table_locks::Mode,
    types::Datum,
};
use pg::ObjectKind;

use super::{
    Pending, domain, expressions,
    family::Place,
    foreign_key,
    rewrite::{Rewrite, Source, rewrite},
};
use crate::row_engine::Expression;

/// A label that gets another name.
#[derive(Clone, Debug)]
pub struct Relabel {
    type_name: String,
    old: String,
    new: String,
}

impl Relabel {
    /// `None` for another statement.
    pub fn of(sql: &str) -> Option<Self> {
        let parsed = pg::parse(sql).ok()?.pop()?;
        let (type_name, old, new) = parsed.renamed_label()?;
        Some(Relabel { type_name: type_name.to_owned(), old: old.to_owned(), new: new.to_owned() })
    }

    /// The types with the statement's name that the user may alter.
    fn types<'a>(&'a self, catalog: &'a CatalogSnapshot) -> impl Iterator<Item = &'a Object> {
        let is_own = |known: &&Object| {
            catalog::access::Securable::object(known).is_some_and(|own| catalog.check_owner(&own).is_ok())
        };
        catalog.of_kind(ObjectKind::Type).filter(|known| known.name == self.type_name).filter(is_own)
    }

    /// The tables that the statement may rewrite.
    pub fn locks(&self, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
        let columns = self.types(catalog).flat_map(|known| domain::columns(catalog, known.id));
        columns.map(|(table, _)| (table.id, Mode::AccessExclusive)).collect()
    }

    /// Rewrites the tables after the type has changed. 0A000 for labels within other types, and in the bounds of partitions.
    pub async fn follow(&self, place: Place<'_>, pending: &mut Pending, before: &CatalogSnapshot) -> SqlResult<()> {
        let Some(changed) = self.types(before).find(|old| pending.catalog.object(old.id) != Some(old)) else {
            return Ok(());
        };
        let mut tables: BTreeMap<u32, (&Table, Vec<usize>)> = BTreeMap::new();
        domain::columns(before, changed.id)
            .for_each(|(table, at)| tables.entry(table.id).or_insert((table, Vec::new())).1.push(at));
        for (table, columns) in tables.into_values() {
            rewrite(place.gateway, pending, table, self.rewritten(table, &columns, changed.id)?, place.alone).await?;
        }
        pending.catalog.tables().try_for_each(|table| expressions::compile(table, changed))
    }

    fn rewritten(&self, table: &Table, columns: &[usize], type_id: u32) -> SqlResult<Rewrite> {
        let [old, label] = [&self.old, &self.new].map(|label| format!("'{}'", label.replace('\'', "''")));
        let (mut new, mut sources) =
            (foreign_key::next(table), Vec::from_iter((0..table.columns.len()).map(Source::Column)));
        let is_bound = table.family.partition.as_ref().is_some_and(|partition| partition.constraint.contains(&old));
        for at in columns {
            let column = &mut new.columns[*at];
            let oid = column.column_type.pg_type.oid();
            if is_bound || pg::oids::object_of(oid) != Some(type_id) {
                return Err(SqlError::unsupported(format!(
                    "another label for the type of column \"{}.{}\"",
                    table.name, column.name
                )));
            }
            let (this, is_array) = (self.clone(), pg::types::is_array(oid));
            sources[*at] = Source::Mapped(*at, Arc::new(move |value| this.value(value, is_array)));
            if let Some(text) = column.default.as_ref().map(|text| text.replace(&old, &label)) {
                Expression::default(&text, column, &table.family.callable)?;
                column.default = Some(text);
            }
        }
        // An expression that still compiles means a text, or the label of another type.
        expressions::mend(&mut new, table, |text| Ok(text.replace(&old, &label)))?;
        new.expressions()
            .filter(|text| text.contains(&self.old) && !text.contains("nextval("))
            .try_for_each(|text| Expression::computed(text, &new).map(drop))?;
        Ok(Rewrite { new, sources, checks: Vec::new(), now_us: 0, what: "RENAME VALUE" })
    }

    /// The binary form of an enum is its label.
    fn value(&self, value: &Datum, is_array: bool) -> SqlResult<Datum> {
        Ok(match value {
            Datum::Other(bytes) if is_array => {
                Datum::Other(self.array(bytes).ok_or_else(|| SqlError::internal("an array is cut short"))?)
            }
            Datum::Other(bytes) if *bytes == self.old => Datum::Other(self.new.clone().into()),
            other => other.clone(),
        })
    }

    /// An array has three numbers, two more for each dimension, and its elements behind their lengths. NULL has the length -1.
    fn array(&self, bytes: &[u8]) -> Option<Bytes> {
        let number = |bytes: &[u8]| Some(i32::from_be_bytes(*bytes.first_chunk()?).max(0) as usize);
        let (head, mut rest) = bytes.split_at_checked(12 + 8 * number(bytes)?)?;
        let [old, new] =
            [&self.old, &self.new].map(|label| [&(label.len() as u32).to_be_bytes(), label.as_bytes()].concat());
        let mut out = head.to_vec();
        while !rest.is_empty() {
            let element = rest.split_off(..4 + number(rest)?)?;
            out.extend(if element == old { &new } else { element });
        }
        Some(out.into())
    }
}
