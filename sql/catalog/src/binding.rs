//! Binds the SQL stored in descriptors: analyses it, and deparses it so that its names always refer to the same objects,
//! whatever the search path. This happens at creation and after a rename. Pure logic, without I/O.

use std::{collections::BTreeSet, sync::Arc};

use analyzer::{
    Analyzer, Place,
    ddl::{CreateIndex, Expression, ExpressionForm, Position},
    deparse::{Deparser, Rows, check_same_trees, select_of},
    table::AssignedColumn,
};
use pg::{
    Address, SessionSnapshot,
    binding::{TextKind, parse_partition_key},
    catalog::{Catalog, PG_COLLATION, PG_OPCLASS, Relation},
    partition::KeyPart,
    tree::Expr,
};

use crate::{
    CatalogSnapshot, ColumnDescriptor, ObjectDescriptor, TableDescriptor,
    annotation::{self, AnnotationKind, WHOLE},
    descriptor::ExpressionIndex,
    error::{SqlError, SqlResult},
    name::quoted,
    snapshot::schemas::INITIAL_SCHEMA_ID,
};

/// Where a piece of SQL stands in the definition of a table.
#[derive(Clone, Copy, Debug)]
pub struct Clause<'a> {
    /// The syntactic kind of the text.
    pub kind: TextKind,
    /// The clause, whose rules the text must follow.
    pub place: Place,
    /// The name of the column that gets the value, if `kind` is an assignment.
    pub column: &'a str,
    /// The position of the text in its statement.
    pub at: Position,
}

impl Clause<'_> {
    /// Describes an expression that is assigned to no column, and has no position.
    pub fn new(place: Place) -> Self {
        Clause { kind: TextKind::Expression, place, column: "", at: Position::default() }
    }

    /// Describes a text to which the rules of no particular clause apply, such as one that was checked before.
    pub fn of_kind(kind: TextKind) -> Self {
        Clause { kind, ..Clause::new(Place::ColumnTransform) }
    }
}

/// Converts the error of a `text` that was parsed after `prefix`, and that is at `at` in its statement.
pub(crate) fn locate(error: pg::Error, prefix: &str, text: &str, at: Position) -> SqlError {
    let within = error.position().and_then(|offset| text.get(..offset.checked_sub(prefix.len())?));
    SqlError::from(error).at(Position(at.0.zip(within).map(|(before, within)| before + within.chars().count())))
}

impl SqlError {
    /// Gives the error the position of a clause, if that is known.
    #[must_use]
    pub fn at(self, position: Position) -> Self {
        match position.0.and_then(|before| u32::try_from(before + 1).ok()) {
            Some(position) => self.with_position(position),
            None => self,
        }
    }
}

/// Analyses and writes the texts of one table.
struct Binder<'a> {
    /// The catalog in which names are resolved.
    catalog: Arc<dyn Catalog>,
    table: Arc<Relation>,
    session: &'a SessionSnapshot,
}

