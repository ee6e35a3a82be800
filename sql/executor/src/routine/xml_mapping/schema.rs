//! The XML Schema documents that describe tables, schemas and databases (SQL/XML, mappings of SQL to XML Schema).

use std::{collections::BTreeMap, fmt::Write};

use pg::{Column, Error, Result, Value, oid, xml_name};

use super::{
    Relation, VISIBLE_SCHEMA_CONDITION, VISIBLE_TABLE_CONDITION, XmlMapping, column_as_oid, column_as_text,
    element_name,
};

const DATE_PATTERN: &str = r"\p{Nd}{4}-\p{Nd}{2}-\p{Nd}{2}";
const TIME_PATTERN: &str = r"\p{Nd}{2}:\p{Nd}{2}:\p{Nd}{2}(.\p{Nd}+)?";
const TIME_ZONE_PATTERN: &str = r"(\+|-)\p{Nd}{2}:\p{Nd}{2}";
/// The definition that stands for the type `xml`.
const ANY_CONTENT_XSD: &str = "<xsd:complexType mixed=\"true\">\n  <xsd:sequence>\n    <xsd:any name=\"element\" \
                           minOccurs=\"0\" maxOccurs=\"unbounded\" processContents=\"skip\"/>\n  </xsd:sequence>\n\
                           </xsd:complexType>\n";
/// The attributes of an element that may occur any number of times.
const UNBOUNDED_OCCURS_ATTRIBUTES: &str = " minOccurs=\"0\" maxOccurs=\"unbounded\"";
/// The bytes that the type modifiers of character types and of `numeric` add.
const VARHDRSZ: i32 = 4;

/// A row of `pg_type`.
struct SqlType {
    schema: String,
    name: String,
    /// For a domain, the oid and the modifier of the type directly below it.
    domain_base: Option<(u32, i32)>,
}

/// An XML Schema document that is being written.
struct SchemaWriter<'m> {
    mapping: &'m XmlMapping<'m, 'm>,
    sql_types_by_oid: BTreeMap<u32, SqlType>,
    document: String,
}

/// Describes a table.
pub(super) fn table_xsd(mapping: &XmlMapping<'_, '_>, table: &Relation) -> Result<String> {
    let columns = columns_of(mapping, &[table.oid])?;
    SchemaWriter::new(mapping, &columns)?.finish_table_or_query_xsd(&columns, Some(table))
}

/// Describes the result of a query.
pub(super) fn result_xsd(mapping: &XmlMapping<'_, '_>, columns: &[Column]) -> Result<String> {
    let columns = Vec::from_iter(columns.iter().map(|column| (column.name.clone(), column.oid)));
    SchemaWriter::new(mapping, &columns)?.finish_table_or_query_xsd(&columns, None)
}

/// Describes a schema with these tables.
pub(super) fn schema_xsd(mapping: &XmlMapping<'_, '_>, name: &str, tables: &[Relation]) -> Result<String> {
    let columns = columns_of(mapping, &Vec::from_iter(tables.iter().map(|table| table.oid)))?;
    let mut writer = SchemaWriter::new(mapping, &columns)?;

    let (group, kind, occurs) = if mapping.is_table_forest {
        ("sequence", "RowType", UNBOUNDED_OCCURS_ATTRIBUTES)
    } else {
        ("all", "TableType", "")
    };
    let member = |table: &Relation| {
        element_declaration(&table.name, &xml_type_name(mapping, kind, &[name, &table.name]), occurs)
    };
    let schema_type = xml_type_name(mapping, "SchemaType", &[name]);
    writer.write_complex_type(&schema_type, group, tables.iter().map(member));
    Ok(writer.finish(name, &schema_type))
}

/// Describes the session's database.
pub(super) fn database_xsd(mapping: &XmlMapping<'_, '_>) -> Result<String> {
    let tables = mapping.relations_where(&format!("{VISIBLE_SCHEMA_CONDITION} AND {VISIBLE_TABLE_CONDITION}"))?;
    let mut tables = Vec::from_iter(tables.iter().map(|table| table.oid));
    tables.sort_unstable();
    let mut writer = SchemaWriter::new(mapping, &columns_of(mapping, &tables)?)?;

    let member = |schema: &String| element_declaration(schema, &xml_type_name(mapping, "SchemaType", &[schema]), "");
    let catalog_type = xml_type_name(mapping, "CatalogType", &[]);
    writer.write_complex_type(&catalog_type, "all", mapping.visible_schemas()?.iter().map(member));
    Ok(writer.finish(mapping.eval_context.session_snapshot.database.as_str(), &catalog_type))
}

/// Returns the name and the type of each column of these tables, in their order.
fn columns_of(mapping: &XmlMapping<'_, '_>, tables: &[u32]) -> Result<Vec<(String, u32)>> {
    let list = Vec::from_iter(tables.iter().map(u32::to_string)).join(",");
    let rows = mapping.select_rows(&format!(
        "SELECT attname, atttypid FROM pg_catalog.pg_attribute \
         JOIN pg_catalog.unnest('{{{list}}}'::pg_catalog.oid[]) WITH ORDINALITY AS t (id, place) ON attrelid = id \
         WHERE attnum > 0 AND NOT attisdropped ORDER BY place, attnum"
    ))?;
    Ok(rows.iter().map(|row| (column_as_text(row, 0), column_as_oid(row, 1))).collect())
}

