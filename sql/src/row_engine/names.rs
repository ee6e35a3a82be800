//! The tables, sequences and objects of a catalog snapshot that a statement can name, as `pg` wants them. PURE.
//!
//! A statement that names a view or a function names all that is in its text, too.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use pg::{Names, NewColumn, ObjectKind, Unique, oids::object_of};

use crate::{
    catalog::{
        CatalogSnapshot, ColumnDescriptor, Identity, Object, Table, TableDescriptor,
        descriptor::{IndexDescriptor, PUBLIC_SCHEMA, SpecialIndex, TEMPORARY},
        directory::words,
        sequence::Owner,
    },
    error::SqlResult,
    name::quoted,
    query::{
        catalog::{INFORMATION_SCHEMA, PG_CATALOG, oids},
        cluster::{self, View},
    },
    types::ColumnType,
};

/// The kind of which a word may mean any object: `regtype`, `to_regtype`.
fn spoken_kind(word: &str) -> Option<ObjectKind> {
    match word.strip_prefix("to_").unwrap_or(word) {
        "regtype" | "regclass" | "format_type" => Some(ObjectKind::Type),
        "regproc" | "regprocedure" | "typsend" | "typoutput" => Some(ObjectKind::Function),
        "regoper" | "regoperator" => Some(ObjectKind::Operator),
        "regnamespace" => Some(ObjectKind::Schema),
        _ => None,
    }
}

/// What is wanted of a catalog.
struct Wanted<'a> {
    snapshot: &'a CatalogSnapshot,
    tables: BTreeMap<u32, &'a Table>,
    /// Tables that it speaks of itself. Of their partitions, and of those that inherit from them, only rows count.
    named: BTreeSet<u32>,
    objects: BTreeMap<u32, &'a Object>,
    sequences: BTreeSet<u32>,
    /// Names that system tables may have which the crate `pg` does not know, with their schema.
    system: BTreeSet<(&'static str, String)>,
    /// Texts whose words are still to be looked up.
    texts: Vec<String>,
    /// Something may change rows: triggers count.
    writes: bool,
    /// It may speak of relations that it does not name: of all, as `regclass` does.
    speaks: bool,
    /// Names of constraints count: statements make or change objects.
    constraints: bool,
    /// Functions may run.
    runs: bool,
}

/// What the names of a statement mean.
pub fn of(sql: &str, snapshot: &CatalogSnapshot) -> SqlResult<Arc<Names>> {
    let mut wanted = Wanted::new(sql, snapshot);
    wanted.follow();
    wanted.names().map(Arc::new)
}

/// What a statement may speak of. All that speak of the same have the same names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spoken {
    /// Ids of tables, and whether more than their rows counts.
    tables: Vec<(u32, bool)>,
    objects: Vec<u32>,
    sequences: BTreeSet<u32>,
    system: BTreeSet<(&'static str, String)>,
    /// Any relation.
    speaks: bool,
}

/// What a statement may speak of, and what makes its names.
pub fn spoken(sql: &str, snapshot: &CatalogSnapshot) -> (Spoken, impl FnOnce() -> SqlResult<Names>) {
    let mut wanted = Wanted::new(sql, snapshot);
    wanted.follow();
    let spoken = Spoken {
        tables: wanted.tables.keys().map(|id| (*id, wanted.named.contains(id))).collect(),
        objects: wanted.objects.keys().copied().collect(),
        sequences: wanted.sequences.clone(),
        system: wanted.system.clone(),
        speaks: wanted.speaks,
    };
    (spoken, move || wanted.names())
}

/// The text of a statement, and those of the objects that it can name.
pub fn texts(sql: &str, snapshot: &CatalogSnapshot) -> Vec<String> {
    let mut wanted = Wanted::new(sql, snapshot);
    wanted.follow();
    let made = wanted.objects.values().flat_map(|object| object.statements.iter().cloned());
    std::iter::once(sql.to_owned()).chain(made).collect()
}

/// The ids of the tables that a statement, its functions and its triggers can name.
pub fn tables(sql: &str, snapshot: &CatalogSnapshot) -> Vec<u32> {
    let mut wanted = Wanted::new(sql, snapshot);
    wanted.follow();
    wanted.tables.into_keys().collect()
}

/// What the names of an object mean, itself included.
pub fn about(id: u32, snapshot: &CatalogSnapshot) -> SqlResult<Names> {
    about_all([id].into_iter(), snapshot)
}