impl Binder<'_> {
    /// Runs `work` with an analyser for a text.
    fn with_analyzer<T>(&self, text: &str, work: impl FnOnce(&mut Analyzer<'_>) -> T) -> T {
        let session = self.session.clone().with_markers(text);
        // Only a stored text is analysed without a user and a search path.
        let is_bound = self.session.user.authority.is_none()
            && self.session.schemas.iter().all(|schema| schema.starts_with("pg_"));
        work(&mut Analyzer::new(&self.catalog, &session).with_bound_text(is_bound))
    }

    /// Returns the expressions of a text, and the operator classes that it names.
    fn analyze(&self, clause: Clause<'_>, text: &str) -> pg::Result<(Vec<Expr>, Vec<u32>)> {
        self.with_analyzer(text, |analyzer| self.analyze_with(analyzer, clause, text))
    }

    /// Returns the oids that the analysis of a stored text looks up or depends on, as far as it succeeds.
    fn oids_named_by(&self, kind: TextKind, text: &str) -> Vec<u32> {
        self.with_analyzer(text, |analyzer| {
            let (exprs, mut oids) = self.analyze_with(analyzer, Clause::of_kind(kind), text).unwrap_or_default();
            oids.extend(analyzer.take_lookups().found().map(|(_, oid)| oid));
            for expr in &exprs {
                let addresses = analyzer::references::of_expression(&*self.catalog, expr, None);
                oids.extend(addresses.into_iter().map(|address| address.oid));
            }
            oids
        })
    }

    fn analyze_with(
        &self,
        analyzer: &mut Analyzer<'_>,
        clause: Clause<'_>,
        text: &str,
    ) -> pg::Result<(Vec<Expr>, Vec<u32>)> {
        if clause.kind == TextKind::PartitionKey {
            let key = analyzer.partition_key(&self.table, &*parse_partition_key(text)?, false)?;
            return Ok(key.parts.iter().map(|part| (KeyPart::collated(part), part.class)).unzip());
        }

        let analyze = |node| match clause.kind {
            TextKind::Assignment(ty, typmod) => {
                let column = AssignedColumn { name: clause.column, ty, typmod };
                analyzer.table_expression(&self.table, &node, clause.place, Some(column))
            }
            _ => analyzer.table_expression(&self.table, &node, clause.place, None),
        };
        Ok((clause.kind.parse(text)?.into_iter().map(analyze).collect::<pg::Result<_>>()?, Vec::new()))
    }

    /// Returns the stored form of a text, after checking that it gives the same expressions.
    fn bind(&self, clause: Clause<'_>, text: &str) -> pg::Result<String> {
        let bound = self.write(clause, text, &Deparser::stored(&self.catalog))?;

        let session = SessionSnapshot::without_path();
        let reader = Binder { catalog: Arc::clone(&self.catalog), table: Arc::clone(&self.table), session: &session };
        let (original, _) = self.analyze(clause, text)?;
        let again = reader.analyze(clause, &bound).map(|(exprs, _)| vec![select_of(exprs)]);
        check_same_trees(vec![select_of(original)], &bound, again)?;
        Ok(bound)
    }

    /// Analyses a text, and writes it again with `deparser`.
    fn write(&self, clause: Clause<'_>, text: &str, deparser: &Deparser<'_>) -> pg::Result<String> {
        match clause.kind {
            TextKind::PartitionKey => self.with_analyzer(text, |analyzer| {
                let key = analyzer.partition_key(
                    &self.table,
                    &*parse_partition_key(text)?,
                    clause.place == Place::PartitionKey,
                )?;
                analyzer.partition_key_text(&key, self.table.oid, deparser)
            }),
            TextKind::Index => {
                // The markers of operators count for the whole statement, but a key's text may lack them.
                let binder = Binder {
                    catalog: Arc::clone(&self.catalog),
                    table: Arc::clone(&self.table),
                    session: &self.session.clone().with_markers(text),
                };
                let write = |text: &str| binder.write(Clause::of_kind(TextKind::Expression), text, deparser);
                let mut index = CreateIndex::parse(text)?;
                for key in &mut index.keys {
                    key.expr = Expression::parse(&write(&key.expr.text)?)?;
                }
                for column in &mut index.included {
                    if let ExpressionForm::Column(name) = Expression::parse(&write(&quoted(column))?)?.form {
                        *column = name;
                    }
                }
                index.predicate = index.predicate.as_deref().map(write).transpose()?;
                Ok(index.definition(index.name.as_deref().unwrap_or_default(), &index.table))
            }
            _ => match &self.analyze(clause, text)?.0[..] {
                [expr] => deparser.expression(expr, Rows::Table(self.table.oid)),
                _ => Err(pg::Error::internal("a stored text is not one expression")),
            },
        }
    }
}

impl ColumnDescriptor {
    /// Returns the `TextKind` for this column's default or generation expression. It tells the SQL analyser to cast the
    /// expression to the column's type, as in an assignment.
    pub fn assignment(&self) -> TextKind {
        TextKind::Assignment(self.column_type.pg_type.oid(), self.column_type.type_mod)
    }
}

impl TableDescriptor {
    /// Returns mutable references to the SQL expression texts in the table's definition. Column defaults that only call
    /// `nextval` are left out, because they are stored as a sequence id.
    pub fn texts_mut(&mut self) -> Vec<(TextKind, &mut String)> {
        let mut texts = Vec::new();
        for column in self.columns.iter_mut().filter(|column| column.sequence.is_none()) {
            let kind = column.assignment();
            texts.extend(column.default.iter_mut().chain(&mut column.generated).map(|text| (kind, text)));
        }

        for index in &mut self.expression_indexes {
            let expressions = index.keys.iter_mut().map(|key| &mut key.expr).chain(&mut index.predicate);
            texts.extend(expressions.map(|text| (TextKind::Expression, text)));
            texts.push((TextKind::Index, &mut index.definition));
        }

        let partition = self.family.partition.iter_mut().map(|partition| &mut partition.constraint);
        let conditions = self.checks.iter_mut().map(|check| &mut check.expr).chain(partition);
        texts.extend(conditions.map(|text| (TextKind::Expression, text)));
        texts.extend(self.family.partitioned_by.iter_mut().map(|text| (TextKind::PartitionKey, text)));
        let expiration = self.family.annotations.get_mut(&annotation::key(AnnotationKind::TtlExpression, WHOLE));
        texts.extend(expiration.map(|text| (TextKind::Expression, text)));
        texts
    }