/// Returns the name of an object's XML type: `kind`, the database and the object's `names`, separated by periods.
fn xml_type_name(mapping: &XmlMapping<'_, '_>, kind: &str, names: &[&str]) -> String {
    let parts = std::iter::once(mapping.eval_context.session_snapshot.database.as_str()).chain(names.iter().copied());
    parts.fold(kind.to_owned(), |prefix, part| format!("{prefix}.{}", xml_name(part, true, true)))
}

fn element_declaration(name: &str, type_name: &str, attributes: &str) -> String {
    format!("<xsd:element name=\"{}\" type=\"{type_name}\"{attributes}/>", element_name(name))
}

/// Returns the XML Schema type that a built-in type restricts, and the facets. `None` for a type without one.
fn xsd_restriction(type_oid: u32, shows_hex: bool) -> Option<(&'static str, String)> {
    let range = |max: i64| {
        format!("\n    <xsd:maxInclusive value=\"{max}\"/>\n    <xsd:minInclusive value=\"{}\"/>\n  ", -max - 1)
    };
    let pattern = |parts: &[&str]| format!("\n    <xsd:pattern value=\"{}\"/>\n  ", parts.concat());
    Some(match type_oid {
        oid::BPCHAR | oid::VARCHAR | oid::TEXT => ("string", "\n  ".to_owned()),
        oid::BYTEA => (if shows_hex { "hexBinary" } else { "base64Binary" }, "\n  ".to_owned()),
        oid::INT2 => ("short", range(i16::MAX.into())),
        oid::INT4 => ("int", range(i32::MAX.into())),
        oid::INT8 => ("long", range(i64::MAX)),
        oid::FLOAT4 => ("float", String::new()),
        oid::FLOAT8 => ("double", String::new()),
        oid::BOOL => ("boolean", String::new()),
        oid::DATE => ("date", pattern(&[DATE_PATTERN])),
        oid::TIME => ("time", pattern(&[TIME_PATTERN])),
        oid::TIMETZ => ("time", pattern(&[TIME_PATTERN, TIME_ZONE_PATTERN])),
        oid::TIMESTAMP => ("dateTime", pattern(&[DATE_PATTERN, "T", TIME_PATTERN])),
        oid::TIMESTAMPTZ => ("dateTime", pattern(&[DATE_PATTERN, "T", TIME_PATTERN, TIME_ZONE_PATTERN])),
        _ => return None,
    })
}

impl<'m> SchemaWriter<'m> {
    /// Begins a document with the definitions of the types of these columns.
    fn new(mapping: &'m XmlMapping<'m, 'm>, columns: &[(String, u32)]) -> Result<Self> {
        let rows = mapping.select_rows(
            "SELECT t.oid, n.nspname, t.typname, t.typbasetype, t.typtypmod FROM pg_catalog.pg_type t \
             JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace",
        )?;
        let sql_type = |row: &Vec<Value>| {
            let base = if let [.., Value::Oid(base @ 1..), Value::Int4(modifier)] = row[..] {
                Some((base, modifier))
            } else {
                None
            };
            (
                column_as_oid(row, 0),
                SqlType { schema: column_as_text(row, 1), name: column_as_text(row, 2), domain_base: base },
            )
        };

        let mut out = "<xsd:schema\n    xmlns:xsd=\"http://www.w3.org/2001/XMLSchema\"".to_owned();
        if !mapping.target_namespace.is_empty() {
            _ = write!(
                out,
                "\n    targetNamespace=\"{}\"\n    elementFormDefault=\"qualified\"",
                mapping.target_namespace
            );
        }
        let mut writer =
            SchemaWriter { mapping, sql_types_by_oid: rows.iter().map(sql_type).collect(), document: out + ">\n\n" };

        // Each type is defined once: those of the columns, and then those below their domains.
        let column_types = Vec::from_iter(columns.iter().map(|(_, type_oid)| *type_oid));
        let bases =
            Vec::from_iter(column_types.iter().filter_map(|type_oid| Some(writer.domain_base_type(*type_oid)?.0)));
        let mut defined_types = Vec::new();
        for type_oid in column_types.into_iter().chain(bases) {
            if !defined_types.contains(&type_oid) {
                defined_types.push(type_oid);
                writer.write_simple_type(type_oid)?;
            }
        }
        Ok(writer)
    }

    /// For a domain, returns the oid and the modifier of the first type below it that is no domain.
    fn domain_base_type(&self, type_oid: u32) -> Option<(u32, i32)> {
        let below = |type_oid: u32| self.sql_types_by_oid.get(&type_oid)?.domain_base;
        std::iter::successors(below(type_oid), |(base, _)| below(*base)).last()
    }

