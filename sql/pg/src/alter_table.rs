//! ALTER TABLE, cut into its actions. An action without types and expressions is read here; the caller gets the text of any other action.

use rupg_common::Result;
use rupg_sql::{
    Lexer, character,
    nodes::{AlterTableCmd, AlterTableType, Node, ObjectType, RangeVar},
};

use crate::parsed::{not_yet, parse, table_name as name};

/// A table's schema, if one was said, and its name.
pub type TableName = (Option<String>, String);

/// What an action does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableChange {
    /// ATTACH PARTITION with its bound: FOR VALUES …, or DEFAULT.
    Attach(TableName, String),
    /// ALTER INDEX … ATTACH PARTITION.
    AttachIndex(TableName),
    /// DETACH PARTITION, also CONCURRENTLY.
    Detach(TableName),
    /// INHERIT.
    Inherit(TableName),
    /// NO INHERIT.
    Disinherit(TableName),
    /// SET SCHEMA.
    Move(String),
    /// An action about PostgreSQL's storage or planner, such as SET STATISTICS.
    Hint(Hint),
    /// ALTER INDEX … RENAME TO.
    RenameIndex(String),
    /// ALTER COLUMN with the column's name.
    Column(String, ColumnChange),
    /// ALTER CONSTRAINT.
    Deferral {
        /// The constraint's name.
        constraint: String,
        /// DEFERRABLE.
        deferrable: bool,
        /// INITIALLY DEFERRED.
        deferred: bool,
    },
    /// ENABLE or DISABLE TRIGGER, with the words before TRIGGER.
    Switch(Switched, &'static str),
}

/// The name of a storage parameter, and its value. RESET has no value.
pub type Parameter = (String, Option<String>);

/// An action about PostgreSQL's storage or planner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hint {
    /// SET (…) or RESET (…).
    Parameters(Vec<Parameter>),
    /// SET STATISTICS of a column.
    Statistics(String, i32),
    /// SET STORAGE of a column.
    Storage(String, String),
    /// CLUSTER ON an index, or SET WITHOUT CLUSTER.
    Cluster(Option<String>),
    /// `relreplident`, and the index of USING INDEX.
    ReplicaIdentity(char, Option<String>),
    /// SET UNLOGGED, or SET LOGGED with `false`.
    Unlogged(bool),
    /// Any other hint, with its column.
    Other(Option<String>),
}

/// What ALTER COLUMN does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColumnChange {
    /// SET GENERATED, RESTART, and SET of a sequence option.
    SetIdentity {
        /// ALWAYS or BY DEFAULT, if either was said.
        always: Option<bool>,
        /// The other options, as ALTER SEQUENCE says them.
        options: String,
    },
    /// DROP IDENTITY; `true` with IF EXISTS.
    DropIdentity(bool),
    /// DROP EXPRESSION; `true` with IF EXISTS.
    DropExpression(bool),
}

/// The triggers that ENABLE or DISABLE names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Switched {
    /// One trigger.
    Named(String),
    /// USER.
    User,
    /// ALL: also the enforcement of foreign keys.
    All,
}

/// One action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableAction {
    /// The table or the index.
    pub table: TableName,
    /// IF EXISTS.
    pub if_exists: bool,
    /// ONLY.
    pub only: bool,
    /// What happens.
    pub change: TableChange,
    /// The action as it was said, without the name of the table.
    pub text: String,
}

/// A part of the statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// An action that was read.
    Read(TableAction),
    /// The text of an ALTER TABLE with one other action.
    Text(String),
}

/// ALTER TABLE, ALTER INDEX or ALTER MATERIALIZED VIEW with at least one [`TableAction`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterTable {
    /// The command tag.
    pub tag: &'static str,
    /// In the order of the text.
    pub steps: Vec<Step>,
}

impl TableChange {
    /// The second relation that the action names.
    pub fn other(&self) -> Option<&TableName> {
        match self {
            Self::Attach(other, _)
            | Self::AttachIndex(other)
            | Self::Detach(other)
            | Self::Inherit(other)
            | Self::Disinherit(other) => Some(other),
            _ => None,
        }
    }
}