    /// Returns a copy of the table with only its columns and its primary key.
    pub fn without_expressions(&self) -> TableDescriptor {
        let bare = |column: &ColumnDescriptor| ColumnDescriptor {
            default: None,
            generated: None,
            is_virtual: false,
            ..column.clone()
        };
        let mut table =
            TableDescriptor::new(self.id, &self.name, self.columns.iter().map(bare).collect(), self.key.clone());
        table.family.parts = self.family.parts.clone();
        let schema = self.schema.clone();
        let primary_key = self.primary_key.clone();
        TableDescriptor { schema, primary_key, hash_shards: self.hash_shards, ..table }
    }
}

impl ObjectDescriptor {
    /// Returns true if this object's SQL is stored bound, that is, rewritten so that its names do not depend on the
    /// search path. False for an extension's objects, whose names are always resolved in the extension's schema.
    pub fn is_bindable(&self) -> bool {
        use pg::ObjectKind::{Condition, Function, Operator, Query, Rule, Trigger, Type, View};
        if self.kind.has_generated_definition() {
            return self.extension.is_none();
        }
        self.extension.is_none()
            && matches!(self.kind, View | Query | Condition | Type | Function | Operator | Trigger | Rule)
    }

    /// Returns the search path for analysing the object's statements. It is empty if their names are bound (already
    /// resolved and qualified).
    pub fn statement_path(&self) -> &[String] {
        if self.is_bindable() { &[] } else { &self.path }
    }
}

impl CatalogSnapshot {
    /// Returns this catalog with `table` in it, and the table's row there.
    pub fn with_table(&self, table: &TableDescriptor) -> pg::Result<(Arc<dyn Catalog>, Arc<Relation>)> {
        let catalog = if self.by_id(table.id).is_some_and(|stored| std::ptr::eq(&**stored, table)) {
            self.shared()
        } else {
            let mut extended = self.clone();
            extended.put(Arc::new(table.clone()));
            extended.shared()
        };
        let relation = catalog.relation(table.id);
        Ok((catalog, relation.ok_or_else(|| pg::Error::internal(format!("table {} has no row", table.name)))?))
    }

