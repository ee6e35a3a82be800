//! Resolves the names of objects in ALTER, COMMENT, DROP and GRANT to addresses, and writes them for COMMENT.

use std::sync::Arc;

use pg::{
    Address, Error, Result, SessionSnapshot, SqlState,
    ast::{CommentStmt, DropStmt, List, Node, ObjectType as O, RangeVar, TypeName},
    catalog::*,
    oids,
};

use super::{
    aggregate, cast,
    definer::Definer,
    function, operator, operator_class,
    options::{named_type, not_yet, undefined, written_type, wrong_type},
    relation, text_search,
    writer::{Writer, require_row},
};
use crate::{
    Analyzer,
    deparse::identifier,
    syntax::{names, nodes, required},
};

/// Runs `work` with a definer that only resolves names.
fn resolve<T>(
    catalog: &Arc<dyn Catalog>,
    session: &SessionSnapshot,
    work: impl FnOnce(&mut Definer<'_>) -> Result<T>,
) -> Result<T> {
    static NOTHING: std::sync::LazyLock<Vec<pg::ParsedStatement>> =
        std::sync::LazyLock::new(|| pg::parse("SELECT").unwrap_or_default());
    work(&mut Definer::new(Analyzer::new(catalog, session), required(NOTHING.first())?, 0, None))
}

/// Resolves the object that COMMENT, DROP, GRANT or OWNER TO names.
pub fn find(catalog: &Arc<dyn Catalog>, session: &SessionSnapshot, kind: O, name: &Node) -> Result<Address> {
    resolve(catalog, session, |definer| definer.find(kind, name))
}

/// Resolves the names of a DROP of objects other than relations. Also returns the notices of IF EXISTS.
pub fn dropped(
    catalog: &Arc<dyn Catalog>,
    session: &SessionSnapshot,
    drop: &DropStmt,
) -> Result<(Vec<Address>, Vec<Error>)> {
    use SqlState as S;
    const MISSING: [S; 4] = [S::UNDEFINED_OBJECT, S::UNDEFINED_FUNCTION, S::UNDEFINED_SCHEMA, S::UNDEFINED_TABLE];
    resolve(catalog, session, |definer| {
        let mut addresses = Vec::new();
        for name in nodes(&drop.objects) {
            // IF EXISTS does not excuse an unknown access method.
            if let (O::OBJECT_OPCLASS | O::OBJECT_OPFAMILY, Node::List(parts)) = (drop.removeType, name) {
                operator_class::method_named(names(parts).first().unwrap_or(&""))?;
            }
            match definer.find(drop.removeType, name) {
                // A script that drops all that `pg_namespace` or `pg_proc` lists must not fail at these.
                Ok(address) if let Some(object) = flaredb_object(address) => {
                    let message = format!("{object} is part of the database system, skipping");
                    definer.notice(Error::new(S::SUCCESSFUL_COMPLETION, message).as_notice());
                }
                Ok(address) => addresses.push(check_droppable(definer, drop.removeType, name, address)?),
                Err(error) if drop.missing_ok && MISSING.contains(&error.state()) => {
                    let error = missing_object(definer, drop.removeType, name, error);
                    definer.skip_if(true, error)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok((addresses, definer.analyzer.take_notices()))
    })
}

/// Describes the object at `address` if it is the schema `flaredb` or one of its functions.
fn flaredb_object(address: Address) -> Option<String> {
    if address.oid == oids::FLAREDB {
        return Some("schema flaredb".to_owned());
    }

    let function = pg::catalog::builtin::flaredb_functions().find(|function| function.oid == address.oid)?;
    Some(format!("function flaredb.{}", function.name))
}

fn check_droppable(definer: &Definer<'_>, kind: O, name: &Node, address: Address) -> Result<Address> {
    let catalog = definer.catalog();
    let oid = address.oid;
    if let (O::OBJECT_FUNCTION, Node::ObjectWithArgs(name)) = (kind, name)
        && catalog.aggregate(oid).is_some()
    {
        return Err(wrong_type(format!("\"{}\" is an aggregate function", names(&name.objname).join(".")))
            .with_hint("Use DROP AGGREGATE to drop aggregate functions."));
    }

    let holder = catalog.owner_of(oid).and_then(|id| catalog.relation(id));
    if let Some(view) = holder.filter(|view| kind == O::OBJECT_RULE && view.view.is_some()) {
        let name = identifier(&view.name);
        let message = format!("cannot drop rule _RETURN on view {name} because view {name} requires it");
        return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .with_hint(format!("You can drop view {name} instead.")));
    }
    if oid == oids::PUBLIC || oids::is_user_defined(oid) {
        return Ok(address);
    }

    let types = |types: &[u32]| Vec::from_iter(types.iter().map(|oid| definer.analyzer.type_text(*oid))).join(",");
    let description = match address.class {
        PG_TYPE => Some(format!("type {}", types(&[oid]))),
        PG_NAMESPACE if oid == oids::PG_CATALOG => Some("schema pg_catalog".to_owned()),
        PG_PROC => {
            catalog.function(oid).map(|row| format!("function {}({})", identifier(&row.name), types(&row.input_types)))
        }
        PG_OPERATOR => {
            catalog.operator(oid).map(|row| format!("operator {}({})", row.name, types(&[row.left, row.right])))
        }
        _ => None,
    };
    let message = description.map(|name| format!("cannot drop {name} because it is required by the database system"));
    Err(message.map_or_else(
        || not_yet("DROP of this built-in object"),
        |message| Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message),
    ))
}

/// Returns the error whose message DROP … IF EXISTS reports, which spells the names as the statement does.
fn missing_object(definer: &Definer<'_>, kind: O, name: &Node, error: Error) -> Error {
    let types = |list: &List| Vec::from_iter(type_names(list).map(written_type));
    let is_routine = error.state() == SqlState::UNDEFINED_FUNCTION;
    let is_object = error.state() == SqlState::UNDEFINED_OBJECT;
    let description = match (kind, name) {
        (O::OBJECT_OPERATOR, Node::ObjectWithArgs(name)) if is_routine => {
            format!("operator {}", names(&name.objname).join("."))
        }
        (_, Node::ObjectWithArgs(name)) if is_routine => {
            let noun = if kind == O::OBJECT_ROUTINE { "routine" } else { function::noun(kind) };
            format!("{noun} {}({})", names(&name.objname).join("."), types(&name.objargs).join(","))
        }
        (O::OBJECT_CAST, Node::List(list)) if is_object => {
            let mut probe = Analyzer::new(definer.catalog(), definer.analyzer.session);
            if type_names(list).all(|name| probe.type_name(name).is_ok()) {
                format!("cast from type {}", types(list).join(" to type "))
            } else {
                return error;
            }
        }
        (O::OBJECT_COLLATION, Node::List(parts)) if is_object => format!("collation \"{}\"", names(parts).join(".")),
        (O::OBJECT_TRIGGER | O::OBJECT_RULE, Node::List(parts)) if let [relation @ .., last] = &names(parts)[..] => {
            let noun = if kind == O::OBJECT_RULE { "rule" } else { "trigger" };
            match relation {
                _ if is_object => format!("{noun} \"{last}\" for relation \"{}\"", relation.join(".")),
                [.., schema, _] if let Err(error) = definer.namespace(schema) => return error,
                _ => return error,
            }
        }
        _ => return error,
    };
    undefined(format!("{description} does not exist"))
}

/// Returns the type names in a list.
pub(super) fn type_names(list: &List) -> impl Iterator<Item = &TypeName> {
    nodes(list).filter_map(|node| if let Node::TypeName(name) = node { Some(&**name) } else { None })
}

impl Definer<'_> {
    /// Resolves the name of an object of this kind.
    pub(super) fn find(&mut self, kind: O, name: &Node) -> Result<Address> {
        let (class, oid) = match (kind, name) {
            (O::OBJECT_SCHEMA, Node::String(name)) => (PG_NAMESPACE, self.namespace(name)?),
            (O::OBJECT_TYPE | O::OBJECT_DOMAIN, Node::TypeName(name)) => (PG_TYPE, self.find_type(kind, name)?),
            (O::OBJECT_TYPE | O::OBJECT_DOMAIN, Node::List(parts)) => {
                (PG_TYPE, self.find_type(kind, &named_type(parts.clone()))?)
            }
            (O::OBJECT_DOMCONSTRAINT, Node::List(parts))
                if let [Some(Node::TypeName(domain)), Some(Node::String(name))] = &parts[..] =>
            {
                let oid = self.type_oid(domain)?;
                let constraint = self.catalog().type_of(oid).and_then(|row| constraint_named(&row, name));
                let message =
                    || format!("constraint \"{name}\" for domain {} does not exist", self.analyzer.type_text(oid));
                (PG_CONSTRAINT, constraint.ok_or_else(|| undefined(message()))?)
            }
            (O::OBJECT_OPERATOR, Node::ObjectWithArgs(name)) => (PG_OPERATOR, operator::find(self, name)?.oid),
            (_, Node::ObjectWithArgs(name)) => (PG_PROC, function::find(self, kind, name)?.oid),
            (O::OBJECT_CAST, Node::List(types)) => (PG_CAST, cast::find(self, types)?),
            (O::OBJECT_COLLATION, Node::List(parts)) => {
                (PG_COLLATION, self.analyzer.collation_name(&names(parts), None)?)
            }
            (O::OBJECT_OPCLASS | O::OBJECT_OPFAMILY, Node::List(parts))
                if let [method, parts @ ..] = &names(parts)[..] =>
            {
                let method = operator_class::method_named(method)?;
                match kind {
                    O::OBJECT_OPCLASS => (PG_OPCLASS, operator_class::find_class(self, method, parts)?.oid),
                    _ => (PG_OPFAMILY, operator_class::find_family(self, method, parts)?.oid),
                }
            }
            (O::OBJECT_TSCONFIGURATION, Node::List(parts)) => {
                (PG_TS_CONFIG, text_search::find_configuration(self, &names(parts))?.oid)
            }
            (O::OBJECT_TSDICTIONARY, Node::List(parts)) => {
                (PG_TS_DICT, text_search::find_dictionary(self, &names(parts))?)
            }
            (O::OBJECT_TSTEMPLATE, Node::List(parts)) => {
                (PG_TS_TEMPLATE, text_search::find_template(self, &names(parts))?.oid)
            }
            (O::OBJECT_TSPARSER, Node::List(parts)) => (PG_TS_PARSER, text_search::find_parser(self, &names(parts))?),
            (O::OBJECT_COLUMN, Node::List(parts)) if let Some(attribute) = self.find_attribute(&names(parts))? => {
                return Ok(attribute);
            }
            _ => return relation::find(self, kind, name),
        };
        Ok(Address::new(class, oid))
    }

    fn find_type(&mut self, kind: O, name: &TypeName) -> Result<u32> {
        let oid = self.type_oid(name)?;
        if kind == O::OBJECT_DOMAIN && self.catalog().type_of(oid).is_none_or(|row| row.domain().is_none()) {
            return Err(wrong_type(format!("\"{}\" is not a domain", written_type(name))));
        }
        Ok(oid)
    }

    fn composite(&self, schema: Option<&str>, name: &str) -> Option<Arc<Relation>> {
        self.analyzer.find_relation(schema, name).filter(|relation| relation.kind == RelationKind::Composite)
    }

    /// Resolves `type.attribute`. Returns `None` unless the relation is a composite type.
    fn find_attribute(&self, parts: &[&str]) -> Result<Option<Address>> {
        let [above @ .., name, column] = parts else { return Ok(None) };
        let Some(relation) = self.composite(above.last().copied(), name) else { return Ok(None) };
        let message =
            || format!("column \"{column}\" of relation \"{}\" does not exist", parts[..parts.len() - 1].join("."));
        let (_, attribute) =
            relation.column_named(column).ok_or_else(|| Error::new(SqlState::UNDEFINED_COLUMN, message()))?;
        Ok(Some(Address { column: attribute.number as u32, ..Address::relation(relation.oid) }))
    }

    /// Resolves the type of ALTER TYPE with attributes.
    fn altered_composite(&self, name: Option<&RangeVar>) -> Result<u32> {
        let relation = self.analyzer.relation(required(name)?).map_err(|error| error.with_position(None))?;
        match relation.kind {
            RelationKind::Composite => Ok(relation.row_type),
            _ => Err(wrong_type(format!("\"{}\" is not a composite type", relation.name))),
        }
    }

    /// Resolves the type of RENAME or SET SCHEMA, which must not be a part of another object.
    fn moved_type(&mut self, kind: O, name: &Node) -> Result<u32> {
        let oid = self.find(O::OBJECT_TYPE, name)?.oid;
        let row = require_row(self.catalog().type_of(oid))?;
        let shown = self.analyzer.type_text(oid);
        let relation = row.relation().and_then(|relation| self.catalog().relation(relation));
        if kind == O::OBJECT_DOMAIN && row.domain().is_none() {
            Err(wrong_type(format!("{shown} is not a domain")))
        } else if relation.is_some_and(|relation| relation.kind != RelationKind::Composite) {
            Err(wrong_type(format!("{shown} is a table's row type")).with_hint("Use ALTER TABLE instead."))
        } else if row.is_array() {
            let hint = format!(
                "You can alter type {}, which will alter the array type as well.",
                self.analyzer.type_text(row.element)
            );
            Err(wrong_type(format!("cannot alter array type {shown}")).with_hint(hint))
        } else {
            Ok(oid)
        }
    }

    /// Resolves the type of ALTER DOMAIN or of ALTER TYPE with labels. `noun` names the kind that `is_right` accepts.
    fn altered_type(&mut self, name: &List, noun: &str, is_right: fn(&Type) -> bool) -> Result<u32> {
        let oid = self.type_oid(&named_type(name.clone()))?;
        if self.catalog().type_of(oid).is_some_and(|row| is_right(&row)) {
            Ok(oid)
        } else {
            Err(wrong_type(format!("{} is not {noun}", self.analyzer.type_text(oid))))
        }
    }
}

fn constraint_named(row: &Type, name: &str) -> Option<u32> {
    Some(row.domain()?.constraints.iter().find(|constraint| constraint.name == name)?.oid)
}

/// Returns the oid of the row that an ALTER names; `None` if IF EXISTS skips the statement.
pub(super) fn target(definer: &mut Definer<'_>, node: &Node) -> Result<Option<u32>> {
    let is_domain = |row: &Type| row.domain().is_some();
    let named = match node {
        Node::RenameStmt(rename) => rename.object.as_ref().map(|object| (rename.renameType, object)),
        Node::AlterObjectSchemaStmt(alter) => alter.object.as_ref().map(|object| (alter.objectType, object)),
        _ => None,
    };

    definer.target = match (node, named) {
        (_, Some((kind @ (O::OBJECT_TYPE | O::OBJECT_DOMAIN), name))) => definer.moved_type(kind, name)?,
        (_, Some((O::OBJECT_DOMCONSTRAINT, Node::List(name)))) => definer.altered_type(name, "a domain", is_domain)?,
        (_, Some((kind, name))) if kind != O::OBJECT_STATISTIC_EXT => definer.find(kind, name)?.oid,
        (Node::RenameStmt(rename), _) if rename.renameType == O::OBJECT_SCHEMA => {
            definer.namespace(rename.subname.as_deref().unwrap_or_default())?
        }
        (Node::RenameStmt(rename), _)
            if let (O::OBJECT_ATTRIBUTE | O::OBJECT_COLUMN, Some(name)) = (rename.renameType, &rename.relation)
                && let Some(relation) =
                    definer.composite(name.schemaname.as_deref(), name.relname.as_deref().unwrap_or_default()) =>
        {
            relation.row_type
        }
        (Node::RenameStmt(rename), _) if rename.renameType == O::OBJECT_ATTRIBUTE => {
            definer.altered_composite(rename.relation.as_deref())?
        }
        (Node::AlterTableStmt(alter), _) if alter.objtype == O::OBJECT_TYPE => {
            definer.altered_composite(alter.relation.as_deref())?
        }
        (Node::AlterEnumStmt(alter), _) => {
            definer.altered_type(&alter.typeName, "an enum", |row| row.labels().is_some())?
        }
        (Node::AlterDomainStmt(alter), _) => definer.altered_type(&alter.typeName, "a domain", is_domain)?,
        (Node::AlterTypeStmt(_), _) => return Err(not_yet("ALTER TYPE … SET")),
        (Node::AlterFunctionStmt(alter), _) => {
            function::find(definer, alter.objtype, required(alter.func.as_deref())?)?.oid
        }
        (Node::AlterOperatorStmt(alter), _) => {
            let oid = operator::find(definer, required(alter.opername.as_deref())?)?.oid;
            operator::check_changeable(&alter.options).map(|()| oid)?
        }
        (Node::AlterOpFamilyStmt(alter), _) => {
            let method = operator_class::method_named(alter.amname.as_deref().unwrap_or_default())?;
            operator_class::find_family(definer, method, &names(&alter.opfamilyname))?.oid
        }
        (Node::AlterTSConfigurationStmt(alter), _) => {
            text_search::find_configuration(definer, &names(&alter.cfgname))?.oid
        }
        (Node::AlterTSDictionaryStmt(alter), _) => text_search::find_dictionary(definer, &names(&alter.dictname))?,
        // REFRESH VERSION has nothing to do, because each index records the version of its keys.
        (Node::AlterCollationStmt(alter), _) => {
            definer.analyzer.collation_name(&names(&alter.collname), None)?;
            definer.notice(Error::new(SqlState::SUCCESSFUL_COMPLETION, "version has not changed").as_notice());
            return Ok(None);
        }
        _ => return relation::target(definer, node),
    };
    Ok(Some(definer.target))
}

/// Returns the row or column of `definition` that one of its stored COMMENT statements names.
pub(super) fn within(
    definer: &mut Definer<'_>,
    definition: &Definition,
    comment: &CommentStmt,
) -> Result<Option<Address>> {
    let object = required(comment.object.as_ref())?;
    let last = match object {
        Node::List(parts) => names(parts).pop(),
        Node::TypeName(name) => names(&name.names).pop(),
        Node::ObjectWithArgs(name) => names(&name.objname).pop(),
        _ => None,
    };
    let last = last.unwrap_or_default();

    let of_class = |class: u32| definition.rows.iter().filter(move |row| row.address().class == class);
    let named = |class: u32| {
        of_class(class).find(|row| row.qualified_name().1 == last).or(of_class(class).next()).map(Row::address)
    };
    Ok(match (comment.objtype, object) {
        (O::OBJECT_COLUMN, _) => definition.first::<Relation>().and_then(|relation| {
            Some(Address { column: relation.column_named(last)?.1.number as u32, ..Address::relation(relation.oid) })
        }),
        (O::OBJECT_DOMCONSTRAINT, _) => definition
            .first::<Type>()
            .and_then(|row| constraint_named(row, last))
            .map(|oid| Address::new(PG_CONSTRAINT, oid)),
        (O::OBJECT_TABCONSTRAINT, _) => {
            definition.first::<Trigger>().and_then(|row| row.constraint).map(|row| Address::new(PG_CONSTRAINT, row.oid))
        }
        (O::OBJECT_TYPE, Node::TypeName(name)) if !name.arrayBounds.is_empty() => {
            named(PG_TYPE).and_then(|row| definition.get::<Type>(row.oid)).map(|row| Address::new(PG_TYPE, row.array))
        }
        (O::OBJECT_OPERATOR, Node::ObjectWithArgs(name)) => {
            let operands = operator::operand_types(definer, name)?;
            let mut rows = definition.all::<Operator>();
            rows.find(|row| row.name == last && [row.left, row.right] == operands)
                .map(|row| Address::new(PG_OPERATOR, row.oid))
        }
        (_, Node::ObjectWithArgs(name)) => {
            let mut rows = definition.all::<Function>();
            let overload = rows.find(|row| row.name == last && row.input_types.len() == name.objargs.len());
            overload.map(|row| Address::new(PG_PROC, row.oid)).or_else(|| named(PG_PROC))
        }
        (O::OBJECT_TYPE | O::OBJECT_DOMAIN, _) => named(PG_TYPE),
        (O::OBJECT_VIEW | O::OBJECT_TABLE, _) => named(PG_CLASS),
        (O::OBJECT_SCHEMA, _) => named(PG_NAMESPACE),
        (O::OBJECT_CAST, _) => named(PG_CAST),
        (O::OBJECT_COLLATION, _) => named(PG_COLLATION),
        (O::OBJECT_OPCLASS, _) => named(PG_OPCLASS),
        (O::OBJECT_OPFAMILY, _) => named(PG_OPFAMILY),
        (O::OBJECT_RULE, _) => named(PG_REWRITE),
        (O::OBJECT_TRIGGER, _) => named(PG_TRIGGER),
        (O::OBJECT_STATISTIC_EXT, _) => named(PG_STATISTIC_EXT),
        (O::OBJECT_TSCONFIGURATION, _) => named(PG_TS_CONFIG),
        (O::OBJECT_TSDICTIONARY, _) => named(PG_TS_DICT),
        (O::OBJECT_TSTEMPLATE, _) => named(PG_TS_TEMPLATE),
        _ => None,
    })
}

/// Returns the words after COMMENT ON for a row or column of `definition`.
pub(super) fn name(writer: &Writer<'_>, definition: &Definition, subject: Address) -> Result<String> {
    if subject.class == PG_CONSTRAINT {
        let row = require_row(definition.first::<Type>())?;
        let constraint =
            row.domain().and_then(|domain| domain.constraints.iter().find(|other| other.oid == subject.oid));
        return Ok(format!(
            "CONSTRAINT {} ON DOMAIN {}",
            identifier(&require_row(constraint)?.name),
            writer.qualified(row.namespace, &row.name)?
        ));
    }

    let row = require_row(definition.rows.iter().find(|row| row.address() == subject.whole()))?;
    let qualified = || writer.qualified(row.qualified_name().0, row.qualified_name().1);
    Ok(match row {
        Row::Schema(row) => format!("SCHEMA {}", identifier(&row.name)),
        Row::Type(row) if row.is_array() => format!("TYPE {}", writer.type_name(row.oid)?),
        Row::Type(_) => format!("TYPE {}", qualified()?),
        Row::Relation(row) => {
            let column = require_row(row.columns.iter().find(|column| column.number as u32 == subject.column))?;
            format!("COLUMN {}.{}", qualified()?, identifier(&column.name))
        }
        Row::Function(row) => match (row.kind, definition.first::<Aggregate>()) {
            (_, Some(aggregate)) => {
                format!("AGGREGATE {}({})", qualified()?, aggregate::arguments(writer, row, aggregate)?)
            }
            (FunctionKind::Procedure, _) => {
                format!("PROCEDURE {}({})", qualified()?, writer.type_list(&row.input_types)?)
            }
            _ => format!("FUNCTION {}({})", qualified()?, writer.type_list(&row.input_types)?),
        },
        Row::Operator(row) => {
            let left = if row.left == 0 { "NONE".to_owned() } else { writer.type_name(row.left)? };
            format!(
                "OPERATOR {}.{} ({left}, {})",
                writer.schema(row.namespace)?,
                row.name,
                writer.type_name(row.right)?
            )
        }
        Row::Cast(row) => format!("CAST ({} AS {})", writer.type_name(row.source)?, writer.type_name(row.target)?),
        Row::Collation(_) => format!("COLLATION {}", qualified()?),
        Row::OperatorClass(row) => {
            format!("OPERATOR CLASS {} USING {}", qualified()?, operator_class::method_name(row.method))
        }
        Row::OperatorFamily(row) => {
            format!("OPERATOR FAMILY {} USING {}", qualified()?, operator_class::method_name(row.method))
        }
        Row::TextSearchConfiguration(_) => format!("TEXT SEARCH CONFIGURATION {}", qualified()?),
        Row::TextSearchDictionary(_) => format!("TEXT SEARCH DICTIONARY {}", qualified()?),
        _ => return Err(not_yet("COMMENT on this kind of object")),
    })
}
