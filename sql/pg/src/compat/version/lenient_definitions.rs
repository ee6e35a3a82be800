//! Rejects the definitions that the rupg library accepts and PostgreSQL 18 does not.

use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{DefElem, List, Node};

use crate::{extensions, parse::parsed::not_yet};

fn options(list: &List) -> impl Iterator<Item = &DefElem> {
    list.iter().flatten().filter_map(|node| if let Node::DefElem(option) = node { Some(&**option) } else { None })
}

/// Returns whether a node is RETURN, or a list that contains one at any depth.
fn has_return(node: &Node) -> bool {
    match node {
        Node::List(list) => list.iter().flatten().any(has_return),
        other => matches!(other, Node::ReturnStmt(_)),
    }
}

/// Fails with 58P01 for a function of a C library that is no extension, and with 42P13 for an attribute that a
/// procedure cannot have. rupg has stand-ins for the functions of PostgreSQL's test library. Fails with 0A000 for
/// RETURN within BEGIN ATOMIC, which rupg does not analyse.
pub(crate) fn check(node: &Node) -> Result<()> {
    match node {
        Node::CreateFunctionStmt(create) if extensions::recognize_native_object(node).is_none() => {
            if create.sql_body.as_ref().is_some_and(|body| matches!(body, Node::List(_)) && has_return(body)) {
                return Err(not_yet("RETURN within BEGIN ATOMIC"));
            }
            let argument = |name: &str| {
                options(&create.options).find(|candidate| candidate.defname.as_deref() == Some(name))?.arg.as_ref()
            };
            if let (Some(Node::String(language)), Some(Node::List(source))) = (argument("language"), argument("as"))
                && let (true, Some(Some(Node::String(file)))) = (language.eq_ignore_ascii_case("c"), source.first())
            {
                let message = format!("could not access file \"{file}\": No such file or directory");
                return Err(Error::new(SqlState::UNDEFINED_FILE, message));
            }
            Ok(())
        }
        Node::AlterFunctionStmt(alter) if alter.objtype == rupg_sql::nodes::ObjectType::OBJECT_PROCEDURE => {
            let invalid = options(&alter.actions)
                .find(|candidate| !matches!(candidate.defname.as_deref(), Some("security" | "set")));
            invalid.map_or(Ok(()), |option| {
                let error =
                    Error::new(SqlState::INVALID_FUNCTION_DEFINITION, "invalid attribute in procedure definition");
                Err(error.with_position(usize::try_from(option.location).ok()))
            })
        }
        _ => Ok(()),
    }
}