/// The same for several objects.
pub fn about_all(ids: impl Iterator<Item = u32>, snapshot: &CatalogSnapshot) -> SqlResult<Names> {
    let mut wanted = Wanted { runs: false, ..Wanted::new("", snapshot) };
    ids.for_each(|id| wanted.by_id(id));
    wanted.follow();
    wanted.names()
}

/// A table with the objects that are made of it or of the tables above it.
pub fn around(table: &TableDescriptor, snapshot: &CatalogSnapshot) -> SqlResult<Names> {
    let mut wanted = Wanted::defining("", snapshot);
    snapshot.by_id(table.id).into_iter().for_each(|table| wanted.table(table));
    wanted.users(|_| true);
    wanted.names()
}

/// What the names of a statement mean that [stands alone](pg::Parsed::stands_alone).
pub fn for_definition(sql: &str, snapshot: &CatalogSnapshot) -> SqlResult<Names> {
    let mut wanted = Wanted::defining(sql, snapshot);
    wanted.follow();
    wanted.users(|kind| kind == ObjectKind::Note && pg::definitions::is_comment(sql));
    wanted.names()
}

/// The objects that a [plain DROP](pg::Parsed::drops_only_named) names, and all that may stand in its way.
pub fn for_drop(sql: &str, snapshot: &CatalogSnapshot) -> SqlResult<Names> {
    let mut wanted = Wanted::defining(sql, snapshot);
    wanted.follow();
    let may_go = |object: &&&Object| matches!(object.kind, ObjectKind::View | ObjectKind::Function);
    let named = wanted.objects.values().filter(may_go).map(|object| object.id);
    let users = closure(named, |id| snapshot.users_of(id).map(|user| user.id));
    users.into_iter().for_each(|id| wanted.by_id(id));
    wanted.dependent_tables();
    wanted.follow();
    wanted.names()
}

/// The ids that `step` reaches from `first`, and those of `first`.
fn closure<I: Iterator<Item = u32>>(first: impl IntoIterator<Item = u32>, step: impl Fn(u32) -> I) -> BTreeSet<u32> {
    let (mut next, mut reached) = (Vec::from_iter(first), BTreeSet::new());
    while let Some(id) = next.pop() {
        if reached.insert(id) {
            next.extend(step(id));
        }
    }
    reached
}

/// What the names in expressions of a table mean.
pub fn of_table(table: &TableDescriptor, snapshot: &CatalogSnapshot) -> SqlResult<Names> {
    let mut wanted = Wanted::new("", snapshot);
    snapshot.by_id(table.id).into_iter().for_each(|table| wanted.table(table));
    wanted.follow();
    wanted.names()
}

/// The same with all objects, for a statement that makes or changes some.
pub fn all(sql: &str, snapshot: &CatalogSnapshot) -> SqlResult<Names> {
    let mut wanted = Wanted::defining(sql, snapshot);
    snapshot.objects().for_each(|object| wanted.object(object));
    let schemas = snapshot.of_kind(ObjectKind::Schema);
    let lower = sql.to_lowercase();
    let schemas = schemas.map(|schema| schema.name.as_str()).chain([PUBLIC_SCHEMA]);
    let named: Vec<&str> =
        schemas.filter(|name| lower.contains("schema") && lower.contains(&name.to_lowercase())).collect();
    let said = if lower.contains("index") { words(sql) } else { BTreeSet::new() };
    let indexed = snapshot.candidates_in(&said).into_iter().filter_map(|id| snapshot.by_id(id));
    indexed.filter(|table| said.iter().any(|word| table.has_index(word))).for_each(|table| wanted.table(table));
    wanted.dependent_tables();
    // Whoever drops a schema has to hear what is in it.
    snapshot.tables().filter(|table| named.contains(&table.schema.as_str())).for_each(|table| wanted.table(table));
    let sequences = snapshot.sequences().filter(|sequence| named.contains(&sequence.schema.as_str()));
    wanted.sequences.extend(sequences.map(|sequence| sequence.id));
    wanted.follow();
    wanted.names()
}

/// All objects, and the tables with nothing but their columns: for the types of their rows.
pub fn of_rows(snapshot: &CatalogSnapshot) -> SqlResult<Names> {
    let mut wanted = Wanted::new("", snapshot);
    snapshot.tables().for_each(|table| wanted.one(table));
    snapshot.objects().for_each(|object| wanted.object(object));
    wanted.follow();
    wanted.names()
}

