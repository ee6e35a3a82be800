//! The trait `Catalog`: look-ups by oid and by name, over built-in and user-defined objects alike.
//!
//! An implementation only finds [`Definition`]s. The provided methods add the built-in rows, and resolve the
//! [alias schemas](aliases). No method searches a path: a name is looked up in one schema.

use std::{fmt, sync::Arc};

use rupg_common::Result;

use super::{
    aliases, builtin,
    class::PG_TYPE,
    definition::{CatalogRow, Definition},
    row::*,
    session_snapshot::SessionSnapshot,
};
use crate::{
    collation,
    node::{Expr, Query},
    oids,
};

/// What [`Catalog::definitions`] searches for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key<'a> {
    /// The rows of a class, such as `PG_PROC`, with a schema and a name. The schema of a schema is 0.
    Name(u32, u32, &'a str),
    /// The rules or triggers, by class, of the relation with this oid.
    Relation(u32, u32),
    /// The cast from a source type to a target type.
    Cast(u32, u32),
    /// The operator classes for an input type.
    Classes(u32),
    /// The members of an operator family.
    Family(u32),
    /// The memberships of an operator in families.
    Memberships(u32),
    /// All rows of a class.
    All(u32),
}

/// An analysed CHECK constraint of a domain.
#[derive(Clone, Debug)]
pub struct DomainCheck {
    /// The constraint's name.
    pub name: String,
    /// The condition over VALUE, ready for `eval`.
    pub condition: Expr,
}

/// The analyser, for the code below it. All trees are finished, and so ready for `eval` or the planner.
pub trait Analysis {
    /// Returns the CHECK constraints of a domain and of the domains below it, in the order in which they are tested:
    /// those of the innermost domain first, and within a domain by name. NOT NULL is not among them.
    fn domain_checks(&self, domain: u32) -> Result<Arc<[DomainCheck]>>;
    /// Analyses the statements of a function in SQL for a call with these argument types. The arguments are the
    /// parameters `$1`, `$2` and so on. `RETURN x` gives `SELECT x`. `session` has the search path for a body that was
    /// given as a string.
    fn function_body(
        &self,
        function: &Function,
        argument_types: &[u32],
        session: &SessionSnapshot,
    ) -> Result<Vec<Query>>;
    /// Analyses the defaults of a function's last input arguments.
    fn default_arguments(&self, function: &Function) -> Result<Vec<Expr>>;
    /// Resolves the text of a type name, such as `varchar(3)[]`, to an oid and a modifier.
    fn parse_type(&self, text: &str, session: &SessionSnapshot) -> Result<(u32, i32)>;
}

