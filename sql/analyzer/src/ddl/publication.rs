//! Typed forms of CREATE PUBLICATION, ALTER PUBLICATION and COMMENT ON PUBLICATION.

use pg::{
    Error, ParsedStatement, Result, SqlState,
    ast::{AlterPublicationAction, DefElem, List, Node, ObjectType, PublicationObjSpecType, PublicationTable},
    token,
};

use super::{
    name::RelationName,
    policy::{name_parts, text_or_empty},
    source::{StatementTokens, error_at, require_node},
};

/// The operations that the option `publish` can list.
const OPERATIONS: [&str; 4] = ["insert", "update", "delete", "truncate"];

/// A statement about one publication, other than DROP and OWNER TO.
#[derive(Clone, Debug)]
pub struct PublicationStatement {
    /// The publication's name.
    pub name: String,
    /// What the statement does.
    pub action: PublicationAction,
    /// The text that the positions of errors refer to.
    pub sql: String,
}

/// The operation of a statement about a publication.
#[derive(Clone, Debug)]
pub enum PublicationAction {
    /// CREATE PUBLICATION. The members are `None` for FOR ALL TABLES.
    Create(Option<MemberList>, PublicationParameters),
    /// ALTER PUBLICATION … ADD.
    Add(MemberList),
    /// ALTER PUBLICATION … SET with tables and schemas, which replace all others.
    Set(MemberList),
    /// ALTER PUBLICATION … DROP.
    Drop(MemberList),
    /// ALTER PUBLICATION … SET with parameters.
    SetParameters(PublicationParameters),
    /// ALTER PUBLICATION … RENAME TO, with the new name.
    Rename(String),
    /// COMMENT ON PUBLICATION. An empty text removes the comment.
    Comment(String),
}

/// The parameters that a statement gives. `None` stands for one that it omits.
#[derive(Clone, Copy, Debug, Default)]
pub struct PublicationParameters {
    /// Whether `publish` lists `insert`, `update`, `delete` and `truncate`.
    pub publish: Option<[bool; 4]>,
    /// The parameter `publish_via_partition_root`.
    pub via_root: Option<bool>,
    /// Whether `publish_generated_columns` is `stored` rather than `none`.
    pub generated_columns: Option<bool>,
}

/// The tables and schemas that a statement lists.
#[derive(Clone, Debug, Default)]
pub struct MemberList {
    /// The tables after TABLE.
    pub tables: Vec<TableClause>,
    /// The schemas after TABLES IN SCHEMA. `None` stands for CURRENT_SCHEMA.
    pub schemas: Vec<Option<String>>,
}

/// A table in the list of a publication.
#[derive(Clone, Debug)]
pub struct TableClause {
    /// The table's name.
    pub name: RelationName,
    /// True if ONLY was given, which excludes inheritance children.
    pub only: bool,
    /// The column list; empty if there is none.
    pub columns: Vec<String>,
    /// The WHERE clause.
    pub filter: Option<RowFilter>,
}

/// The condition that selects the rows of a published table.
#[derive(Clone, Debug)]
pub struct RowFilter {
    /// The condition as it was written.
    pub text: String,
    /// The byte offset of the condition in its statement.
    pub position: usize,
    /// The parse tree of the condition.
    pub node: Node,
}

impl PublicationStatement {
    /// Converts a parsed statement of a session in `database`, or returns `None` if it is of another kind. Fails with
    /// 42601 for invalid parameters, and for the clauses of later PostgreSQL versions.
    pub fn of(parsed: &ParsedStatement, database: &str) -> Result<Option<Self>> {
        let members = |list: &List| MemberList::read(list, &StatementTokens::new(parsed, database)?);
        let (name, action) = match parsed.node() {
            Node::CreatePublicationStmt(create) if create.for_all_sequences => {
                return Err(newer_syntax_error("SEQUENCES"));
            }
            Node::CreatePublicationStmt(create) => {
                let members = (!create.for_all_tables).then_some(members(&create.pubobjects)?);
                (text_or_empty(&create.pubname), PublicationAction::Create(members, read_parameters(&create.options)?))
            }
            Node::AlterPublicationStmt(alter) if alter.for_all_tables || alter.for_all_sequences => {
                return Err(newer_syntax_error("ALL"));
            }
            Node::AlterPublicationStmt(alter) => {
                let action = match alter.action {
                    _ if !alter.options.is_empty() => {
                        PublicationAction::SetParameters(read_parameters(&alter.options)?)
                    }
                    AlterPublicationAction::AP_AddObjects => PublicationAction::Add(members(&alter.pubobjects)?),
                    AlterPublicationAction::AP_DropObjects => PublicationAction::Drop(members(&alter.pubobjects)?),
                    _ => PublicationAction::Set(members(&alter.pubobjects)?),
                };
                (text_or_empty(&alter.pubname), action)
            }
            Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_PUBLICATION => {
                (plain_name(&rename.object), PublicationAction::Rename(text_or_empty(&rename.newname)))
            }
            Node::CommentStmt(comment) if comment.objtype == ObjectType::OBJECT_PUBLICATION => {
                (plain_name(&comment.object), PublicationAction::Comment(text_or_empty(&comment.comment)))
            }
            _ => return Ok(None),
        };
        Ok(Some(PublicationStatement { name, action, sql: parsed.source().0.to_owned() }))
    }

