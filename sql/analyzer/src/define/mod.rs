//! Definitions of objects other than tables: from statements to typed rows, and back.
//!
//! ```text
//!   stored statements ── load ──▶ Definition ── store ──▶ stored statements, and what they refer to
//!   CREATE, ALTER, COMMENT ── run ──▶ the new and the changed Definitions
//! ```
//!
//! `load` and `run` share the code of each kind of object. `load` leaves out the checks, and analyses no default, check
//! or function body. An object's id is the oid of its main row. Those of its other rows are stored beside the
//! statements; see [`Part`].
//!
//! Each kind has a file with these functions:
//!
//! ```text
//!   create(&mut Definer, &Node) -> Result<Definition>         for CREATE OR REPLACE, with the id of the old object
//!   alter(&mut Definer, &mut Definition, &Node) -> Result<()> also RENAME and SET SCHEMA; the object is already found
//!   write(&mut Writer, &Definition) -> Result<()>             the statements and dependencies, but for the comments
//! ```
//!
//! Views, rules, triggers and statistics objects are reached through `relation`, which has these three functions and:
//!
//! ```text
//!   is_create(&Node) -> bool
//!   target(&mut Definer, &Node) -> Result<Option<u32>>   the id of the object that an ALTER names; None to skip it
//!   find(&mut Definer, ObjectType, &Node) -> Result<Address>   the object of COMMENT, DROP or OWNER TO
//!   name(&Writer, &Definition, Address) -> Result<String>      the words after COMMENT ON
//! ```

mod address;
mod aggregate;
mod cast;
mod collation;
mod definer;
mod function;
mod operator;
mod operator_class;
mod options;
pub mod relation;
mod schema;
mod text_search;
mod types;
mod writer;

use std::sync::Arc;

use pg::{
    Address, Dependency, Error, ObjectKind, ParsedStatement, Result, SessionSnapshot,
    ast::{Node, ObjectType},
    catalog::*,
    oids, parse,
};

pub use self::{
    address::{dropped, find},
    definer::StoredObject,
    operator::{operators, without_operator},
    schema::check_new_schema_name,
    types::domain::condition_text,
    writer::Stored,
};
pub(crate) use self::{definer::Definer, writer::Writer};
use crate::{Analyzer, deparse::literal, syntax::required};

/// What a statement has done.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The new and the changed objects. Each comes after those that it needs.
    pub definitions: Vec<Definition>,
    /// The notices and warnings for the client.
    pub notices: Vec<Error>,
    /// The oid and the name of the object that CREATE … IF NOT EXISTS has found.
    pub existing: Option<(u32, String)>,
}

/// Reads the stored statements of an object.
pub fn load(catalog: &Arc<dyn Catalog>, object: &StoredObject<'_>) -> Result<Definition> {
    let mut statements = Vec::new();
    for text in object.statements {
        statements.extend(parse(text).map_err(|error| error.with_position(None))?);
    }
    let Some((first, rest)) = statements.split_first() else { return Ok(Definition::new(object.id)) };

    let session = SessionSnapshot { schemas: object.path.to_vec(), ..SessionSnapshot::default() };
    let mut definer = Definer::new(Analyzer::new(catalog, &session), first, object.id, Some(object));
    let mut definition = create(&mut definer, first.node()).map_err(|error| error.with_position(None))?;
    for parsed in rest {
        definer.parsed = parsed;
        match parsed.node() {
            Node::CommentStmt(comment) => {
                if let Some(subject) = address::within(&mut definer, &definition, comment)? {
                    definition.set_comment(subject, comment.comment.as_deref());
                }
            }
            Node::DefineStmt(create) if object.kind == ObjectKind::Operator => {
                operator::add(&mut definer, &mut definition, create)?;
            }
            node => alter(&mut definer, &mut definition, node).map_err(|error| error.with_position(None))?,
        }
    }

    types::range::settle(&definer, &mut definition)?;
    for (part, oid) in object.parts.iter() {
        definition.parts.insert(part.clone(), oid);
    }
    Ok(definition)
}