    fn binder<'a>(&self, table: &TableDescriptor, session: &'a SessionSnapshot) -> pg::Result<Binder<'a>> {
        self.with_table(table).map(|(catalog, table)| Binder { catalog, table, session })
    }

    /// Analyses a text of `table`, which need not be in the catalog, under the settings of `session`. Returns the
    /// catalog with the table, and the text's expressions as they are written.
    pub fn analyze_clause(
        &self,
        table: &TableDescriptor,
        clause: Clause<'_>,
        text: &str,
        session: &SessionSnapshot,
    ) -> SqlResult<(Arc<dyn Catalog>, Vec<Expr>)> {
        let binder = self.binder(table, session)?;
        let (exprs, _) =
            binder.analyze(clause, text).map_err(|error| locate(error, clause.kind.prefix(), text, clause.at))?;
        Ok((binder.catalog, exprs))
    }

    /// Returns the expressions of a stored text of `table` as they are written.
    pub fn analyze_stored(&self, table: &TableDescriptor, (kind, text): (TextKind, &str)) -> SqlResult<Vec<Expr>> {
        Ok(self.analyze_clause(table, Clause::of_kind(kind), text, &SessionSnapshot::without_path())?.1)
    }

    /// Returns the stored form of a new text of `table`, such as a default. Its meaning depends on no search path or
    /// other setting. The table need not be in the catalog yet. Fails with 0A000 if that form would mean something else.
    pub fn bind_clause(
        &self,
        table: &TableDescriptor,
        clause: Clause<'_>,
        text: &str,
        session: &SessionSnapshot,
    ) -> SqlResult<String> {
        let binder = self.binder(table, session)?;
        binder.bind(clause, text).map_err(|error| locate(error, clause.kind.prefix(), text, clause.at))
    }

    /// Like [`Self::bind_clause`], without the rules of a particular clause.
    pub fn bind(
        &self,
        table: &TableDescriptor,
        (kind, text): (TextKind, &str),
        session: &SessionSnapshot,
    ) -> SqlResult<String> {
        self.bind_clause(table, Clause::of_kind(kind), text, session)
    }

    /// Returns a stored text of `table` as `pg_get_expr` shows it under the search path `schemas`.
    pub fn shown_expression(
        &self,
        table: &TableDescriptor,
        (kind, text): (TextKind, &str),
        schemas: &[String],
        pretty: bool,
    ) -> SqlResult<String> {
        let stored = SessionSnapshot::without_path();
        let reader = SessionSnapshot { schemas: schemas.to_vec(), ..SessionSnapshot::default() };
        let binder = self.binder(table, &stored)?;
        let shown = binder.write(Clause::of_kind(kind), text, &Deparser::display(&binder.catalog, &reader, pretty));
        Ok(shown.map_err(|error| error.with_position(None))?)
    }

    /// Returns the objects, built-in ones too, that a stored text of `table` refers to, but for the table itself.
    pub fn references(&self, table: &TableDescriptor, (kind, text): (TextKind, &str)) -> SqlResult<Vec<Address>> {
        let session = SessionSnapshot::without_path();
        let binder = self.binder(table, &session)?;
        let (exprs, classes) =
            binder.analyze(Clause::of_kind(kind), text).map_err(|error| error.with_position(None))?;

        let catalog = &*binder.catalog;
        let table_oid = binder.table.oid;
        let mut all = BTreeSet::from_iter(
            exprs.iter().flat_map(|expr| analyzer::references::of_expression(catalog, expr, Some(table_oid))),
        );
        all.extend(classes.into_iter().map(|class| Address::new(PG_OPCLASS, class)));
        all.retain(|address| {
            address.whole() != Address::relation(table_oid) && *address != Address::new(PG_COLLATION, 0)
        });
        Ok(all.into_iter().collect())
    }

    /// Analyses the texts of `table`, which need not be in the catalog, and returns the ids of the sequences, objects
    /// and other tables that they name. An index also names the default operator class of a key.
    pub fn ids_named_by(&self, table: &TableDescriptor) -> SqlResult<BTreeSet<u32>> {
        self.ids_named_beside(table, &[], &BTreeSet::new())
    }

    /// Like [`Self::ids_named_by`], for a table that had the descriptor `old` before a statement. The texts of `old` are
    /// not analysed again, unless its columns have changed, or it has lost a text that may have named something.
    pub fn ids_named_since(&self, old: &TableDescriptor, table: &TableDescriptor) -> SqlResult<BTreeSet<u32>> {
        let mut copy = old.clone();
        let old_texts = copy.texts_mut();
        let old_texts = BTreeSet::from_iter(old_texts.iter().map(|(kind, text)| (*kind, text.as_str())));

        let conditions = BTreeSet::from_iter(table.checks.iter().map(|check| &check.expr));
        let has_only_gained = table.expression_indexes.starts_with(&old.expression_indexes)
            && old.checks.iter().all(|check| conditions.contains(&check.expr))
            && (&old.family.partition, &old.family.partitioned_by)
                == (&table.family.partition, &table.family.partitioned_by)
            && old.ttl_expression() == table.ttl_expression();
        let keeps_named_ids = has_only_gained || old.named_ids().next().is_none();
        if !keeps_named_ids || !table.columns.starts_with(&old.columns) {
            return self.ids_named_by(table);
        }

        let mut ids = self.ids_named_beside(table, &old.expression_indexes, &old_texts)?;
        ids.extend(old.named_ids());
        Ok(ids)
    }

    /// Like [`Self::ids_named_by`], without `known_indexes` and `known_texts`.
    fn ids_named_beside(
        &self,
        table: &TableDescriptor,
        known_indexes: &[ExpressionIndex],
        known_texts: &BTreeSet<(TextKind, &str)>,
    ) -> SqlResult<BTreeSet<u32>> {
        let new_indexes =
            Vec::from_iter(table.expression_indexes.iter().filter(|index| !known_indexes.contains(index)));
        let mut copy = table.clone();
        let mut texts = copy.texts_mut();
        // The keys and the predicate of an index are also texts of their own.
        texts.retain(|(kind, text)| *kind != TextKind::Index && !known_texts.contains(&(*kind, text.as_str())));
        if texts.is_empty() && new_indexes.is_empty() {
            return Ok(BTreeSet::new());
        }

        let session = SessionSnapshot::without_path();
        let binder = self.binder(table, &session)?;
        let mut oids = Vec::new();
        let mut ids = BTreeSet::new();
        for (kind, text) in texts {
            oids.extend(binder.oids_named_by(kind, text));
            ids.extend(pg::aliases::ids(text));
        }

        for index in new_indexes {
            for (key, clauses) in index.keys.iter().zip(index.clauses().keys) {
                let type_oid = key.column_type.pg_type.oid();
                let class = self.class_of_stored_key(index.method(), type_oid, clauses.class.as_ref());
                oids.extend(class.ok().and_then(|key_class| self.oid_of_class(key_class.class)));
            }
        }

        if oids.contains(&pg::oids::PUBLIC) {
            ids.insert(INITIAL_SCHEMA_ID);
        }
        ids.extend(oids.into_iter().filter_map(|oid| self.id_for_reference(oid)));
        ids.remove(&table.id);
        Ok(ids)
    }

    /// Writes the present schemas of an index's operator classes into its definition.
    fn requalify_classes(&self, index: &mut ExpressionIndex) -> SqlResult<()> {
        let mut create = CreateIndex::parse(&index.definition)?;
        let mut is_moved = false;
        for (key, stored_key) in create.keys.iter_mut().zip(&index.keys) {
            let Some(class) = key.class.as_mut().filter(|class| class.schema.is_some()) else { continue };
            let type_oid = stored_key.column_type.pg_type.oid();
            let Ok(key_class) = self.class_of_stored_key(index.method(), type_oid, Some(class)) else { continue };
            let name = key_class.stored_name();
            is_moved |= name.schema != class.schema;
            *class = name;
        }

        if is_moved {
            index.definition = create.definition(create.name.as_deref().unwrap_or_default(), &create.table);
        }
        Ok(())
    }

    /// Returns a stored expression over `table`, which is in this catalog, written in the names of the catalog `new`.
    pub fn rebound_expression(&self, table: &TableDescriptor, text: &str, new: &CatalogSnapshot) -> SqlResult<String> {
        let session = SessionSnapshot::without_path();
        let names = new.shared();
        let binder = self.binder(table, &session)?;
        let deparser = Deparser::stored(&names).analysed_under(&binder.catalog);
        let written = binder.write(Clause::of_kind(TextKind::Expression), text, &deparser);
        Ok(written.map_err(|error| error.with_position(None))?)
    }

    /// Returns the descriptor of the table `id` in the catalog `new`, with its texts from this catalog written in the
    /// names of `new`. The version stays the same.
    pub fn rebound_table(&self, id: u32, new: &CatalogSnapshot) -> SqlResult<Option<TableDescriptor>> {
        let (Some(old), Some(now)) = (self.by_id(id), new.by_id(id)) else { return Ok(None) };
        let session = SessionSnapshot::without_path();
        let names = new.shared();
        let mut table = TableDescriptor::clone(now);
        let binder = self.binder(old, &session)?;
        let mut written = TableDescriptor::clone(old);
        let deparser = Deparser::stored(&names).analysed_under(&binder.catalog);

        let texts = written.texts_mut();
        let old_texts = BTreeSet::from_iter(texts.iter().map(|(kind, text)| (*kind, text.as_str())));
        for (kind, text) in table.texts_mut() {
            if old_texts.contains(&(kind, text.as_str())) {
                *text =
                    binder.write(Clause::of_kind(kind), text, &deparser).map_err(|error| error.with_position(None))?;
            }
        }

        for index in &mut table.expression_indexes {
            new.requalify_classes(index)?;
        }
        if let Some(partition) = table.family.partition.as_mut() {
            partition.bound = self.write_bound(id, new, &SessionSnapshot::default())?.unwrap_or_default();
        }
        Ok(Some(table))
    }

    /// Returns the descriptor of an object with its statements, which are analysed in this catalog, written in the names
    /// of the catalog `new`. The version stays the same.
    pub fn rebound_object(&self, object: &ObjectDescriptor, new: &CatalogSnapshot) -> SqlResult<ObjectDescriptor> {
        let stored = analyzer::define::store(&*self.definition_of(object.id)?, &self.shared(), &new.shared())?;
        let remade = Arc::unwrap_or_clone(object.remade(stored.object, stored.statements));
        Ok(ObjectDescriptor { version: object.version, ..remade })
    }
}
