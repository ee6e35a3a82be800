//! Outlines, which stand for definitions that cannot be read, so that such an object fails only itself.
//!
//! An outline has the rows that follow from the descriptor alone. So the object is listed, keeps its name from others,
//! and can be dropped or replaced. Its SQL is the error, which every use and every `pg_get_…` function raises. So
//! pg_dump fails on the object instead of leaving it out.

use std::sync::Arc;

use pg::{
    ObjectKind,
    catalog::{
        Definition, Domain, Function, FunctionKind, Part, Relation, Rule, RuleEvent, Statistics, StoredSql, Trigger,
        Type, TypeKind, View,
    },
};

use super::relation;
use crate::{
    CatalogSnapshot, ObjectDescriptor,
    access::{Class, Securable},
    error::{SqlError, SqlResult, outside},
    oids,
};

impl CatalogSnapshot {
    /// Like [`Self::definition_of`], with an outline for an unreadable view, function, type, trigger, rule or
    /// statistics object.
    pub fn definition_or_outline(&self, id: u32) -> SqlResult<Arc<Definition>> {
        let cause = match self.definition_of(id) {
            Ok(definition) => return Ok(definition),
            Err(cause) => cause,
        };
        let Some(object) = self.object(id) else { return Err(cause) };

        let message = format!("the definition of \"{}\" cannot be read", object.name);
        let error = SqlError::new(cause.sqlstate, message)
            .with_detail(cause.message.clone())
            .with_hint("Drop the object, and create it again.");
        let sql = StoredSql::unreadable(outside(error.clone()));
        self.outline(object, sql).map(Arc::new).ok_or(error)
    }

    fn outline(&self, object: &ObjectDescriptor, sql: StoredSql) -> Option<Definition> {
        let oid = object.id;
        let name = object.name.clone();
        let namespace = oids::schema_of(self, &object.schema);

        let mut definition = Definition::new(object.id);
        match object.kind {
            ObjectKind::View | ObjectKind::Query | ObjectKind::Condition => {
                definition = relation::view_outline(self, object);
                let view = definition.get_mut::<Relation>(oid)?;
                view.view = Some(View { rule: object.part_oid(&Part::Rule), query: sql });
            }
            ObjectKind::Function => {
                let is_procedure = Securable::object(object)?.class == Class::Procedure;
                let kind = if is_procedure { FunctionKind::Procedure } else { FunctionKind::Function };
                let function = Function { oid, name, namespace, kind, sql_body: Some(sql), ..Function::default() };
                definition.push(Function { language: pg::oids::SQL, result: pg::oid::VOID, ..function });
            }
            // Of all types only a domain has SQL of its own.
            ObjectKind::Type => {
                let domain = Domain { base: pg::oid::UNKNOWN, typmod: -1, default: Some(sql), ..Domain::default() };
                let type_oid = object.parts.get(&Part::RowType).unwrap_or(oid);
                let row = Type::new(type_oid, namespace, &name, TypeKind::Domain(domain));
                definition.push_with_array(Type { array: object.part_oid(&Part::Array), ..row });
            }
            ObjectKind::Trigger => {
                let relation = self.relation_of_part(object)?;
                let trigger = Trigger { oid, name, relation, condition: Some(sql), ..Trigger::default() };
                definition.push(Trigger { enabled: b'O', enabled_in_partitions: b'O', ..trigger });
            }
            ObjectKind::Rule => definition.push(Rule {
                oid,
                name,
                relation: self.relation_of_part(object)?,
                event: RuleEvent::Insert,
                is_instead: false,
                enabled: b'O',
                condition: None,
                actions: vec![sql],
            }),
            ObjectKind::Statistics => {
                let relation = *object.tables.first()?;
                let expressions = vec![sql];
                definition.push(Statistics { oid, name, namespace, relation, expressions, ..Statistics::default() });
            }
            _ => return None,
        }

        definition.parts = object.parts.clone();
        Some(definition)
    }

    /// Returns the oid of the table or view of a trigger or a rule. A view is the first one that it depends on.
    fn relation_of_part(&self, part: &ObjectDescriptor) -> Option<u32> {
        if let Some(table) = part.rule_of {
            return Some(table);
        }
        let mut objects = part.objects.iter().filter_map(|id| self.object(*id));
        objects.find(|object| object.kind == ObjectKind::View).map(|view| view.id)
    }
}