    /// Returns the command tag.
    pub fn tag(&self) -> &'static str {
        match self.action {
            PublicationAction::Create(..) => "CREATE PUBLICATION",
            PublicationAction::Comment(_) => "COMMENT",
            _ => "ALTER PUBLICATION",
        }
    }
}

/// Returns the name of an object that is in no schema.
pub(super) fn plain_name(object: &Option<Node>) -> String {
    name_parts(std::slice::from_ref(object)).concat()
}

pub(super) fn syntax_error(message: String) -> Error {
    Error::new(SqlState::SYNTAX_ERROR, message)
}

pub(super) fn newer_syntax_error(keyword: &str) -> Error {
    syntax_error(format!("syntax error at or near \"{keyword}\""))
}

impl MemberList {
    fn read(list: &List, source: &StatementTokens<'_>) -> Result<Self> {
        let mut members = MemberList::default();
        for node in list.iter().flatten() {
            let Node::PublicationObjSpec(member) = node else { continue };
            match (member.pubobjtype, member.pubtable.as_deref()) {
                (PublicationObjSpecType::PUBLICATIONOBJ_TABLES_IN_SCHEMA, _) => {
                    members.schemas.push(Some(text_or_empty(&member.name)));
                }
                (PublicationObjSpecType::PUBLICATIONOBJ_TABLES_IN_CUR_SCHEMA, _) => members.schemas.push(None),
                (PublicationObjSpecType::PUBLICATIONOBJ_TABLE, Some(table)) => {
                    members.tables.push(TableClause::read(table, source)?);
                }
                _ => return Err(newer_syntax_error("EXCEPT")),
            }
        }
        Ok(members)
    }
}

impl TableClause {
    fn read(table: &PublicationTable, source: &StatementTokens<'_>) -> Result<Self> {
        let relation = require_node(table.relation.as_deref())?;
        let filter = table.whereClause.as_ref().map(|node| {
            let keyword = (source.at(relation.location)..source.end()).find(|at| source.is_keyword(*at, token::WHERE));
            let tokens = source.parenthesized(keyword.unwrap_or(source.end()));
            RowFilter {
                position: source.offset(tokens.start),
                text: source.text(tokens).to_owned(),
                node: node.clone(),
            }
        });
        let name = source.relation(Some(relation))?;
        Ok(TableClause { name, only: !relation.inh, columns: name_parts(&table.columns), filter })
    }
}

/// Returns the value of a parameter as text, or `None` if it has no value.
pub(super) fn option_text(option: &DefElem) -> Option<String> {
    match option.arg.as_ref()? {
        Node::String(word) | Node::Float(word) => Some(word.to_string()),
        Node::Integer(number) => Some(number.to_string()),
        Node::Boolean(truth) => Some(truth.to_string()),
        Node::TypeName(name) => Some(name_parts(&name.names).join(".")),
        _ => Some(String::new()),
    }
}

/// Returns the value of a Boolean parameter, which is true if it has none.
pub(super) fn boolean_option(option: &DefElem) -> Result<bool> {
    match option_text(option).map(|word| word.to_ascii_lowercase()).as_deref() {
        None | Some("true" | "on" | "1") => Ok(true),
        Some("false" | "off" | "0") => Ok(false),
        Some(_) => Err(syntax_error(format!("{} requires a Boolean value", text_or_empty(&option.defname)))),
    }
}

fn read_parameters(options: &List) -> Result<PublicationParameters> {
    let mut parameters = PublicationParameters::default();
    for node in options.iter().flatten() {
        let Node::DefElem(option) = node else { continue };
        let is_repeated = match option.defname.as_deref().unwrap_or_default() {
            "publish" => {
                let list =
                    option_text(option).ok_or_else(|| syntax_error("publish requires a parameter".to_owned()))?;
                parameters.publish.replace(parse_publish_option(&list)?).is_some()
            }
            "publish_via_partition_root" => parameters.via_root.replace(boolean_option(option)?).is_some(),
            name @ "publish_generated_columns" => {
                let value = option_text(option).unwrap_or_default().to_ascii_lowercase();
                if value != "none" && value != "stored" {
                    return Err(syntax_error(format!(
                        "invalid value for publication parameter \"{name}\": \"{value}\""
                    ))
                    .with_detail("Valid values are \"none\" and \"stored\"."));
                }
                parameters.generated_columns.replace(value == "stored").is_some()
            }
            name => return Err(syntax_error(format!("unrecognized publication parameter: \"{name}\""))),
        };
        if is_repeated {
            return Err(error_at(SqlState::SYNTAX_ERROR, "conflicting or redundant options", option.location));
        }
    }
    Ok(parameters)
}

/// Parses the value of `publish` into one flag for each of [`OPERATIONS`].
fn parse_publish_option(list: &str) -> Result<[bool; 4]> {
    let mut flags = [false; 4];
    for item in list.split(',').map(str::trim).filter(|_| !list.trim().is_empty()) {
        let unquoted = item.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        if unquoted.is_none() && (item.is_empty() || item.contains(char::is_whitespace)) {
            return Err(syntax_error("invalid list syntax for \"publish\" option".to_owned()));
        }

        let name = unquoted.map_or_else(|| item.to_ascii_lowercase(), str::to_owned);
        let at = OPERATIONS.iter().position(|operation| *operation == name);
        let unknown = || syntax_error(format!("unrecognized value for publication option \"publish\": \"{name}\""));
        flags[at.ok_or_else(unknown)?] = true;
    }
    Ok(flags)
}