    /// Returns the XML name of an SQL type.
    fn xml_name_of_type(&self, type_oid: u32, modifier: i32) -> Result<String> {
        let length = modifier - VARHDRSZ;
        let (name, parameters) = match type_oid {
            oid::BPCHAR => ("CHAR", vec![length]),
            oid::VARCHAR => ("VARCHAR", vec![length]),
            oid::NUMERIC => ("NUMERIC", vec![(length >> 16) & 0xffff, length & 0xffff]),
            oid::TIME => ("TIME", vec![modifier]),
            oid::TIMETZ => ("TIME_WTZ", vec![modifier]),
            oid::TIMESTAMP => ("TIMESTAMP", vec![modifier]),
            oid::TIMESTAMPTZ => ("TIMESTAMP_WTZ", vec![modifier]),
            oid::INT2 => ("SMALLINT", Vec::new()),
            oid::INT4 => ("INTEGER", Vec::new()),
            oid::INT8 => ("BIGINT", Vec::new()),
            oid::FLOAT4 => ("REAL", Vec::new()),
            oid::FLOAT8 => ("DOUBLE", Vec::new()),
            oid::BOOL => ("BOOLEAN", Vec::new()),
            oid::DATE => ("DATE", Vec::new()),
            oid::XML => ("XML", Vec::new()),
            _ => {
                let row = self
                    .sql_types_by_oid
                    .get(&type_oid)
                    .ok_or_else(|| Error::internal(format!("cache lookup failed for type {type_oid}")))?;
                let kind = if row.domain_base.is_some() { "Domain" } else { "UDT" };
                return Ok(xml_type_name(self.mapping, kind, &[&row.schema, &row.name]));
            }
        };

        // A modifier of -1 means that the type has no parameters.
        let parameters = parameters.into_iter().filter(|_| modifier >= 0);
        Ok(parameters.fold(name.to_owned(), |prefix, parameter| format!("{prefix}_{parameter}")))
    }

    /// Writes the XML Schema definition of one SQL type. A domain restricts its base type.
    fn write_simple_type(&mut self, type_oid: u32) -> Result<()> {
        if type_oid == oid::XML {
            _ = writeln!(self.document, "{ANY_CONTENT_XSD}");
            return Ok(());
        }

        let shows_hex = self.mapping.eval_context.setting("xmlbinary").as_deref() == Some("hex");
        let content = match (xsd_restriction(type_oid, shows_hex), self.domain_base_type(type_oid)) {
            (Some((base, facets)), _) => format!("  <xsd:restriction base=\"xsd:{base}\">{facets}</xsd:restriction>\n"),
            (_, Some((base, modifier))) => {
                format!("  <xsd:restriction base=\"{}\"/>\n", self.xml_name_of_type(base, modifier)?)
            }
            _ => String::new(),
        };
        let name = self.xml_name_of_type(type_oid, -1)?;
        _ = writeln!(self.document, "<xsd:simpleType name=\"{name}\">\n{content}</xsd:simpleType>\n");
        Ok(())
    }

    /// Defines a type that consists of these elements. `group` is `sequence` or `all`.
    fn write_complex_type(&mut self, name: &str, group: &str, members: impl IntoIterator<Item = String>) {
        _ = writeln!(self.document, "<xsd:complexType name=\"{name}\">\n  <xsd:{group}>");
        self.document.extend(members.into_iter().map(|member| format!("    {member}\n")));
        _ = writeln!(self.document, "  </xsd:{group}>\n</xsd:complexType>\n");
    }

    /// Finishes the document for the rows of a table, or of a query if `table` is `None`.
    fn finish_table_or_query_xsd(mut self, columns: &[(String, u32)], table: Option<&Relation>) -> Result<String> {
        let mapping = self.mapping;
        let [row_type, table_type] = ["RowType", "TableType"].map(|kind| {
            table.map_or_else(|| kind.to_owned(), |table| xml_type_name(mapping, kind, &[&table.schema, &table.name]))
        });

        let nulls = if mapping.includes_nulls { "nillable=\"true\"" } else { "minOccurs=\"0\"" };
        let mut members = Vec::new();
        for (name, type_oid) in columns {
            let name = element_name(name);
            let column_type = self.xml_name_of_type(*type_oid, -1)?;
            members.push(format!("<xsd:element name=\"{name}\" type=\"{column_type}\" {nulls}></xsd:element>"));
        }
        self.write_complex_type(&row_type, "sequence", members);

        let name = table.map(|table| table.name.as_str());
        if mapping.is_table_forest {
            return Ok(self.finish(name.unwrap_or("row"), &row_type));
        }
        self.write_complex_type(
            &table_type,
            "sequence",
            [element_declaration("row", &row_type, UNBOUNDED_OCCURS_ATTRIBUTES)],
        );
        Ok(self.finish(name.unwrap_or("table"), &table_type))
    }

    /// Ends the document with the declaration of the outermost element.
    fn finish(self, name: &str, root_type: &str) -> String {
        format!("{}{}\n\n</xsd:schema>", self.document, element_declaration(name, root_type, ""))
    }
}