/// One version of one database's catalog.
pub trait Catalog: Analysis + fmt::Debug + Send + Sync {
    /// Returns the user-defined object or table that has a row with this oid.
    fn definition(&self, oid: u32) -> Option<Arc<Definition>>;
    /// Returns the id of the table, sequence or object that has this oid itself, or as an index, a constraint or
    /// another part. It loads no definition.
    fn owner_of(&self, oid: u32) -> Option<u32>;
    /// Returns the id that a definition records when it names this oid: that of a secondary index or a constraint,
    /// which can be dropped or renamed by itself, or else that of the [owner](Catalog::owner_of).
    fn id_for_reference(&self, oid: u32) -> Option<u32>;
    /// Returns true if this is the id of an object that is neither a table nor a sequence.
    fn is_object(&self, id: u32) -> bool;
    /// Returns true if the stored object `id` refers to the object `other`, directly or through further objects.
    fn depends_on(&self, id: u32, other: u32) -> bool;
    /// Returns the user-defined objects and tables with rows that match `key`. It may return others too.
    fn definitions(&self, key: Key<'_>) -> Vec<Arc<Definition>>;
    /// Fails if a stored object that may match `key` cannot be read. Look-ups leave such an object out, so call this
    /// wherever the absence of a row has an effect, as that of a rule, a trigger or a cast has.
    fn check_definitions(&self, key: Key<'_>) -> Result<()>;

    /// Returns the collation "default" of the database.
    fn default_collation(&self) -> Arc<Collation>;
    /// Returns a number that no catalog with other contents has, for use as a cache key.
    fn generation(&self) -> u64;
    /// Like [`Catalog::generation`], but it need not change with tables, views and sequences that no type is made of.
    fn type_generation(&self) -> u64 {
        self.generation()
    }

    /// Returns the key of a partitioned table and the bounds of its partitions; `None` for another relation.
    fn partition_bounds(&self, _table: u32) -> Result<Option<Arc<super::partition::PartitionBounds>>> {
        Ok(None)
    }

    /// Returns the oids of the tables that hold the rows of a table: its leaf partitions, or itself and its descendants.
    fn family(&self, table: u32) -> Vec<u32> {
        vec![table]
    }

    /// Looks up a reference system that a user has added to the extension `postgis`.
    fn reference_system(&self, _srid: i32) -> Option<spatial::reference::UserSystem> {
        None
    }

    /// Looks up a schema.
    fn schema(&self, oid: u32) -> Option<Arc<Schema>> {
        builtin::schema(oid).or_else(|| by_oid(self, oid))
    }
    /// Returns true if `namespace` stands for an [alias schema](aliases), and not for a real one.
    fn is_alias_schema(&self, namespace: u32) -> bool {
        oids::is_user_defined(namespace) && self.schema(namespace).is_none()
    }
    /// Looks up an [alias schema](aliases) by its name.
    fn alias_schema_named(&self, name: &str) -> Option<Arc<Schema>> {
        let oid = aliases::id_of_schema(name).filter(|id| self.is_alias_schema(*id))?;
        Some(Arc::new(Schema { oid, name: aliases::schema_name(oid) }))
    }
    /// Looks up a schema by its real name. `pg_temp` and `$user` are the caller's to replace.
    fn schema_named(&self, name: &str) -> Option<Arc<Schema>> {
        builtin::schema_named(name).or_else(|| self.alias_schema_named(name)).or_else(|| by_name(self, 0, name).pop())
    }
    /// Returns the oids of the schemas of a search path that exist, after `pg_catalog` unless the path has it.
    fn search_path(&self, schemas: &[String]) -> Vec<u32> {
        let mut path = Vec::from_iter(schemas.iter().filter_map(|name| Some(self.schema_named(name)?.oid)));
        if !path.contains(&oids::PG_CATALOG) {
            path.insert(0, oids::PG_CATALOG);
        }
        path
    }

    /// Looks up a type.
    fn type_of(&self, oid: u32) -> Option<Arc<Type>> {
        builtin::type_of(oid).or_else(|| by_oid(self, oid))
    }
    /// Looks up a type by name. An array type yields its name to another type.
    fn type_named(&self, namespace: u32, name: &str) -> Option<Arc<Type>> {
        builtin::type_named(namespace, name).or_else(|| {
            let mut found: Vec<Arc<Type>> = by_name(self, namespace, name);
            found.sort_by_key(|row| !row.is_array());
            let of_element = || {
                let definitions = self.definitions(Key::Name(PG_TYPE, namespace, name.strip_prefix('_')?));
                select(&definitions, |row: &Type| row.qualified_name() == (namespace, name)).pop()
            };
            found.pop().or_else(of_element)
        })
    }
    /// Returns the type and modifier below all domains. Another type is returned unchanged.
    fn base_type(&self, mut oid: u32, mut typmod: i32) -> (u32, i32) {
        while let Some(row) = self.type_of(oid)
            && let Some(domain) = row.domain()
        {
            oid = domain.base;
            typmod = domain.typmod;
        }
        (oid, typmod)
    }
    /// Returns the relation that has the fields of a composite type, or of a domain over one.
    fn fields(&self, type_oid: u32) -> Option<Arc<Relation>> {
        self.relation(self.type_of(self.base_type(type_oid, -1).0)?.relation()?)
    }
    /// Looks up the cast between exactly these types.
    fn cast(&self, source: u32, target: u32) -> Option<Cast> {
        builtin::cast(source, target).or_else(|| super::extension_types::cast(self, source, target)).or_else(|| {
            let matches = |cast: &Cast| (cast.source, cast.target) == (source, target);
            select(&self.definitions(Key::Cast(source, target)), matches).pop().map(|cast| *cast)
        })
    }

    /// Looks up a function, procedure or aggregate.
    fn function(&self, oid: u32) -> Option<Arc<Function>> {
        builtin::function(oid).or_else(|| by_oid(self, oid))
    }
    /// Returns the overloads of a name.
    fn functions_named(&self, namespace: u32, name: &str) -> Vec<Arc<Function>> {
        let mut found = builtin::functions_named(namespace, name);
        found.extend(by_name(self, namespace, name));
        found
    }
    /// Looks up an aggregate by the oid of its function.
    fn aggregate(&self, oid: u32) -> Option<Arc<Aggregate>> {
        builtin::aggregate(oid).or_else(|| by_oid(self, oid))
    }

    /// Looks up an operator.
    fn operator(&self, oid: u32) -> Option<Arc<Operator>> {
        builtin::operator(oid).or_else(|| by_oid(self, oid))
    }
    /// Returns the operators with a symbol, including shells.
    fn operators_named(&self, namespace: u32, name: &str) -> Vec<Arc<Operator>> {
        let mut found = builtin::operators_named(namespace, name);
        found.extend(by_name(self, namespace, name));
        found
    }
    /// Looks up the operator with a symbol for exactly these types. `left` is 0 for a prefix operator.
    fn operator_for(&self, namespace: u32, name: &str, left: u32, right: u32) -> Option<Arc<Operator>> {
        builtin::operator_for(namespace, name, left, right).or_else(|| {
            by_name::<Operator>(self, namespace, name).into_iter().find(|row| (row.left, row.right) == (left, right))
        })
    }
    /// Looks up an operator class.
    fn operator_class(&self, oid: u32) -> Option<Arc<OperatorClass>> {
        builtin::operator_class(oid).or_else(|| by_oid(self, oid))
    }
    /// Looks up an operator class of an access method by name.
    fn operator_class_named(&self, method: u32, namespace: u32, name: &str) -> Option<Arc<OperatorClass>> {
        let user = || by_name::<OperatorClass>(self, namespace, name).into_iter().find(|row| row.method == method);
        builtin::operator_class_named(method, namespace, name).or_else(user)
    }
    /// Returns the default operator class of an access method whose input type is exactly this one.
    fn default_class(&self, method: u32, input_type: u32) -> Option<Arc<OperatorClass>> {
        builtin::default_class(method, input_type).or_else(|| {
            let matches = |row: &OperatorClass| row.is_default && (row.method, row.input_type) == (method, input_type);
            select(&self.definitions(Key::Classes(input_type)), matches).pop()
        })
    }
    /// Looks up an operator family.
    fn operator_family(&self, oid: u32) -> Option<Arc<OperatorFamily>> {
        builtin::operator_family(oid).or_else(|| by_oid(self, oid))
    }
    /// Looks up an operator family of an access method by name.
    fn operator_family_named(&self, method: u32, namespace: u32, name: &str) -> Option<Arc<OperatorFamily>> {
        let user = || by_name::<OperatorFamily>(self, namespace, name).into_iter().find(|row| row.method == method);
        builtin::operator_family_named(method, namespace, name).or_else(user)
    }
    /// Returns the operators of a family.
    fn family_operators(&self, family: u32) -> Vec<FamilyOperator> {
        let user = select(&self.definitions(Key::Family(family)), |row: &FamilyOperator| row.family == family);
        builtin::family_operators(family).iter().copied().chain(user.iter().map(|row| **row)).collect()
    }
    /// Returns the oid of a family's search operator for two types and a strategy.
    fn family_operator(&self, family: u32, left: u32, right: u32, strategy: i16) -> Option<u32> {
        let find = |rows: &[FamilyOperator]| {
            let wanted = (left, right, strategy, 0);
            Some(rows.iter().find(|row| (row.left, row.right, row.strategy, row.sort_family) == wanted)?.operator)
        };
        find(builtin::family_operators(family)).or_else(|| find(&self.family_operators(family)))
    }
    /// Returns the support functions of a family.
    fn family_functions(&self, family: u32) -> Vec<FamilyFunction> {
        let user = select(&self.definitions(Key::Family(family)), |row: &FamilyFunction| row.family == family);
        builtin::family_functions(family).iter().copied().chain(user.iter().map(|row| **row)).collect()
    }
    /// Returns the memberships of an operator in families, the built-in ones first.
    fn memberships(&self, operator: u32) -> Vec<FamilyOperator> {
        let definitions = self.definitions(Key::Memberships(operator));
        let user = select(&definitions, |row: &FamilyOperator| row.operator == operator);
        let predefined =
            builtin::memberships(operator).iter().copied().chain(super::extension_types::memberships(self, operator));
        predefined.chain(user.iter().map(|row| **row)).collect()
    }

    /// Looks up a collation.
    fn collation(&self, oid: u32) -> Option<Arc<Collation>> {
        if oid == collation::DEFAULT {
            return Some(self.default_collation());
        }
        builtin::collation(oid).or_else(|| by_oid(self, oid))
    }
    /// Looks up a collation by name.
    fn collation_named(&self, namespace: u32, name: &str) -> Option<Arc<Collation>> {
        if (namespace, name) == (oids::PG_CATALOG, "default") {
            return Some(self.default_collation());
        }
        builtin::collation_named(namespace, name).or_else(|| by_name(self, namespace, name).pop())
    }

    /// Looks up a relation.
    fn relation(&self, oid: u32) -> Option<Arc<Relation>> {
        builtin::relation(oid).or_else(|| by_oid(self, oid))
    }
    /// Looks up a relation by name. The internal views of materialized views and policies are found only by oid.
    fn relation_named(&self, namespace: u32, name: &str) -> Option<Arc<Relation>> {
        builtin::relation_named(namespace, name).or_else(|| by_name(self, namespace, name).pop())
    }
    /// Returns the rules of a relation that fire in the session, ordered by name.
    fn rules(&self, relation: u32) -> Vec<Arc<Rule>> {
        let definitions = self.definitions(Key::Relation(Rule::CLASS, relation));
        let mut rules = select(&definitions, |rule: &Rule| rule.relation == relation);
        rules.sort_by(|a, b| a.name.cmp(&b.name));
        rules
    }
    /// Returns the triggers that were created on a relation, ordered by name.
    fn triggers(&self, relation: u32) -> Vec<Arc<Trigger>> {
        let definitions = self.definitions(Key::Relation(Trigger::CLASS, relation));
        let mut triggers = select(&definitions, |trigger: &Trigger| trigger.relation == relation);
        triggers.sort_by(|a, b| a.name.cmp(&b.name));
        triggers
    }

    /// Looks up a text search configuration.
    fn text_search_configuration(&self, oid: u32) -> Option<Arc<TextSearchConfiguration>> {
        builtin::text_search().get(oid).cloned().or_else(|| by_oid(self, oid))
    }
    /// Looks up a text search configuration by name.
    fn text_search_configuration_named(&self, namespace: u32, name: &str) -> Option<Arc<TextSearchConfiguration>> {
        text_search_named(self, namespace, name)
    }
    /// Looks up a text search dictionary.
    fn text_search_dictionary(&self, oid: u32) -> Option<Arc<TextSearchDictionary>> {
        builtin::text_search().get(oid).cloned().or_else(|| by_oid(self, oid))
    }
    /// Looks up a text search dictionary by name.
    fn text_search_dictionary_named(&self, namespace: u32, name: &str) -> Option<Arc<TextSearchDictionary>> {
        text_search_named(self, namespace, name)
    }
    /// Looks up a text search template.
    fn text_search_template(&self, oid: u32) -> Option<Arc<TextSearchTemplate>> {
        builtin::text_search().get(oid).cloned().or_else(|| by_oid(self, oid))
    }
    /// Looks up a text search template by name.
    fn text_search_template_named(&self, namespace: u32, name: &str) -> Option<Arc<TextSearchTemplate>> {
        text_search_named(self, namespace, name)
    }
}

impl dyn Catalog + '_ {
    /// Looks up a user-defined row of any kind, such as a [`Rule`] or a [`Trigger`].
    pub fn user_row<R: CatalogRow>(&self, oid: u32) -> Option<Arc<R>> {
        by_oid(self, oid)
    }

    /// Returns the user-defined rows of one kind with a name.
    pub fn user_rows_named<R: CatalogRow>(&self, namespace: u32, name: &str) -> Vec<Arc<R>> {
        by_name(self, namespace, name)
    }

    /// Returns all user-defined rows of one kind. This loads every object that may have one.
    pub fn user_rows<R: CatalogRow>(&self) -> Vec<Arc<R>> {
        select(&self.definitions(Key::All(R::CLASS)), |_| true)
    }
}

fn select<R: CatalogRow>(definitions: &[Arc<Definition>], matches: impl Fn(&R) -> bool) -> Vec<Arc<R>> {
    definitions.iter().flat_map(|definition| definition.all::<R>()).filter(|row| matches(row)).cloned().collect()
}

fn by_oid<R: CatalogRow>(catalog: &(impl Catalog + ?Sized), oid: u32) -> Option<Arc<R>> {
    catalog.definition(oid)?.get(oid).cloned()
}

fn by_name<R: CatalogRow>(catalog: &(impl Catalog + ?Sized), namespace: u32, name: &str) -> Vec<Arc<R>> {
    if !catalog.is_alias_schema(namespace) {
        let definitions = catalog.definitions(Key::Name(R::CLASS, namespace, name));
        return select(&definitions, |row: &R| row.qualified_name() == (namespace, name));
    }

    // An alias schema has an object's routines, operators, classes and collation. The last is found under any name.
    let definition = catalog.is_object(namespace).then(|| catalog.definition(namespace)).flatten();
    match R::CLASS {
        Collation::CLASS => select(definition.as_slice(), |_| true),
        Function::CLASS | Operator::CLASS | OperatorClass::CLASS => {
            select(definition.as_slice(), |row: &R| row.qualified_name().1 == name)
        }
        _ => Vec::new(),
    }
}

fn text_search_named<R: CatalogRow>(catalog: &(impl Catalog + ?Sized), namespace: u32, name: &str) -> Option<Arc<R>> {
    let builtin = builtin::text_search().all::<R>().find(|row| row.qualified_name() == (namespace, name));
    builtin.cloned().or_else(|| by_name(catalog, namespace, name).pop())
}
