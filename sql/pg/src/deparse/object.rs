//! Regenerates an object's stored statements by deparsing. This is the fallback when a schema change cannot be applied
//! by [rewriting the names](crate::analyze::binding) in their text.

use rupg_catalog::{RangePart, RelKind};
use rupg_common::{Error, Result};

use crate::{
    Address, AnalyzerCatalog, DefinitionFunction, Object, ObjectKind, SessionSnapshot,
    analyze::objects::dependencies::{PG_CLASS, PG_CONSTRAINT, PG_OPERATOR, PG_PROC, PG_TRIGGER, PG_TYPE},
    catalog::{aliases, types},
    deparse::domains::DomainChange,
    oids::{self, object_of},
    parse::parsed::{not_yet, qualified_name, quoted},
    runtime::Runtime,
};

impl AnalyzerCatalog {
    /// Regenerates the DDL statements that define object `id` after a schema change, with fully qualified names.
    ///
    /// `self` is the catalog before the change and `now` the one after it. `stored` holds the object's previous
    /// statements. Fails with 0A000 for an aggregate or a rule.
    pub fn restated(&self, id: u32, stored: &[String], now: &AnalyzerCatalog) -> Result<Vec<String>> {
        let found = self.object(id).ok_or_else(|| Error::internal(format!("object {id} has gone")))?;
        let aliased = now.deparsing_aliases(Some(id))?;
        let statements = match (found.kind, now.oid_of_object(id)) {
            (ObjectKind::View, Some(oid)) => self.view_statements(oid, &aliased)?,
            (ObjectKind::Trigger, Some(oid)) => aliased.trigger_statements(oid)?,
            (ObjectKind::Function, Some(oid))
                if now.catalog().function(oid).is_some_and(|function| function.kind != b'a') =>
            {
                // Deparsing analyses a RETURN or BEGIN ATOMIC body again, and fails if a name in it no longer resolves
                // after the schema change. Such a change is reported as unsupported below.
                aliased.shown(DefinitionFunction::Function, oid, &[], false).ok().flatten().map(|text| vec![text])
            }
            (ObjectKind::Operator, _) => Some(now.operators_of(id)?),
            (ObjectKind::Type, _) => aliased.type_statement(id)?.map(|text| vec![text]),
            (kind, _) if kind.has_generated_definition() => Some(now.generated_statements(id)?),
            _ => None,
        };
        let statements =
            statements.ok_or_else(|| not_yet(&format!("such a change of what {} is made of", found.name)))?;
        let marked = statements.into_iter().map(|text| aliases::with_markers_of(text, &stored.join("\n")));
        Ok(marked.chain(now.not_valid_statements(id)).chain(now.comment_statements(id)).collect())
    }

    /// Returns the COMMENT statements for object `id`, including those on its columns.
    pub(crate) fn comment_statements(&self, id: u32) -> Vec<String> {
        let own_comments = self.comments().filter(|(address, _)| object_of(address.oid) == Some(id));
        own_comments.filter_map(|(address, text)| self.comment_statement(address, text)).collect()
    }

    fn view_statements(&self, oid: u32, now: &AnalyzerCatalog) -> Result<Option<Vec<String>>> {
        let (Some(view), Some(name)) = (now.catalog().relation(oid), now.object_name(Address::relation(oid), &[]))
        else {
            return Ok(None);
        };
        let Some(query) = self.deparse_view_query(oid, now, &SessionSnapshot::without_path())? else { return Ok(None) };
        let options =
            if view.options.is_empty() { String::new() } else { format!(" WITH ({})", view.options.join(", ")) };
        let mut statements = vec![format!("CREATE VIEW {name}{options} AS {query}")];
        for default in now.catalog().defaults().filter(|default| default.relation == oid) {
            let column = view.column(default.column).map(|column| quoted(&column.name)).unwrap_or_default();
            let default_text = now.deparse_expression(&default.expr, oid, &[])?.plain;
            statements.push(format!("ALTER VIEW {name} ALTER COLUMN {column} SET DEFAULT {default_text}"));
        }
        Ok(Some(statements))
    }