impl AlterTable {
    /// Reads a text of one statement. `None` for another statement and for a syntax error.
    pub fn parse(text: &str) -> Result<Option<Self>> {
        let Some(statement) = parse(text).ok().and_then(|mut all| all.pop()) else { return Ok(None) };
        let (kind, table, if_exists, changes) = match &statement.node {
            Node::AlterObjectSchemaStmt(alter) => {
                let change = TableChange::Move(alter.newschema.as_deref().unwrap_or_default().to_owned());
                (alter.objectType, &alter.relation, alter.missing_ok, vec![Some(change)])
            }
            Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_INDEX => {
                let change = TableChange::RenameIndex(rename.newname.as_deref().unwrap_or_default().to_owned());
                (rename.renameType, &rename.relation, rename.missing_ok, vec![Some(change)])
            }
            Node::AlterTableStmt(alter) => {
                let read = |node: &Option<Node>| match node {
                    Some(Node::AlterTableCmd(command)) => change(command, alter.objtype, text),
                    _ => Ok(None),
                };
                (alter.objtype, &alter.relation, alter.missing_ok, alter.cmds.iter().map(read).collect::<Result<_>>()?)
            }
            _ => return Ok(None),
        };
        let tag = match kind {
            ObjectType::OBJECT_TABLE => "ALTER TABLE",
            ObjectType::OBJECT_INDEX => "ALTER INDEX",
            ObjectType::OBJECT_MATVIEW => "ALTER MATERIALIZED VIEW",
            ObjectType::OBJECT_SEQUENCE => "ALTER SEQUENCE",
            _ => return Ok(None),
        };
        let Some(table) = table.as_deref().filter(|_| changes.iter().any(Option::is_some)) else { return Ok(None) };
        let step = |(change, (head, text))| match change {
            Some(change) => Step::Read(TableAction { table: name(table), if_exists, only: !table.inh, change, text }),
            None => Step::Text(format!("{head} {text}")),
        };
        Ok(Some(AlterTable { tag, steps: changes.into_iter().zip(statements(text, table)?).map(step).collect() }))
    }
}

/// The beginning of the statement, and the text of each action.
fn statements<'a>(text: &'a str, table: &RangeVar) -> Result<Vec<(&'a str, String)>> {
    let (mut lexer, mut tokens) = (Lexer::new(text), Vec::new());
    while let Some(token) =
        Some(lexer.next_token()?).filter(|token| token.kind != 0 && Some(token.kind) != character(b';'))
    {
        tokens.push(token.start..token.end);
    }
    let first = tokens.iter().position(|token| i32::try_from(token.start) == Ok(table.location)).unwrap_or_default();
    let mut behind = first + 1 + 2 * (table.catalogname.iter().count() + table.schemaname.iter().count());
    behind += usize::from(tokens.get(behind).is_some_and(|token| matches!(&text[token.clone()], ")" | "*")));
    let (head, actions) = tokens.split_at(behind.min(tokens.len()));
    let mut depth = 0;
    let actions = actions.split(|token| {
        let word = &text[token.clone()];
        depth += i32::from(matches!(word, "(" | "[")) - i32::from(matches!(word, ")" | "]"));
        depth == 0 && word == ","
    });
    let words = |tokens: &[std::ops::Range<usize>]| {
        tokens.first().zip(tokens.last()).map_or("", |(first, last)| &text[first.start..last.end])
    };
    Ok(actions.map(|action| (words(head), words(action).to_owned())).collect())
}

fn change(command: &AlterTableCmd, kind: ObjectType, text: &str) -> Result<Option<TableChange>> {
    use AlterTableType as T;
    let named = || command.name.as_deref().unwrap_or_default().to_owned();
    let is_index = kind == ObjectType::OBJECT_INDEX;
    Ok(Some(match (command.subtype, &command.def) {
        (T::AT_AttachPartition | T::AT_DetachPartition, Some(Node::PartitionCmd(partition))) => {
            let other = partition.name.as_deref().map(name).unwrap_or_default();
            match &partition.bound {
                _ if is_index => TableChange::AttachIndex(other),
                None => TableChange::Detach(other),
                Some(bound) if bound.is_default => TableChange::Attach(other, "DEFAULT".to_owned()),
                // The bound's place is behind FOR VALUES.
                Some(bound) => {
                    let values = usize::try_from(bound.location).ok().and_then(|at| text.get(at..)).unwrap_or_default();
                    TableChange::Attach(other, format!("FOR VALUES {}", values.trim().trim_end_matches(';').trim_end()))
                }
            }
        }
        (T::AT_AddInherit, Some(Node::RangeVar(parent))) => TableChange::Inherit(name(parent)),
        (T::AT_DropInherit, Some(Node::RangeVar(parent))) => TableChange::Disinherit(name(parent)),
        (T::AT_SetIdentity, Some(Node::List(options))) => TableChange::Column(named(), identity(options)?),
        (T::AT_DropIdentity, _) => TableChange::Column(named(), ColumnChange::DropIdentity(command.missing_ok)),
        (T::AT_DropExpression, _) => TableChange::Column(named(), ColumnChange::DropExpression(command.missing_ok)),
        (T::AT_AlterConstraint, Some(Node::ATAlterConstraint(alter)))
            if !alter.alterEnforceability && !alter.alterInheritability =>
        {
            let constraint = alter.conname.as_deref().unwrap_or_default().to_owned();
            TableChange::Deferral { constraint, deferrable: alter.deferrable, deferred: alter.initdeferred }
        }
        (T::AT_EnableTrig, _) => TableChange::Switch(Switched::Named(named()), "ENABLE"),
        (T::AT_EnableAlwaysTrig, _) => TableChange::Switch(Switched::Named(named()), "ENABLE ALWAYS"),
        (T::AT_EnableReplicaTrig, _) => TableChange::Switch(Switched::Named(named()), "ENABLE REPLICA"),
        (T::AT_DisableTrig, _) => TableChange::Switch(Switched::Named(named()), "DISABLE"),
        (T::AT_EnableTrigAll, _) => TableChange::Switch(Switched::All, "ENABLE"),
        (T::AT_DisableTrigAll, _) => TableChange::Switch(Switched::All, "DISABLE"),
        (T::AT_EnableTrigUser, _) => TableChange::Switch(Switched::User, "ENABLE"),
        (T::AT_DisableTrigUser, _) => TableChange::Switch(Switched::User, "DISABLE"),
        _ => return Ok(hint(command).map(TableChange::Hint)),
    }))
}