impl<'a> Wanted<'a> {
    fn new(sql: &str, snapshot: &'a CatalogSnapshot) -> Self {
        Wanted {
            snapshot,
            tables: BTreeMap::new(),
            named: BTreeSet::new(),
            objects: BTreeMap::new(),
            sequences: BTreeSet::new(),
            system: BTreeSet::new(),
            texts: vec![sql.to_owned()],
            writes: false,
            speaks: false,
            constraints: false,
            runs: true,
        }
    }

    /// For a statement that makes or changes objects. All schemas are there.
    fn defining(sql: &str, snapshot: &'a CatalogSnapshot) -> Self {
        let schemas = snapshot.of_kind(ObjectKind::Schema).map(|schema| (schema.id, schema));
        Wanted { constraints: true, runs: false, objects: schemas.collect(), ..Wanted::new(sql, snapshot) }
    }

    /// Adds the tables that depend on a type or a function of a user.
    fn dependent_tables(&mut self) {
        let depends = |table: &&Table| {
            !table.family.callable.is_empty()
                || table.columns.iter().any(|column| object_of(column.column_type.pg_type.oid()).is_some())
        };
        self.snapshot.tables().filter(depends).for_each(|table| self.table(table));
    }

    /// Adds the objects of some kinds that are made of the wanted tables.
    fn users(&mut self, counts: impl Fn(ObjectKind) -> bool) {
        let users = self.tables.keys().flat_map(|id| self.snapshot.users_of(*id)).filter(|object| counts(object.kind));
        Vec::from_iter(users).into_iter().for_each(|object| self.object(object));
        self.follow();
    }

    /// A table, those whose rows are its own, and those that it is a partition of, whose triggers are its own.
    fn table(&mut self, table: &'a Table) {
        if !self.named.insert(table.id) {
            return;
        }
        let snapshot = self.snapshot;
        self.one(table);
        snapshot.policies_of(table.id).iter().flat_map(|policy| policy.conditions()).for_each(|id| self.by_id(id));
        if !table.family.children.is_empty() {
            snapshot.descendants(table.id).into_iter().for_each(|member| self.one(member));
        }
        std::iter::successors(Some(table), |table| snapshot.partitioned(table.id)).for_each(|above| self.one(above));
    }

    fn one(&mut self, table: &'a Table) {
        if self.tables.insert(table.id, table).is_some() {
            return;
        }
        self.sequences.extend(table.columns.iter().filter_map(|column| column.sequence));
        for id in table.columns.iter().filter_map(|column| object_of(column.column_type.pg_type.oid())) {
            self.by_id(id);
        }
        // The default of a serial column names nothing but its sequence.
        let is_drawn = |text: &str| {
            table.columns.iter().any(|column| column.sequence.is_some() && column.default.as_deref() == Some(text))
        };
        self.texts
            .extend(table.expressions().filter(|text| !is_drawn(text)).chain(table.named_types()).map(str::to_owned));
    }

    fn by_id(&mut self, id: u32) {
        if let Some(object) = self.snapshot.object(id) {
            self.object(object);
        }
    }

    fn object(&mut self, object: &'a Object) {
        if self.objects.insert(object.id, object).is_some() {
            return;
        }
        // The words of a comment name nothing.
        if object.kind != ObjectKind::Note {
            self.texts.extend(object.statements.iter().cloned());
        }
        object.objects.iter().for_each(|id| self.by_id(*id));
        for table in object.tables.iter().filter_map(|id| self.snapshot.by_id(*id)) {
            self.table(table);
        }
    }

    fn follow(&mut self) {
        while !self.texts.is_empty() {
            while let Some(text) = self.texts.pop() {
                self.text(&text);
            }
            if self.writes {
                self.triggers();
            }
        }
    }