    fn trigger_statements(&self, oid: u32) -> Result<Option<Vec<String>>> {
        let (Some(trigger), Some(text)) =
            (self.catalog().trigger(oid), self.shown(DefinitionFunction::Trigger, oid, &[], false)?)
        else {
            return Ok(None);
        };
        let verbs = [(b'D', "DISABLE"), (b'A', "ENABLE ALWAYS"), (b'R', "ENABLE REPLICA")];
        let switch = verbs.into_iter().find(|(letter, _)| *letter == trigger.enabled).and_then(|(_, verb)| {
            let table = self.object_name(Address::relation(trigger.relation), &[])?;
            Some(format!("ALTER TABLE {table} {verb} TRIGGER {}", quoted(&trigger.name)))
        });
        Ok(Some(std::iter::once(text).chain(switch).collect()))
    }

    /// Deparses the CREATE statement of a type. Returns `None` for an enum, which depends on no other object, and for a
    /// range type with a canonical or `subtype_diff` function.
    fn type_statement(&self, id: u32) -> Result<Option<String>> {
        let catalog = self.catalog();
        let row = self.addresses(id).first().and_then(|address| catalog.type_by_oid(address.oid));
        let (Some(row), Some(Object { schema, name, .. })) = (row, self.object(id)) else { return Ok(None) };
        let (name, session_snapshot) = (qualified_name(&schema, &name), SessionSnapshot::without_path());
        let typed = |oid: u32, type_mod: i32| match object_of(oid).or(oids::table_of(oid)) {
            Some(_) if type_mod < 0 => self.object_name(Address::new(PG_TYPE, oid), &[]).unwrap_or_default(),
            _ => types::format_with_typmod(oid, type_mod, &Runtime::for_analysis(&session_snapshot, self)),
        };
        let composite = catalog.relation(row.relation).filter(|relation| relation.kind == RelKind::Composite);
        Ok(match (&row.domain, composite, &row.range) {
            (Some(domain), ..) => Some(format!(
                "CREATE DOMAIN {name} {}",
                self.altered_domain(id, &DomainChange::NotNull(domain.not_null))?
            )),
            (_, Some(relation), _) => {
                let attributes = relation.columns.iter().filter(|column| !column.dropped);
                let attributes = attributes
                    .map(|attribute| format!("{} {}", quoted(&attribute.name), typed(attribute.ty, attribute.typmod)));
                Some(format!("CREATE TYPE {name} AS ({})", Vec::from_iter(attributes).join(", ")))
            }
            (.., Some(RangePart::Range(range))) if (range.canonical, range.subdiff) == (0, 0) => {
                let (subtype, multirange) = (typed(range.subtype, -1), typed(range.multirange, -1));
                Some(format!("CREATE TYPE {name} AS RANGE (SUBTYPE = {subtype}, MULTIRANGE_TYPE_NAME = {multirange})"))
            }
            _ => None,
        })
    }

    fn comment_statement(&self, address: Address, text: &str) -> Option<String> {
        let (catalog, name) = (self.catalog(), |address| self.object_name(address, &[]));
        let subject = match address.class {
            PG_CLASS if address.column == 0 => format!("VIEW {}", name(address)?),
            PG_CLASS => {
                let column = catalog.relation(address.oid)?.column(address.column as i16)?;
                format!("COLUMN {}.{}", name(address.whole())?, quoted(&column.name))
            }
            PG_TYPE => format!("TYPE {}", name(address)?),
            PG_PROC => format!("ROUTINE {}", name(address)?),
            PG_OPERATOR => format!("OPERATOR {}", name(address)?),
            PG_CONSTRAINT => {
                let constraint = catalog.constraint(address.oid)?;
                format!(
                    "CONSTRAINT {} ON DOMAIN {}",
                    quoted(&constraint.name),
                    name(Address::new(PG_TYPE, constraint.domain))?
                )
            }
            PG_TRIGGER => {
                let trigger = catalog.trigger(address.oid)?;
                format!("TRIGGER {} ON {}", quoted(&trigger.name), name(Address::relation(trigger.relation))?)
            }
            crate::analyze::objects::dependencies::PG_REWRITE => {
                let rule = catalog.rule(address.oid)?;
                format!("RULE {} ON {}", quoted(&rule.name), name(Address::relation(rule.relation))?)
            }
            _ => self.generated_comment_target(address)?,
        };
        Some(format!("COMMENT ON {subject} IS '{}'", text.replace('\'', "''")))
    }
}
