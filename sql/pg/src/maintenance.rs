//! VACUUM, ANALYZE, CLUSTER, REINDEX and CHECKPOINT: what they are about.

use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{Node, ReindexObjectType};

use crate::parsed::{parse, table_name as name};

/// A relation's schema, if one was said, and its name.
pub type RelationName = (Option<String>, String);

/// What such a statement names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kept {
    /// A table, and some of its columns.
    Table(RelationName, Vec<String>),
    /// An index.
    Index(RelationName),
    /// All tables of a schema.
    Schema(String),
}

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Maintenance {
    /// What CommandComplete says.
    pub tag: &'static str,
    /// How it is called where it is refused: inside of a transaction. `None`: it may be there.
    pub alone: Option<&'static str>,
    /// What it names; nothing for the whole database.
    pub kept: Vec<Kept>,
    /// ANALYZE, or VACUUM with that option.
    pub analyzes: bool,
}

/// The tables of VACUUM and ANALYZE.
fn tables(relations: &[Option<Node>]) -> Vec<Kept> {
    let column = |node: &Option<Node>| match node {
        Some(Node::String(column)) => Some(column.to_string()),
        _ => None,
    };
    let table = |node: &Option<Node>| match node {
        Some(Node::VacuumRelation(said)) => {
            let relation = said.relation.as_deref()?;
            Some(Kept::Table(name(relation), said.va_cols.iter().filter_map(column).collect()))
        }
        _ => None,
    };
    relations.iter().filter_map(table).collect()
}

impl Maintenance {
    /// Of a text that is one of them. 42601 with the position in bytes.
    pub fn parse(text: &str) -> Result<Self> {
        let mut statements = parse(text)?;
        let (Some(statement), true) = (statements.pop(), statements.is_empty()) else {
            return Err(Error::internal("not one statement"));
        };
        let is_analyze =
            |option: &Node| matches!(option, Node::DefElem(said) if said.defname.as_deref() == Some("analyze"));
        let analyzes = matches!(&statement.node, Node::VacuumStmt(said) if !said.is_vacuumcmd || said.options.iter().flatten().any(is_analyze));
        let said = |tag, alone, kept| Ok(Maintenance { tag, alone, kept, analyzes });
        match &statement.node {
            Node::VacuumStmt(vacuum) if vacuum.is_vacuumcmd => said("VACUUM", Some("VACUUM"), tables(&vacuum.rels)),
            Node::VacuumStmt(analyze) => said("ANALYZE", None, tables(&analyze.rels)),
            Node::CheckPointStmt(_) => said("CHECKPOINT", None, Vec::new()),
            Node::RepackStmt(cluster) => {
                let relation = cluster.relation.as_deref().and_then(|said| said.relation.as_deref());
                let kept: Vec<Kept> =
                    relation.map(|relation| Kept::Table(name(relation), Vec::new())).into_iter().collect();
                said("CLUSTER", kept.is_empty().then_some("CLUSTER"), kept)
            }
            Node::ReindexStmt(reindex) => {
                let relation = reindex.relation.as_deref().map(name).unwrap_or_default();
                let schema = reindex.name.as_deref().unwrap_or_default().to_owned();
                let is_concurrent = |option: &Node| matches!(option, Node::DefElem(said) if said.defname.as_deref() == Some("concurrently"));
                let alone = reindex.params.iter().flatten().any(is_concurrent).then_some("REINDEX CONCURRENTLY");
                match reindex.kind {
                    ReindexObjectType::REINDEX_OBJECT_INDEX => said("REINDEX", alone, vec![Kept::Index(relation)]),
                    ReindexObjectType::REINDEX_OBJECT_TABLE => {
                        said("REINDEX", alone, vec![Kept::Table(relation, Vec::new())])
                    }
                    ReindexObjectType::REINDEX_OBJECT_SCHEMA => {
                        said("REINDEX", Some("REINDEX SCHEMA"), vec![Kept::Schema(schema)])
                    }
                    _ => said("REINDEX", Some("REINDEX DATABASE"), Vec::new()),
                }
            }
            _ => Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "such a statement is not supported yet")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_named() {
        let kept = |text: &str| Maintenance::parse(text).unwrap().kept;
        let table = |schema: Option<&str>, name: &str, columns: &[&str]| {
            let columns = columns.iter().map(|column| (*column).to_owned()).collect();
            Kept::Table((schema.map(str::to_owned), name.to_owned()), columns)
        };
        assert_eq!(kept("vacuum (analyze) s.T, u (a)"), [table(Some("s"), "t", &[]), table(None, "u", &["a"])]);
        assert_eq!(kept("reindex index concurrently i"), [Kept::Index((None, "i".into()))]);
        assert_eq!(kept("cluster t using i"), [table(None, "t", &[])]);
        assert_eq!(Maintenance::parse("reindex t").unwrap_err().state().as_str(), "42601");
        assert_eq!(Maintenance::parse("cluster").unwrap().alone, Some("CLUSTER"));
    }
}