    /// Adds what a text can name.
    fn text(&mut self, text: &str) {
        let (words, snapshot) = (words(text), self.snapshot);
        // A name in quotes may be any text.
        let is_named =
            |name: &str| words.contains(name) || text.contains(&format!("\"{}\"", name.replace('"', "\"\"")));
        self.writes |= ["insert", "update", "delete", "merge"].iter().any(|word| words.contains(*word));
        self.speaks |= words.iter().any(|word| word.ends_with("regclass") || spoken_kind(word).is_some());
        // The argument of `pg_relation_size` and its kin is a `regclass` without a cast.
        self.speaks |= words.iter().any(|word| word.starts_with("pg_") && word.ends_with("_size"));
        if words.contains(cluster::FLAREDB) {
            let views = words.iter().filter(|word| View::named(cluster::FLAREDB, word).is_some());
            self.system.extend(views.map(|word| (cluster::FLAREDB, word.clone())));
        }
        let standard = words.contains(INFORMATION_SCHEMA);
        for word in &words {
            let system = [(PG_CATALOG, word.starts_with("pg_")), (INFORMATION_SCHEMA, standard)];
            let named = system.iter().filter(|(_, may_be)| *may_be && !pg::relations::is_known(word));
            self.system.extend(named.map(|(schema, _)| (*schema, word.clone())));
        }
        // What PL/pgSQL's EXECUTE runs is not known before it does.
        if self.runs && words.contains("execute") && (words.contains("language") || words.contains("do")) {
            snapshot.tables().for_each(|table| self.table(table));
        }
        let named = |object: &&Object| {
            let mut names = std::iter::once(&object.name).chain(&object.others);
            match object.kind {
                ObjectKind::Note
                | ObjectKind::Extension
                | ObjectKind::Query
                | ObjectKind::Condition
                | ObjectKind::Database => false,
                ObjectKind::Operator => names.any(|name| text.contains(name)),
                _ => names.any(|name| is_named(name)),
            }
        };
        for id in snapshot.candidates_in(&words) {
            snapshot.by_id(id).into_iter().filter(|table| is_named(&table.name)).for_each(|table| self.table(table));
            snapshot.object(id).into_iter().filter(named).for_each(|object| self.object(object));
            self.sequences.extend(snapshot.sequence(id).filter(|known| is_named(&known.name)).map(|known| known.id));
        }
        let spoken = words.iter().filter_map(|word| spoken_kind(word)).flat_map(|kind| snapshot.of_kind(kind));
        spoken.for_each(|object| self.object(object));
    }

    /// Adds the triggers and rules of the wanted tables and views.
    fn triggers(&mut self) {
        let snapshot = self.snapshot;
        let views = self.objects.values().filter(|object| object.kind == ObjectKind::View).map(|view| view.id);
        for id in Vec::from_iter(self.tables.keys().copied().chain(views)) {
            let fires = |object: &&Object| match object.kind {
                ObjectKind::Trigger => true,
                ObjectKind::Rule => object.rule_of == Some(id) || object.objects.contains(&id),
                _ => false,
            };
            snapshot.users_of(id).filter(fires).for_each(|trigger| self.object(trigger));
        }
    }

    fn names(self) -> SqlResult<Names> {
        let mut making = Making { names: Names::new(), done: BTreeSet::new(), wanted: &self };
        for schema in self.objects.values().filter(|object| object.kind == ObjectKind::Schema) {
            making.object(schema)?;
        }
        for sequence in self.sequences.iter().filter_map(|id| self.snapshot.sequence(*id)) {
            making.names.add_sequence(sequence.id, &sequence.schema, &sequence.name)?;
        }
        for (schema, name) in &self.system {
            let Some(view) = View::named(schema, name).filter(|_| *schema == cluster::FLAREDB) else {
                making.names.add_relation(schema, name)?;
                continue;
            };
            let columns: Vec<(&str, u32)> =
                view.columns().iter().map(|(name, pg_type)| (*name, pg_type.oid())).collect();
            making.names.add_view(schema, name, &columns)?;
        }
        self.tables.values().try_for_each(|table| making.table(table))?;
        self.objects.values().try_for_each(|object| making.object(object))?;
        if self.speaks {
            making.others()?;
        }
        Ok(making.names)
    }
}

/// Makes what is wanted, each behind what it is made of.
struct Making<'a> {
    names: Names,
    done: BTreeSet<u32>,
    wanted: &'a Wanted<'a>,
}

