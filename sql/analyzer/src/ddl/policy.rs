//! Typed forms of CREATE, ALTER and DROP POLICY, and COMMENT ON POLICY.

use pg::{
    Lexer, ParsedStatement, TableName,
    ast::{DropStmt, Node, ObjectType, RangeVar, Str},
    token,
};

use crate::ddl::role::{RoleName, role_names};

/// A statement about one policy.
#[derive(Clone, Debug)]
pub struct PolicyStatement {
    /// The policy's name.
    pub name: String,
    /// The policy's table.
    pub table: TableName,
    /// The operation on the policy: create, alter, rename, comment or drop.
    pub action: PolicyAction,
}

/// The operation of a statement about a row security policy.
#[derive(Clone, Debug)]
pub enum PolicyAction {
    /// A CREATE POLICY statement.
    Create {
        /// The command that the policy applies to, as a `pg_policy.polcmd` character. See
        /// [`pg::catalog::authority::Policy::command`].
        command: u8,
        /// True for AS PERMISSIVE (the default), false for AS RESTRICTIVE.
        permissive: bool,
        /// The policy's TO, USING and WITH CHECK clauses.
        clauses: PolicyClauses,
    },
    /// ALTER POLICY. Omitted clauses keep their current values.
    Alter(PolicyClauses),
    /// ALTER POLICY … RENAME TO, with the new name.
    Rename(String),
    /// COMMENT ON POLICY, with the comment. `None` removes it.
    Comment(Option<String>),
    /// A DROP POLICY statement.
    Drop {
        /// True if IF EXISTS was given.
        if_exists: bool,
    },
}

/// The clauses that CREATE and ALTER POLICY share.
#[derive(Clone, Debug)]
pub struct PolicyClauses {
    /// The roles after TO.
    pub roles: Vec<RoleName>,
    /// The text of USING, in its parentheses.
    pub using: Option<String>,
    /// The text of WITH CHECK, in its parentheses.
    pub check: Option<String>,
}

pub(crate) fn text_or_empty(optional_text: &Option<Str>) -> String {
    optional_text.as_deref().unwrap_or_default().to_owned()
}

pub(crate) fn table_name(relation: &RangeVar) -> TableName {
    (relation.schemaname.as_deref().map(str::to_owned), text_or_empty(&relation.relname))
}

pub(crate) fn name_parts(list: &[Option<Node>]) -> Vec<String> {
    let word = |node: &Node| if let Node::String(word) = node { Some(word.to_string()) } else { None };
    list.iter().flatten().filter_map(word).collect()
}

impl PolicyStatement {
    /// Converts a parsed statement, or returns `None` if it is not about a policy.
    pub(crate) fn from_parsed(parsed: &ParsedStatement) -> Option<Self> {
        let clauses = |roles: &[Option<Node>]| {
            let [using, check] = [token::USING, token::CHECK].map(|word| parenthesized_after(parsed.text(), word));
            PolicyClauses { roles: role_names(roles), using, check }
        };

        let (name, table, action) = match parsed.node() {
            Node::CreatePolicyStmt(create) => {
                let commands = [("select", b'r'), ("insert", b'a'), ("update", b'w'), ("delete", b'd')];
                let command = commands.iter().find(|(name, _)| create.cmd_name.as_deref() == Some(name));
                let command = command.map_or(b'*', |(_, letter)| *letter);
                let permissive = create.permissive;
                (
                    &create.policy_name,
                    &create.table,
                    PolicyAction::Create { command, permissive, clauses: clauses(&create.roles) },
                )
            }
            Node::AlterPolicyStmt(alter) => {
                (&alter.policy_name, &alter.table, PolicyAction::Alter(clauses(&alter.roles)))
            }
            Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_POLICY => {
                (&rename.subname, &rename.relation, PolicyAction::Rename(text_or_empty(&rename.newname)))
            }
            Node::DropStmt(drop) if drop.removeType == ObjectType::OBJECT_POLICY => {
                let DropStmt { objects, missing_ok, .. } = &**drop;
                return Self::from_name_list(objects.first()?, PolicyAction::Drop { if_exists: *missing_ok });
            }
            Node::CommentStmt(comment) if comment.objtype == ObjectType::OBJECT_POLICY => {
                return Self::from_name_list(
                    &comment.object,
                    PolicyAction::Comment(comment.comment.as_deref().map(str::to_owned)),
                );
            }
            _ => return None,
        };
        Some(PolicyStatement { name: text_or_empty(name), table: table_name(table.as_deref()?), action })
    }

    /// Builds the statement from `object`, a list of the optional schema, the table and the policy name.
    fn from_name_list(object: &Option<Node>, action: PolicyAction) -> Option<Self> {
        let Some(Node::List(list)) = object else { return None };
        let mut words = name_parts(list);
        let name = words.pop()?;
        let table = words.pop()?;
        Some(PolicyStatement { name, table: (words.pop(), table), action })
    }
}

/// Returns the parenthesized text after the first top-level occurrence of `keyword`.
fn parenthesized_after(text: &str, keyword: u16) -> Option<String> {
    let mut lexer = Lexer::new(text);
    let mut depth = 0;
    let mut last = 0;
    let mut start = None;
    loop {
        let token = lexer.next_token().ok().filter(|token| token.kind != 0)?;
        match &text[token.start..token.end] {
            "(" if depth == 0 && last == keyword => {
                start = Some(token.start);
                depth = 1;
            }
            "(" => depth += 1,
            ")" if depth == 1 && start.is_some() => return Some(text[start?..token.end].to_owned()),
            ")" => depth -= 1,
            _ => {}
        }
        last = token.kind;
    }
}
