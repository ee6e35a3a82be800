//! `Entity`: one type for every catalog object or part of one. An [`Address`] identifies it, as in PostgreSQL. Pure
//! logic, without I/O.
//!
//! COMMENT, [dependencies](crate::dependency), DROP and their messages work only with addresses.

use std::collections::BTreeSet;

use pg::{
    ObjectKind,
    catalog::{
        PG_ATTRDEF, PG_CLASS, PG_CONSTRAINT, PG_EVENT_TRIGGER, PG_EXTENSION, PG_NAMESPACE, PG_POLICY, PG_PUBLICATION,
        PG_PUBLICATION_NAMESPACE, PG_PUBLICATION_REL, PG_SUBSCRIPTION, PG_TYPE, Part,
    },
};

use crate::{
    Address, CatalogSnapshot, Object, ObjectDescriptor, Sequence, Table, TableDescriptor,
    access::{Class, Securable},
    error::{SqlResult, sql_error},
    name::quoted,
    oids,
    role::protection::Policy,
};

/// The catalog object, or the part of one, that an address refers to.
#[derive(Clone, Copy, Debug)]
pub enum Entity<'a> {
    /// A schema, by name.
    Schema(&'a str),
    /// A table or a materialized view.
    Table(&'a Table),
    /// The composite type of a table's rows, or the array type of that type.
    RowType(&'a Table),
    /// The table's column at this position.
    Column(&'a Table, usize),
    /// The default or the generation expression of the table's column at this position.
    Default(&'a Table, usize),
    /// The table's index with this name.
    Index(&'a Table, &'a str),
    /// The table's constraint with this name.
    Constraint(&'a Table, &'a str),
    /// A row security policy of the table.
    Policy(&'a Table, &'a Policy),
    /// A sequence (CREATE SEQUENCE).
    Sequence(&'a Sequence),
    /// Any other object, such as a view, type or function, or a part of one.
    Object(&'a Object),
}

impl<'a> Entity<'a> {
    /// Returns the table that the entity is, or is a part of.
    pub fn table(self) -> Option<&'a Table> {
        match self {
            Entity::Table(table)
            | Entity::RowType(table)
            | Entity::Column(table, _)
            | Entity::Default(table, _)
            | Entity::Index(table, _)
            | Entity::Constraint(table, _)
            | Entity::Policy(table, _) => Some(table),
            Entity::Schema(_) | Entity::Sequence(_) | Entity::Object(_) => None,
        }
    }
}

impl TableDescriptor {
    /// The table's address.
    pub fn address(&self) -> Address {
        Address::relation(self.id)
    }

    /// The address of the column at a position.
    pub fn column_address(&self, at: usize) -> Address {
        Address { column: self.columns[at].id, ..self.address() }
    }

    /// The address of the constraint with a name.
    pub fn constraint_address(&self, name: &str) -> Option<Address> {
        oids::constraints(self)
            .find(|(_, candidate)| *candidate == name)
            .map(|(oid, _)| Address::new(PG_CONSTRAINT, oid))
    }
}

impl ObjectDescriptor {
    /// Returns the address of an object that has no [SQL definition](ObjectKind::has_sql_definition).
    pub fn own_address(&self) -> Option<Address> {
        let class = match self.kind {
            ObjectKind::Publication => PG_PUBLICATION,
            ObjectKind::PublishedTable => PG_PUBLICATION_REL,
            ObjectKind::PublishedSchema => PG_PUBLICATION_NAMESPACE,
            ObjectKind::EventTrigger => PG_EVENT_TRIGGER,
            ObjectKind::Subscription => PG_SUBSCRIPTION,
            _ => return None,
        };
        Some(Address::new(class, self.id))
    }
}

impl CatalogSnapshot {
    /// Resolves an address. Returns `None` for an unknown address, and for built-in objects except the initial schema.
    pub fn entity(&self, address: Address) -> Option<Entity<'_>> {
        let Address { class, oid, column } = address;
        if let Some(object) = self.object_with(oid) {
            return Some(if class == PG_NAMESPACE { Entity::Schema(&object.name) } else { Entity::Object(object) });
        }

        let position = |table: &Table, id: u32| table.columns.iter().position(|column| column.id == id);
        let has_oid = |(candidate, _): &(u32, &String)| *candidate == oid;
        match (class, self.table_with(oid)) {
            (PG_NAMESPACE, _) if oid == oids::PUBLIC_NAMESPACE => self.initial_schema().map(Entity::Schema),
            (PG_ATTRDEF, _) => {
                let (table, id) = oids::column_of_default(self, oid)?;
                Some(Entity::Default(table, position(table, id)?))
            }
            (PG_POLICY, Some(table)) => {
                Some(Entity::Policy(table, self.policies_of(table.id).iter().find(|policy| policy.id == oid)?))
            }
            (PG_TYPE, Some(table)) if table.has_row_type(oid) => Some(Entity::RowType(table)),
            (PG_CONSTRAINT, Some(_)) if let Some(constraint) = self.partition_constraint_with(oid) => {
                Some(Entity::Constraint(constraint.child, constraint.name))
            }
            (PG_CONSTRAINT, Some(table)) => Some(Entity::Constraint(table, oids::constraints(table).find(has_oid)?.1)),
            (PG_CLASS, Some(table)) if column != 0 => {
                Some(Entity::Column(table, position(table, column).filter(|_| oid == table.id)?))
            }
            (PG_CLASS, Some(table)) if address == table.address() => Some(Entity::Table(table)),
            (PG_CLASS, Some(table)) => Some(Entity::Index(table, oids::indexes(table).find(has_oid)?.1)),
            (PG_CLASS, None) => self.sequence(oid).map(Entity::Sequence),
            _ => None,
        }
    }

    /// Looks up a publication, a subscription or an event trigger. Fails with 42704 if there is none.
    pub fn unqualified(&self, class: Class, name: &str) -> SqlResult<&Object> {
        let kind = match class {
            Class::Publication => ObjectKind::Publication,
            Class::Subscription => ObjectKind::Subscription,
            _ => ObjectKind::EventTrigger,
        };
        let missing = || sql_error!(UNDEFINED_OBJECT, "{} \"{name}\" does not exist", class.noun());
        self.named(kind, "", name).ok_or_else(missing)
    }

    /// The ids of the tables, sequences and objects in a schema.
    pub fn members_of(&self, schema: &str) -> Vec<u32> {
        let is_member = |id: &u32| {
            let Some(object) = self.object(*id) else {
                return self.by_id(*id).is_some_and(|table| table.schema == schema)
                    || self.sequence(*id).is_some_and(|sequence| sequence.schema == schema);
            };
            let has_owner = Securable::object(object).is_some_and(|securable| securable.class != Class::Schema);
            object.schema == schema && (has_owner || object.kind == ObjectKind::PublishedSchema)
        };
        let ids = BTreeSet::from_iter(self.ids_in_schema(schema).filter(is_member));
        ids.into_iter().collect()
    }

    /// Returns the object addresses (class and oid, as in `pg_depend`) of the table, sequence or object with this id.
    pub fn addresses(&self, id: u32) -> SqlResult<Vec<Address>> {
        if let Some(address) = self.object(id).and_then(|object| object.own_address()) {
            return Ok(vec![address]);
        }

        Ok(match self.object(id).map(|object| object.kind) {
            None => vec![Address::relation(id)],
            Some(ObjectKind::View) => vec![Address::relation(id)],
            Some(ObjectKind::Schema) if self.initial_schema_record().is_some_and(|record| record.id == id) => {
                vec![Address::new(PG_NAMESPACE, oids::PUBLIC_NAMESPACE)]
            }
            Some(ObjectKind::Schema) => vec![Address::new(PG_NAMESPACE, id)],
            Some(ObjectKind::Extension) => vec![Address::new(PG_EXTENSION, id)],
            Some(kind) => main_addresses(kind, &*self.definition_or_outline(id)?),
        })
    }

    /// Returns the addresses (class and oid, as in `pg_depend`) of a user-defined object that has an owner.
    pub fn addresses_of(&self, object: &Securable) -> SqlResult<Vec<Address>> {
        match (object.class, self.table_with(object.oid), self.object_with(object.oid)) {
            (Class::Schema, ..) => Ok(vec![Address::new(PG_NAMESPACE, object.oid)]),
            (Class::Index, Some(table), _) => {
                let indexes = oids::indexes(table).filter(|(_, name)| **name == object.name);
                Ok(indexes.map(|(oid, _)| Address::relation(oid)).collect())
            }
            (.., Some(owner)) => self.addresses(owner.id),
            _ => Ok(vec![Address::relation(object.oid)]),
        }
    }

    /// Returns the object that a user must own in order to alter `entity`: the entity itself, or the relation that it
    /// is part of.
    pub fn holder(&self, entity: Entity<'_>) -> SqlResult<Option<Securable>> {
        Ok(match entity {
            Entity::Schema(name) => Some(self.securable_schema(name)?),
            Entity::Index(table, name) => Some(Securable::index(table, name)),
            Entity::Sequence(sequence) => Some(Securable::sequence(sequence)),
            Entity::Object(object) if matches!(object.kind, ObjectKind::Trigger | ObjectKind::Rule) => {
                let definition = self.definition_or_outline(object.id)?;
                let of_trigger = definition.first::<pg::catalog::Trigger>().map(|trigger| trigger.relation);
                let relation = of_trigger.or(definition.first::<pg::catalog::Rule>().map(|rule| rule.relation));
                relation.and_then(|oid| self.securable(oid))
            }
            Entity::Object(object) if object.kind == ObjectKind::Cast => {
                self.definition_of(object.id)?.first().map(|cast| self.holder_of_cast(cast)).transpose()?
            }
            Entity::Object(object) => Securable::object(object),
            part => part.table().map(|table| Securable::table(table)),
        })
    }

    /// Returns the source type or the target type of a cast, whichever the user owns. Fails with 42501 if neither.
    pub fn holder_of_cast(&self, cast: &pg::catalog::Cast) -> SqlResult<Securable> {
        let types = [cast.source, cast.target];
        types.iter().filter_map(|oid| self.securable(*oid)).find(|found| self.check_owner(found).is_ok()).ok_or_else(
            || {
                let [source, target] = types.map(|oid| self.shown_type(oid));
                crate::access::denied(format!("must be owner of type {source} or type {target}"))
            },
        )
    }

    /// A relation's name, with its schema unless the search path finds the relation.
    pub fn shown_relation(&self, schema: &str, name: &str) -> String {
        match self.searched().schemas().find(|searched| self.has_relation(searched, name)) {
            Some(found) if found == schema => quoted(name),
            _ => format!("{}.{}", quoted(schema), quoted(name)),
        }
    }

    /// Describes an entity in the wording of PostgreSQL's messages, such as "column a of table t".
    pub fn described(&self, address: Address) -> String {
        let relation = |table: &Table| self.shown_relation(&table.schema, &table.name);
        let whole = |table: &Table| format!("{} {}", Securable::table(table).class.noun(), relation(table));
        let column = |table: &Table, at: usize| format!("column {} of {}", table.columns[at].name, whole(table));

        match self.entity(address) {
            None => format!("object {}", address.oid),
            Some(Entity::Schema(name)) => format!("schema {name}"),
            Some(Entity::Table(table)) => whole(table),
            Some(Entity::RowType(table)) => {
                let is_array = address.oid != table.row_type();
                format!("type {}{}", relation(table), if is_array { "[]" } else { "" })
            }
            Some(Entity::Column(table, at)) => column(table, at),
            Some(Entity::Default(table, at)) => format!("default value for {}", column(table, at)),
            Some(Entity::Index(table, name)) => format!("index {}", self.shown_relation(&table.schema, name)),
            Some(Entity::Constraint(table, name)) => format!("constraint {name} on {}", whole(table)),
            Some(Entity::Policy(table, policy)) => format!("policy {} on {}", policy.name, whole(table)),
            Some(Entity::Sequence(sequence)) => {
                format!("sequence {}", self.shown_relation(&sequence.schema, &sequence.name))
            }
            Some(Entity::Object(object)) => self.describe_object(object, address),
        }
    }

    fn describe_object(&self, object: &Object, address: Address) -> String {
        let view = || format!("view {}", self.shown_relation(&object.schema, &object.name));
        match (object.kind, object.rule_of) {
            (ObjectKind::Query, Some(table)) => {
                format!("rule _RETURN on {}", self.described(Address::relation(table)))
            }
            (ObjectKind::View, _) if address.oid == object.part_oid(&Part::Rule) => {
                format!("rule _RETURN on {}", view())
            }
            (ObjectKind::View, _) if address == Address::relation(object.id) => view(),
            (ObjectKind::Extension, _) => format!("extension {}", object.name),
            (ObjectKind::EventTrigger, _) => format!("event trigger {}", object.name),
            (ObjectKind::Subscription, _) => format!("subscription {}", object.name),
            (ObjectKind::Publication, _) => format!("publication {}", object.name),
            (ObjectKind::PublishedTable | ObjectKind::PublishedSchema, _) => {
                let table = object.tables.first().map(|id| self.described(Address::relation(*id)));
                let publication =
                    object.objects.first().and_then(|id| self.object(*id)).map_or("", |object| &object.name);
                let member = table.unwrap_or_else(|| format!("schema {}", object.schema));
                format!("publication of {member} in publication {publication}")
            }
            _ => self.described_row(address).unwrap_or_else(|| format!("object {}", object.name)),
        }
    }
}

/// Returns the addresses of an object's rows, but for those that are only parts of another, such as an array type.
fn main_addresses(kind: ObjectKind, definition: &pg::catalog::Definition) -> Vec<Address> {
    use pg::catalog::Row;
    let is_main = |row: &&Row| match row {
        Row::Type(row) => kind == ObjectKind::Type && !row.is_array() && row.multirange_of().is_none(),
        Row::Relation(_) => kind != ObjectKind::Type,
        Row::Function(_) => kind == ObjectKind::Function,
        Row::Operator(row) => kind == ObjectKind::Operator && row.function != 0,
        Row::Cast(_) => kind == ObjectKind::Cast,
        Row::OperatorClass(_) | Row::OperatorFamily(_) => kind.is_class_or_family(),
        Row::Aggregate(_) | Row::FamilyOperator(_) | Row::FamilyFunction(_) | Row::Comment(_) => false,
        _ => true,
    };
    definition.rows.iter().filter(is_main).map(Row::address).collect()
}
