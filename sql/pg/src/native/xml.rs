//! XML.

use super::{Cost, Entry};

pub(super) const ENTRIES: &[Entry] = &[
    Entry::cost(Cost::Constant, "xmlvalidate"),
    Entry::cost(Cost::Linear(2), "xml_out xml_send xmltotext xmlcomment"),
    Entry::cost(Cost::Linear(4), "xmlconcat2"),
    // A sign becomes up to six, in a buffer that doubles.
    Entry::cost(Cost::Linear(8), "xmltext"),
    Entry::cost(
        Cost::Linear(4),
        "xml_in xml_recv texttoxml xml_is_well_formed xml_is_well_formed_content xml_is_well_formed_document",
    ),
    Entry::cost(Cost::Checked, "xpath xpath_exists xmlexists"),
    Entry::cost(
        Cost::Checked,
        "cursor_to_xml cursor_to_xmlschema database_to_xml database_to_xml_and_xmlschema database_to_xmlschema
         query_to_xml query_to_xml_and_xmlschema query_to_xmlschema schema_to_xml schema_to_xml_and_xmlschema
         schema_to_xmlschema table_to_xml table_to_xml_and_xmlschema table_to_xmlschema",
    ),
];