impl Making<'_> {
    /// The names of all relations that are not there yet.
    fn others(&mut self) -> SqlResult<()> {
        let names = &mut self.names;
        for table in self.wanted.snapshot.tables() {
            let mut add = |oid, name: &str| names.add_name(oid, &table.schema, name);
            add(oids::of(table.id), &table.name)?;
            if let Some(key) = &table.primary_key {
                add(oids::primary_index(table), key)?;
            }
            table.indexes.iter().try_for_each(|index| add(oids::of(index.id), &index.name))?;
            table.special_indexes.iter().try_for_each(|index| add(oids::of(index.id), &index.name))?;
        }
        for sequence in self.wanted.snapshot.sequences() {
            names.add_name(oids::of(sequence.id), &sequence.schema, &sequence.name)?;
        }
        for view in self.wanted.snapshot.of_kind(ObjectKind::View) {
            names.add_name(oids::view(view.id), &view.schema, &view.name)?;
        }
        Ok(())
    }

    fn table(&mut self, table: &TableDescriptor) -> SqlResult<()> {
        if !self.done.insert(table.id) {
            return Ok(());
        }
        for id in table.columns.iter().filter_map(|column| object_of(column.column_type.pg_type.oid())) {
            if let Some(object) = self.wanted.objects.get(&id) {
                self.object(object)?;
            }
        }
        // What its expressions call, and cast to.
        let texts: Vec<&str> = table.expressions().collect();
        let called = self.wanted.objects.values().filter(|object| {
            let is_type = object.kind == ObjectKind::Type && !object.tables.contains(&table.id);
            (is_type || matches!(object.kind, ObjectKind::Function | ObjectKind::Operator))
                && texts.iter().any(|text| text.contains(&object.name))
        });
        called.into_iter().try_for_each(|function| self.object(function))?;
        let parents = table.family.parents.iter().filter_map(|id| self.wanted.tables.get(id));
        let parents: Vec<&Table> = parents.copied().collect();
        parents.iter().try_for_each(|parent| self.table(parent))?;
        match self.wanted.named.contains(&table.id) || table.family.partitioned_by.is_some() {
            true => add(&mut self.names, table, self.wanted.snapshot)?,
            false => add_rows(&mut self.names, table)?,
        }
        if self.wanted.constraints {
            // Only what hangs on others has to be said in full.
            let calls = !table.family.callable.is_empty();
            let said = |expr| if calls { expr } else { "true" };
            let checks = table.checks.iter().map(|check| (&check.name, said(&check.expr), check.id));
            let keys = table.foreign_keys.iter().map(|key| (&key.name, "true", key.id));
            checks.chain(keys).try_for_each(|(name, expr, id)| {
                self.names.add_constraint((&table.schema, &table.name), (name, expr), oids::of(id))
            })?;
            let btree = |index: &&SpecialIndex| !index.unique && index.definition.contains(" USING btree ");
            for index in table.special_indexes.iter().filter(|index| calls && btree(index)) {
                self.names.add_index(oids::of(index.id), &index.statement(table))?;
            }
        }
        link(&mut self.names, table, &parents)
    }

    fn object(&mut self, object: &Object) -> SqlResult<()> {
        if !self.done.insert(object.id) {
            return Ok(());
        }
        for needed in object.objects.iter().filter_map(|id| self.wanted.objects.get(id)) {
            self.object(needed)?;
        }
        for needed in object.tables.iter().filter_map(|id| self.wanted.tables.get(id)) {
            self.table(needed)?;
        }
        if matches!(object.kind, ObjectKind::Extension | ObjectKind::Database) {
            return Ok(());
        }
        if object.is_gone() {
            return Ok(self.names.drop_public()?);
        }
        for temporary in object.path.iter().filter(|schema| schema.starts_with(TEMPORARY)) {
            self.names.add_schema(temporary)?;
        }
        let parts = closure([object.id], |id| {
            self.wanted.objects.get(&id).into_iter().flat_map(|part| part.objects.iter().copied())
        });
        match self.names.add_object_of(object.id, &object.statements, &object.path, &parts) {
            // A comment on something that has another name by now.
            Err(_) if object.kind == ObjectKind::Note => Ok(()),
            other => Ok(other?),
        }
    }
}

/// Adds a table of which nothing but its rows is known.
fn add_rows(names: &mut Names, table: &TableDescriptor) -> SqlResult<()> {
    let columns: Vec<NewColumn> = table.visible().map(|(_, column)| new_column(column)).collect();
    Ok(names.add_table(table.id, (&table.schema, &table.name), &columns, &[])?)
}