/// Runs CREATE, ALTER or COMMENT, with PostgreSQL's checks but for privileges. New objects get the ids `id` and `id + 1`,
/// and new parts get provisional oids.
pub fn run(
    catalog: &Arc<dyn Catalog>,
    session: &SessionSnapshot,
    parsed: &ParsedStatement,
    id: u32,
) -> Result<Outcome> {
    let mut definer = Definer::new(Analyzer::new(catalog, session), parsed, id, None);
    let definition = match parsed.node() {
        Node::CommentStmt(comment) => {
            let subject = definer.find(comment.objtype, required(comment.object.as_ref())?)?;
            let mut definition = definer.definition(subject.oid, "COMMENT on a built-in object")?;
            definition.set_comment(subject, comment.comment.as_deref());
            definition
        }
        node if is_create(node) => create(&mut definer, node)?,
        node => match address::target(&mut definer, node)? {
            Some(oid) => {
                let mut definition = definer.definition(oid, "ALTER of a built-in object")?;
                alter(&mut definer, &mut definition, node)?;
                definition
            }
            None => Definition::default(),
        },
    };

    let mut definitions = std::mem::take(&mut definer.others);
    if definition.id != 0 {
        definitions.push(definition);
    }
    Ok(Outcome { definitions, notices: definer.analyzer.take_notices(), existing: definer.existing.take() })
}

/// Returns the oids of the relations that the CREATE of a view, rule, trigger, statistics object or function names, in
/// the order in which PostgreSQL locks them, and perhaps repeated. If the statement fails, they are those up to its
/// error, which may go away once they are locked.
pub fn relations_named(catalog: &Arc<dyn Catalog>, session: &SessionSnapshot, parsed: &ParsedStatement) -> Vec<u32> {
    let node = parsed.node();
    if !relation::is_create(node) && !matches!(node, Node::CreateFunctionStmt(_)) {
        return Vec::new();
    }

    let mut definer = Definer::new(Analyzer::new(catalog, session), parsed, oids::INLINE_CODE, None);
    _ = create(&mut definer, node);
    definer.analyzer.take_lookups().named_relations
}

fn is_create(node: &Node) -> bool {
    relation::is_create(node)
        || matches!(
            node,
            Node::CreateSchemaStmt(_)
                | Node::CreateFunctionStmt(_)
                | Node::CreateEnumStmt(_)
                | Node::CreateRangeStmt(_)
                | Node::CreateDomainStmt(_)
                | Node::CompositeTypeStmt(_)
                | Node::CreateCastStmt(_)
                | Node::CreateOpClassStmt(_)
                | Node::CreateOpFamilyStmt(_)
                | Node::DefineStmt(_)
        )
}

fn create(definer: &mut Definer<'_>, node: &Node) -> Result<Definition> {
    match node {
        Node::CreateSchemaStmt(create) => schema::create(definer, create),
        Node::CreateFunctionStmt(create) => function::create(definer, create),
        Node::CreateEnumStmt(create) => types::enumeration::create(definer, create),
        Node::CreateRangeStmt(create) => types::range::create(definer, create),
        Node::CreateDomainStmt(create) => types::domain::create(definer, create),
        Node::CompositeTypeStmt(create) => types::composite::create(definer, create),
        Node::CreateCastStmt(create) => cast::create(definer, create),
        Node::CreateOpClassStmt(create) => operator_class::create_class(definer, create),
        Node::CreateOpFamilyStmt(create) => operator_class::create_family(definer, create),
        Node::DefineStmt(create) => match create.kind {
            ObjectType::OBJECT_AGGREGATE => aggregate::create(definer, create),
            ObjectType::OBJECT_OPERATOR => operator::create(definer, create),
            ObjectType::OBJECT_COLLATION => collation::create(definer, create),
            ObjectType::OBJECT_TYPE => types::create_base(definer, create),
            ObjectType::OBJECT_TSCONFIGURATION => text_search::create_configuration(definer, create),
            ObjectType::OBJECT_TSDICTIONARY => text_search::create_dictionary(definer, create),
            _ => Err(options::not_yet("a user-defined text search parser or template")),
        },
        _ if relation::is_create(node) => relation::create(definer, node),
        _ => Err(options::not_yet("this kind of object")),
    }
}

