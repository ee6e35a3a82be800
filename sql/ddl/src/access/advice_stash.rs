//! Changes of the advice stashes, for the functions of `pg_stash_advice`.
//!
//! The stashes lie in the cluster's configuration. So a change is transactional and durable, and every
//! node has it before its next statement.

use analyzer::ddl::StashChange;
use catalog::{
    CatalogSnapshot,
    access::denied,
    configuration::AdviceStash,
    error::{SqlError, SqlResult, SqlState, sql_bail},
};
use planner::advice::Advice;

/// The most bytes that all stashes may take, because each change of the configuration stores them again.
const MAX_BYTES: usize = 256 << 10;
/// The bytes that a stash or an entry takes beside its text.
const ENTRY_BYTES: usize = 16;
/// The longest name of a stash, as of any identifier.
const MAX_NAME_BYTES: usize = 63;

/// Applies `change` to the stash `name`. Fails with 42501 unless the user is a superuser, with 42704 or 42710 if the
/// stash is missing or exists, with 22023 for a bad name or malformed advice, and with 54000 if the stashes are full.
pub(super) fn apply(
    catalog: &CatalogSnapshot,
    stashes: &mut Vec<AdviceStash>,
    name: &str,
    change: &StashChange,
) -> SqlResult<()> {
    if !catalog.is_superuser() {
        return Err(denied("permission denied to change an advice stash").with_hint("Only superusers may do that."));
    }

    match (change, stashes.iter().position(|stash| stash.name == name)) {
        (StashChange::Create, None) if name.is_empty() || name.len() > MAX_NAME_BYTES => {
            sql_bail!(INVALID_PARAMETER_VALUE, "the name of an advice stash has 1 to {MAX_NAME_BYTES} bytes");
        }
        (StashChange::Create, None) => stashes.push(AdviceStash { name: name.to_owned(), ..AdviceStash::default() }),
        (StashChange::Create, Some(_)) => {
            sql_bail!(DUPLICATE_OBJECT, "advice stash \"{name}\" already exists");
        }
        (_, None) => {
            sql_bail!(UNDEFINED_OBJECT, "advice stash \"{name}\" does not exist");
        }
        (StashChange::Drop, Some(at)) => _ = stashes.remove(at),
        (StashChange::Remove(query_id), Some(at)) => _ = stashes[at].advice.remove(query_id),
        (StashChange::Set(query_id, advice), Some(at)) => {
            Advice::parse(advice)?;
            stashes[at].advice.insert(*query_id, advice.clone());
        }
    }

    let texts = stashes.iter().flat_map(|stash| stash.advice.values().chain([&stash.name]));
    let grows = matches!(change, StashChange::Create | StashChange::Set(..));
    if grows && texts.map(|text| text.len() + ENTRY_BYTES).sum::<usize>() > MAX_BYTES {
        let message = format!("the advice stashes hold at most {MAX_BYTES} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Remove unneeded advice."));
    }
    Ok(())
}