fn hint(command: &AlterTableCmd) -> Option<Hint> {
    use AlterTableType as T;
    let name = command.name.as_deref().map(str::to_owned);
    let parameter = |said: &Node| {
        let Node::DefElem(said) = said else { return None };
        let value = match &said.arg {
            Some(Node::Integer(number)) => number.to_string(),
            Some(Node::Float(text) | Node::String(text)) => text.to_string(),
            // A word that is not reserved, such as `off`.
            Some(Node::TypeName(word)) if let [Some(Node::String(word))] = &word.names[..] => word.to_string(),
            _ => "true".to_owned(),
        };
        let name = Vec::from_iter(said.defnamespace.as_deref().into_iter().chain(said.defname.as_deref())).join(".");
        Some((name, (command.subtype == T::AT_SetRelOptions).then_some(value)))
    };
    Some(match (command.subtype, &command.def) {
        (T::AT_SetRelOptions | T::AT_ResetRelOptions, Some(Node::List(said))) => {
            Hint::Parameters(said.iter().flatten().filter_map(parameter).collect())
        }
        (T::AT_SetStatistics, Some(Node::Integer(target))) => Hint::Statistics(name.unwrap_or_default(), *target),
        (T::AT_SetStorage, Some(Node::String(storage))) => Hint::Storage(name?, storage.to_string()),
        (T::AT_ClusterOn | T::AT_DropCluster, _) => Hint::Cluster(name),
        (T::AT_ReplicaIdentity, Some(Node::ReplicaIdentityStmt(said))) => {
            Hint::ReplicaIdentity(said.identity_type.into(), said.name.as_deref().map(str::to_owned))
        }
        (T::AT_SetLogged | T::AT_SetUnLogged, _) => Hint::Unlogged(command.subtype == T::AT_SetUnLogged),
        (T::AT_SetCompression | T::AT_SetOptions | T::AT_ResetOptions | T::AT_DropOids, _) => Hint::Other(name),
        (T::AT_SetTableSpace | T::AT_SetAccessMethod, _) if matches!(name.as_deref(), Some("pg_default" | "heap")) => {
            Hint::Other(None)
        }
        _ => return None,
    })
}

fn identity(said: &[Option<Node>]) -> Result<ColumnChange> {
    let (mut always, mut options) = (None, Vec::new());
    for option in said.iter().flatten() {
        let Node::DefElem(option) = option else { continue };
        match (option.defname.as_deref().unwrap_or_default(), &option.arg) {
            ("generated", Some(Node::Integer(when))) => always = Some(*when == b'a'.into()),
            (name, Some(Node::Integer(number))) => options.push(format!("{name} {number}")),
            (name, Some(Node::Float(number))) => options.push(format!("{name} {number}")),
            (name @ "restart", None) | (name, Some(Node::Boolean(true))) => options.push(name.to_owned()),
            (name, None | Some(Node::Boolean(false))) => options.push(format!("NO {name}")),
            (name, _) => return Err(not_yet(&format!("the option {name} of an identity column"))),
        }
    }
    Ok(ColumnChange::SetIdentity { always, options: options.join(" ") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_is_cut_at_the_commas_between_its_actions() {
        let text = "ALTER TABLE ONLY s.t ADD a numeric(3, 1)[] DEFAULT ARRAY[1, 2], ALTER b SET NO CYCLE RESTART WITH 5, DROP \",\";";
        let steps = AlterTable::parse(text).unwrap().unwrap().steps;
        let change = TableChange::Column(
            "b".into(),
            ColumnChange::SetIdentity { always: None, options: "NO cycle restart 5".into() },
        );
        let text = "ALTER b SET NO CYCLE RESTART WITH 5".into();
        let expected = [
            Step::Text("ALTER TABLE ONLY s.t ADD a numeric(3, 1)[] DEFAULT ARRAY[1, 2]".into()),
            Step::Read(TableAction {
                table: (Some("s".into()), "t".into()),
                if_exists: false,
                only: true,
                change,
                text,
            }),
            Step::Text("ALTER TABLE ONLY s.t DROP \",\"".into()),
        ];
        assert_eq!(steps, expected);
        for other in ["ALTER VIEW c SET SCHEMA s", "ALTER TABLE c ADD COLUMN inherit int", "ALTER TABLE"] {
            assert_eq!(AlterTable::parse(other).unwrap(), None);
        }
    }
}