/// Returns the class of the rows that tell which kind of object a definition is. Views, rules, triggers and statistics
/// objects give `PG_CLASS`.
fn class_of(definition: &Definition) -> u32 {
    let is_composite = |row: &Arc<Relation>| row.kind == RelationKind::Composite;
    if !definition.all::<Relation>().all(is_composite) {
        return PG_CLASS;
    }

    let classes = [
        PG_NAMESPACE,
        PG_TYPE,
        PG_PROC,
        PG_OPERATOR,
        PG_CAST,
        PG_COLLATION,
        PG_OPCLASS,
        PG_OPFAMILY,
        PG_TS_CONFIG,
        PG_TS_DICT,
    ];
    let has = |class: &u32| definition.rows.iter().any(|row| row.address().class == *class);
    classes.into_iter().find(has).unwrap_or(PG_CLASS)
}

fn alter(definer: &mut Definer<'_>, definition: &mut Definition, node: &Node) -> Result<()> {
    match class_of(definition) {
        PG_NAMESPACE => schema::alter(definer, definition, node),
        PG_TYPE => types::alter(definer, definition, node),
        PG_PROC => function::alter(definer, definition, node),
        PG_OPERATOR => operator::alter(definer, definition, node),
        PG_COLLATION => collation::alter(definer, definition, node),
        PG_OPCLASS | PG_OPFAMILY => operator_class::alter(definer, definition, node),
        PG_TS_CONFIG | PG_TS_DICT => text_search::alter(definer, definition, node),
        _ => relation::alter(definer, definition, node),
    }
}

/// Generates the statements of a definition. Its expressions are analysed in `old`, and all names are written as in
/// `new`. The two catalogs differ after a rename.
pub fn store(definition: &Definition, old: &Arc<dyn Catalog>, new: &Arc<dyn Catalog>) -> Result<Stored> {
    let mut writer = Writer::new(old, new);
    let class = class_of(definition);
    match class {
        PG_NAMESPACE => schema::write(&mut writer, definition),
        PG_TYPE => types::write(&mut writer, definition),
        PG_PROC => function::write(&mut writer, definition),
        PG_OPERATOR => operator::write(&mut writer, definition),
        PG_CAST => cast::write(&mut writer, definition),
        PG_COLLATION => collation::write(&mut writer, definition),
        PG_OPCLASS | PG_OPFAMILY => operator_class::write(&mut writer, definition),
        PG_TS_CONFIG | PG_TS_DICT => text_search::write(&mut writer, definition),
        _ => relation::write(&mut writer, definition),
    }?;

    for comment in definition.all::<Comment>() {
        let name = match class {
            PG_CLASS => relation::name(&writer, definition, comment.subject)?,
            _ => address::name(&writer, definition, comment.subject)?,
        };
        writer.push(format!("COMMENT ON {name} IS {}", literal(&comment.text)));
    }
    Ok(writer.finish(definition))
}

/// Returns the rows of `pg_depend` of an object and its parts.
pub fn dependencies(catalog: &Arc<dyn Catalog>, definition: &Definition) -> Result<Vec<Dependency>> {
    Ok(store(definition, catalog, catalog)?.dependencies)
}

/// Returns `definition` without one of its parts: an attribute, a domain's constraint or a member of a family.
pub fn without_part(definition: &Definition, part: Address) -> Definition {
    let mut definition = definition.clone();
    definition.set_comment(part, None);
    definition.retain::<FamilyOperator>(|row| Address::new(PG_AMOP, row.oid) != part);
    definition.retain::<FamilyFunction>(|row| Address::new(PG_AMPROC, row.oid) != part);

    for row in definition.all_mut::<Relation>().filter(|_| part.class == PG_CLASS) {
        row.columns.retain(|column| u32::try_from(column.number) != Ok(part.column));
    }
    for row in definition.all_mut::<Type>() {
        if let TypeKind::Domain(domain) = &mut row.kind {
            domain.constraints.retain(|constraint| Address::new(PG_CONSTRAINT, constraint.oid) != part);
        }
    }
    definition
}