/// A partitioned table and all that is below it, and the tables above. `apart`: this one is no partition yet.
pub fn tree(snapshot: &CatalogSnapshot, table: u32, apart: Option<u32>) -> SqlResult<Names> {
    let mut names = Names::with_types(snapshot.searched().database);
    let above: Vec<&Table> =
        std::iter::successors(snapshot.partitioned(table), |table| snapshot.partitioned(table.id)).collect();
    let all = above.into_iter().rev().chain(snapshot.descendants(table));
    for table in all {
        match &table.family.partitioned_by {
            None => add_rows(&mut names, table)?,
            Some(by) => {
                let columns: Vec<NewColumn> = table.visible().map(|(_, column)| new_column(column)).collect();
                names.add_partitioned(table.id, (&table.schema, &table.name), &columns, &[], by)?;
            }
        }
        if let Some(parent) = snapshot.partitioned(table.id).filter(|_| apart != Some(table.id)) {
            link(&mut names, table, &[parent])?;
        }
    }
    Ok(names)
}

/// A column of which nothing but its values is known.
pub fn new_column(column: &ColumnDescriptor) -> NewColumn {
    let ColumnType { pg_type, type_mod } = column.column_type;
    NewColumn { name: column.name.clone(), oid: pg_type.oid(), type_mod, default: None, always: false, generated: None }
}

/// A table, which is there, is a partition of one of these or inherits from them.
fn link(names: &mut Names, table: &TableDescriptor, parents: &[&Table]) -> SqlResult<()> {
    let parents: Vec<u32> = parents.iter().map(|parent| parent.id).collect();
    match (&table.family.partition, parents.as_slice()) {
        (_, []) => Ok(()),
        (Some(partition), [parent, ..]) => Ok(names.attach(table.id, *parent, &partition.bound)?),
        (None, parents) => Ok(names.inherit(table.id, parents)?),
    }
}

/// Adds a table with its visible columns and its unique constraints.
pub fn add(names: &mut Names, table: &TableDescriptor, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    let visible: Vec<usize> = table.visible().map(|(at, _)| at).collect();
    let column = |at: &usize| {
        let column = &table.columns[*at];
        let drawn = column.sequence.and_then(|id| snapshot.sequence(id));
        let next = drawn.map(|from| {
            let name = format!("{}.{}", quoted(&from.schema), quoted(&from.name));
            format!("nextval('{}')", name.replace('\'', "''"))
        });
        NewColumn {
            name: column.name.clone(),
            oid: column.column_type.pg_type.oid(),
            type_mod: column.column_type.type_mod,
            default: next.or_else(|| column.default.clone()),
            always: column.identity == Some(Identity::Always),
            generated: column.generated.clone(),
        }
    };
    let columns: Vec<NewColumn> = visible.iter().map(column).collect();
    let of = |at: &[usize]| at.iter().map(|at| visible.iter().position(|known| known == at)).collect::<Option<_>>();
    let key = table.primary_key.as_ref().and_then(|name| {
        let columns = of(&table.key)?;
        Some(Unique {
            oid: oids::primary_index(table),
            name: name.clone(),
            columns,
            constraint: true,
            primary: true,
            deferrable: false,
            definition: None,
        })
    });
    let unique = |index: &IndexDescriptor| {
        let at: Vec<usize> = index.columns.iter().map(|column| column.at).collect();
        Some(Unique {
            oid: oids::of(index.id),
            name: index.name.clone(),
            columns: of(&at)?,
            constraint: index.constraint,
            primary: index.primary,
            deferrable: index.is_deferrable(),
            definition: None,
        })
    };
    let uniques = table.indexes.iter().filter(|index| index.unique && index.public).filter_map(unique);
    let special = table.special_indexes.iter().filter(|index| index.unique).map(|index| Unique {
        oid: oids::of(index.id),
        name: index.name.clone(),
        columns: Vec::new(),
        constraint: false,
        primary: false,
        deferrable: false,
        definition: Some(index.statement(table)),
    });
    let uniques: Vec<Unique> = key.into_iter().chain(uniques).chain(special).collect();
    let name = (table.schema.as_str(), table.name.as_str());
    match &table.family.partitioned_by {
        None => names.add_table(table.id, name, &columns, &uniques)?,
        Some(by) => names.add_partitioned(table.id, name, &columns, &uniques, by)?,
    }
    for (number, at) in (1..).zip(&visible) {
        let column = &table.columns[*at];
        let drawn = column.sequence.and_then(|id| snapshot.sequence(id));
        let is_own = |owner: Owner| (owner.table, owner.column) == (table.id, column.id);
        if let Some(own) = drawn.filter(|sequence| sequence.owner.is_some_and(is_own)) {
            names.own_sequence((&own.schema, &own.name), table.id, number)?;
        }
    }
    Ok(())
}
