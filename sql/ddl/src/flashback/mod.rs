//! FLASHBACK: puts tables, or a whole database, back to an earlier time T, in place.
//!
//! ```text
//!   catalog of T, today's ─► scope ─► target catalog ─► rights ─► Plan
//!   Plan ─► search the keys written since T ─► lock ─► search the rest ─► compare ─► check ─► write, in one commit
//! ```
//!
//! **History only goes forward.** The keys that were written since T get their values of T again, as new versions. So
//! caches, backups and readers of the past see an ordinary transaction, whose size is that of the mistake. Storage that
//! was dropped since T is still there: the catalog names it again, and its note is withdrawn. What was created since T is
//! dropped in the ordinary way, so a flashback can itself be undone.
//!
//! The *scope* is the set of tables, sequences and objects that go back. All others are *outsiders*, and stay as they
//! are. Where the two meet, names are rewritten and foreign keys are checked. What does not fit is refused, with the
//! name of what would have to come along. A flashback of a database is the same thing with a larger scope.
//!
//! Three things never go back: who may see what, the values of sequences, and where rows may be stored.
//!
//! | file | |
//! | --- | --- |
//! | `scope` | what goes back; pure |
//! | `remains` | what the dropped notes know |
//! | `plan` | builds the target catalog from the following parts |
//! | `renaming`, `links`, `rebinding`, `sequences`, `rights` | one aspect of that catalog each |
//! | `staging` | the difference as catalog changes; pure |
//! | `search`, `difference`, `large_objects` | the keys that differ |
//! | `validation` | the constraints between the scope and outsiders |
//! | `writing`, `reloading` | writes the keys, and tells logical decoding |
//! | `report` | the statement's result |
//! | `dropped_database` | the return of a database |
//! | `restoration` | a backup as the past |

mod difference;
pub mod dropped_database;
mod large_objects;
mod links;
mod plan;
mod rebinding;
mod reloading;
mod remains;
mod renaming;
mod report;
pub mod restoration;
mod rights;
mod scope;
mod search;
mod sequences;
mod staging;
mod validation;
mod writing;

pub use self::{
    difference::Difference,
    plan::{Plan, Request, Source},
    report::{ReportLine, count_rows},
    search::Search,
};
