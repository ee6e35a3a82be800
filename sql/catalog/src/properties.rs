//! The stored fields of the objects that have no [SQL definition](pg::ObjectKind::has_sql_definition): publications,
//! their tables, and event triggers.
//!
//! A descriptor's `tables` and `objects` hold what such an object refers to:
//!
//! | kind | `tables` | `objects` | `schema` |
//! | --- | --- | --- | --- |
//! | `PublishedTable` | the table | the publication | |
//! | `PublishedSchema` | | the publication | the published schema |
//! | `EventTrigger` | | the function | |

use prost::{Message, Oneof};

/// The fields that only one kind of object has.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum Properties {
    /// The fields of a publication.
    #[prost(message, tag = "20")]
    Publication(Publication),
    /// The fields of a table's membership in a publication.
    #[prost(message, tag = "21")]
    PublishedTable(PublishedTable),
    /// The fields of an event trigger.
    #[prost(message, tag = "22")]
    EventTrigger(EventTrigger),
}

impl Properties {
    /// Returns the text of COMMENT ON; empty if there is none.
    pub fn comment(&self) -> &str {
        match self {
            Properties::Publication(publication) => &publication.comment,
            Properties::EventTrigger(trigger) => &trigger.comment,
            Properties::PublishedTable(_) => "",
        }
    }
}

/// A row of `pg_publication`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Publication {
    /// True for FOR ALL TABLES.
    #[prost(bool, tag = "1")]
    pub all_tables: bool,
    /// Whether INSERT is published.
    #[prost(bool, tag = "2")]
    pub insert: bool,
    /// Whether UPDATE is published.
    #[prost(bool, tag = "3")]
    pub update: bool,
    /// Whether DELETE is published.
    #[prost(bool, tag = "4")]
    pub delete: bool,
    /// Whether TRUNCATE is published.
    #[prost(bool, tag = "5")]
    pub truncate: bool,
    /// Whether the changes of a partition are published as those of its topmost published ancestor.
    #[prost(bool, tag = "6")]
    pub via_root: bool,
    /// The text of COMMENT ON; empty if there is none.
    #[prost(string, tag = "7")]
    pub comment: String,
}

/// A row of `pg_publication_rel`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PublishedTable {
    /// The ids of the columns in the column list, ascending; empty if there is no list.
    #[prost(uint32, repeated, tag = "1")]
    pub columns: Vec<u32>,
    /// The row filter, with the present names of its columns and without the table's name.
    #[prost(string, optional, tag = "2")]
    pub filter: Option<String>,
    /// The ids of the columns that the row filter reads.
    #[prost(uint32, repeated, tag = "3")]
    pub filter_columns: Vec<u32>,
}

/// A row of `pg_event_trigger`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EventTrigger {
    /// The [name](pg::ddl::DdlEvent::name) of the event.
    #[prost(string, tag = "1")]
    pub event: String,
    /// The command tags for which the trigger fires, in upper case; empty for all.
    #[prost(string, repeated, tag = "2")]
    pub tags: Vec<String>,
    /// The letter of `evtenabled`: `O` (origin), `R` (replica), `A` (always) or `D` (disabled).
    #[prost(uint32, tag = "3")]
    pub enabled: u32,
    /// The text of COMMENT ON; empty if there is none.
    #[prost(string, tag = "4")]
    pub comment: String,
}
