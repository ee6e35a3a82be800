//! `table_to_xml` and its kin, which map the rows of tables, queries and cursors to XML (manual, 9.15.4).
//!
//! The functions read both the rows and the catalog with ordinary read-only queries, so privileges and row security
//! apply. [`schema`] writes the XML Schema documents.

mod schema;

use std::fmt::Write;

use pg::{
    Column, CursorMotion, Error, Kind, Result, Rows, Runtime, StackGuard, Value, host::StatementHost, interrupt,
    parse_within_memory, parsed::not_yet, pg_bail, pg_error, quoted, xml_name,
};

use super::frame::{CallFrame, command_name};

/// The condition on the schemas `n` that belong to a database's document.
const VISIBLE_SCHEMA_CONDITION: &str = "n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', 'flaredb') \
                              AND pg_catalog.has_schema_privilege(n.oid, 'USAGE')";
/// The condition on the relations `c` that belong to a schema's document.
const VISIBLE_TABLE_CONDITION: &str =
    "c.relkind IN ('r', 'm', 'v') AND pg_catalog.has_table_privilege(c.oid, 'SELECT')";

/// The longest element for a NULL: each byte of a column's name may be escaped with seven.
const MAX_NULL_BYTES: usize = 512;

/// A table or a view.
struct Relation {
    oid: u32,
    schema: String,
    name: String,
}

impl Relation {
    fn select_sql(&self) -> String {
        format!("SELECT * FROM {}.{}", quoted(&self.schema), quoted(&self.name))
    }
}

/// One call of a mapping function, with the arguments that all of them have.
struct XmlMapping<'r, 'a> {
    eval_context: &'r Runtime<'a>,
    /// NULL becomes an element with `xsi:nil`, instead of no element.
    includes_nulls: bool,
    /// Each row is an element with the table's name, and no element encloses the rows.
    is_table_forest: bool,
    /// The XML namespace of the result; empty for none.
    target_namespace: &'r str,
}

/// The place of an element in the result.
#[derive(Clone, Copy)]
enum ElementPlacement<'s> {
    /// The element declares the namespaces, and begins with this XML Schema document.
    Outermost(Option<&'s str>),
    Inner,
}

/// Runs the mapping function with this name.
pub(super) fn call_xml_mapping_function(runtime: &Runtime<'_>, name: &str, arguments: &[Value]) -> Result<Value> {
    // The name says what is mapped to what, as in `table_to_xmlschema`. The last three arguments are always the same.
    let ([source @ .., Value::Bool(nulls), Value::Bool(forest), Value::Text(namespace)], Some((kind, result))) =
        (arguments, name.split_once("_to_"))
    else {
        return Ok(Value::Null);
    };

    let mapping = XmlMapping {
        eval_context: runtime,
        includes_nulls: *nulls,
        is_table_forest: *forest,
        target_namespace: namespace,
    };
    let has_schema = result != "xml";
    let has_data = result != "xmlschema";

    let mut out = String::new();
    let xsd = match (kind, source) {
        ("table", [Value::Oid(oid)]) => {
            let missing = || pg_error!(UNDEFINED_TABLE, "relation with OID {oid} does not exist");
            let table = mapping.relations_where(&format!("c.oid = {oid}"))?.pop().ok_or_else(missing)?;
            let xsd = has_schema.then(|| schema::table_xsd(&mapping, &table)).transpose()?;
            if has_data {
                mapping.write_table(&table, ElementPlacement::Outermost(xsd.as_deref()), &mut out)?;
            }
            xsd
        }
        ("query", [Value::Text(query)]) => mapping.run_read_only_query(query, |runtime, columns, rows| {
            let xsd = has_schema.then(|| schema::result_xsd(&mapping, &columns)).transpose()?;
            if has_data {
                let nesting = ElementPlacement::Outermost(xsd.as_deref());
                mapping.write_rows(runtime, &columns, &rows, None, nesting, &mut out)?;
            }
            Ok(xsd)
        })?,
        ("cursor", [Value::Text(cursor)]) => {
            let statement = mapping.session()?.cursor_statement(cursor)?;
            Some(schema::result_xsd(&mapping, &(*statement).as_ref().columns())?)
        }
        ("cursor", [Value::Text(cursor), Value::Int4(count)]) => {
            mapping.write_cursor(cursor, *count, &mut out).map(|()| None)?
        }
        ("schema", [Value::Text(name)]) => {
            let tables = mapping.readable_tables_in(name)?;
            let xsd = has_schema.then(|| schema::schema_xsd(&mapping, name, &tables)).transpose()?;
            if has_data {
                mapping.write_schema(name, &tables, ElementPlacement::Outermost(xsd.as_deref()), &mut out)?;
            }
            xsd
        }
        _ => {
            let xsd = has_schema.then(|| schema::database_xsd(&mapping)).transpose()?;
            if has_data {
                mapping.write_database(ElementPlacement::Outermost(xsd.as_deref()), &mut out)?;
            }
            xsd
        }
    };

    // A result with data has the XML Schema document embedded already.
    Ok(Value::Text(xsd.filter(|_| !has_data).unwrap_or(out)))
}

/// Makes sure that `bytes` more fit into the result. Fails with 53200 if the statement has no room for them.
fn make_room(out: &mut String, bytes: usize) -> Result<()> {
    if out.len() + bytes > out.capacity() {
        interrupt::allocate(2 * (out.len() + bytes))?;
        out.reserve(bytes);
    }
    Ok(())
}

fn element_name(name: &str) -> String {
    xml_name(name, true, false)
}

fn column_as_text(row: &[Value], index: usize) -> String {
    row.get(index).and_then(Value::as_str).unwrap_or_default().to_owned()
}

fn column_as_oid(row: &[Value], index: usize) -> u32 {
    row.get(index).and_then(Value::as_oid).unwrap_or_default()
}

impl XmlMapping<'_, '_> {
    fn session(&self) -> Result<&dyn StatementHost> {
        self.eval_context.host().statements().ok_or_else(|| not_yet("a cursor in this place"))
    }

    /// Runs read-only statements. Hands the result of the last one to `consume`, with a runtime that knows its types.
    fn run_read_only_query<T>(
        &self,
        text: &str,
        consume: impl FnOnce(&Runtime<'_>, Vec<Column>, Rows) -> Result<T>,
    ) -> Result<T> {
        let in_query = |error: Error| match error.position() {
            Some(position) => error.with_internal(text, Some(position)).with_position(None),
            None => error,
        };

        let is_volatile = false;
        let may_commit = false;
        let scope = self.eval_context.call_scope().for_function(is_volatile, may_commit);
        let result = StackGuard::run(|| {
            let frame = CallFrame::new(self.eval_context, &scope)?;
            let mut last_result = None;
            for parsed in parse_within_memory(&frame.standard_text(text)?).map_err(in_query)? {
                if parsed.kind() != Kind::Rows {
                    scope.check_writes(&command_name(parsed.text()))?;
                }
                last_result = Some(frame.run_parsed(&parsed).map_err(in_query)?);
            }

            let (columns, rows) = last_result.ok_or_else(|| pg_error!(DATA_EXCEPTION, "invalid query"))?;
            let runtime = frame.expression_runtime();
            consume(&runtime, columns, rows)
        });
        // The statements have replaced the thread's current catalog. Restore the caller's.
        self.eval_context.activate();
        result
    }

    fn select_rows(&self, query: &str) -> Result<Rows> {
        self.run_read_only_query(query, |_, _, rows| Ok(rows))
    }

    /// Returns the relations `c` in schemas `n` that satisfy `condition`, by name.
    fn relations_where(&self, condition: &str) -> Result<Vec<Relation>> {
        let rows = self.select_rows(&format!(
            "SELECT c.oid, n.nspname, c.relname FROM pg_catalog.pg_class c \
             JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE {condition} ORDER BY c.relname"
        ))?;
        Ok(rows
            .iter()
            .map(|row| Relation {
                oid: column_as_oid(row, 0),
                schema: column_as_text(row, 1),
                name: column_as_text(row, 2),
            })
            .collect())
    }

    /// Returns the tables of a schema that the user may read. Fails with 3F000 for an unknown schema, and with 42501
    /// without USAGE on it.
    fn readable_tables_in(&self, schema: &str) -> Result<Vec<Relation>> {
        // An escape string means the same under both values of `standard_conforming_strings`.
        let literal = format!("E'{}'", schema.replace('\\', r"\\").replace('\'', "''"));

        let usage = self.select_rows(&format!("SELECT pg_catalog.has_schema_privilege({literal}, 'USAGE')"))?;
        if usage.concat().first() != Some(&Value::Bool(true)) {
            pg_bail!(INSUFFICIENT_PRIVILEGE, "permission denied for schema {schema}");
        }
        self.relations_where(&format!("n.nspname = {literal} AND {VISIBLE_TABLE_CONDITION}"))
    }

    fn visible_schemas(&self) -> Result<Vec<String>> {
        let query =
            format!("SELECT n.nspname FROM pg_catalog.pg_namespace n WHERE {VISIBLE_SCHEMA_CONDITION} ORDER BY 1");
        Ok(self.select_rows(&query)?.iter().map(|row| column_as_text(row, 0)).collect())
    }

    fn write_start_tag(&self, name: &str, nesting: ElementPlacement<'_>, out: &mut String) {
        _ = write!(out, "<{name}");
        if let ElementPlacement::Outermost(schema) = nesting {
            out.push_str(" xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\"");
            match (self.target_namespace, schema) {
                ("", None) => {}
                ("", Some(_)) => out.push_str(" xsi:noNamespaceSchemaLocation=\"#\""),
                (namespace, None) => _ = write!(out, " xmlns=\"{namespace}\""),
                (namespace, Some(_)) => _ = write!(out, " xmlns=\"{namespace}\" xsi:schemaLocation=\"{namespace} #\""),
            }
        }
        out.push_str(">\n");
    }

    /// Writes an element around what `content` writes; without a `name`, only the XML Schema document before it.
    fn write_element(
        &self,
        name: Option<&str>,
        nesting: ElementPlacement<'_>,
        out: &mut String,
        content: impl FnOnce(&mut String) -> Result<()>,
    ) -> Result<()> {
        if let Some(name) = name {
            self.write_start_tag(name, nesting, out);
            out.push('\n');
        }
        if let ElementPlacement::Outermost(Some(schema)) = nesting {
            _ = writeln!(out, "{schema}\n");
        }
        content(out)?;
        if let Some(name) = name {
            _ = writeln!(out, "</{name}>");
        }
        Ok(())
    }

    /// Writes the rows of a table, or of a query if `table` is `None`. `runtime` must know the types of the columns.
    fn write_rows(
        &self,
        runtime: &Runtime<'_>,
        columns: &[Column],
        rows: &[Vec<Value>],
        table: Option<&str>,
        nesting: ElementPlacement<'_>,
        out: &mut String,
    ) -> Result<()> {
        let names = Vec::from_iter(columns.iter().map(|column| element_name(&column.name)));
        let row_name = table.filter(|_| self.is_table_forest).unwrap_or("row");
        // In a forest no element encloses the rows, so each row declares the namespaces itself.
        let row_nesting = match nesting {
            ElementPlacement::Outermost(_) if self.is_table_forest => ElementPlacement::Outermost(None),
            _ => ElementPlacement::Inner,
        };

        let root_name = if self.is_table_forest { None } else { Some(table.unwrap_or("table")) };
        self.write_element(root_name, nesting, out, |out| {
            for row in rows {
                self.eval_context.host().interrupted()?;
                runtime.activate();
                make_room(out, self.target_namespace.len() + columns.len() * MAX_NULL_BYTES)?;
                self.write_start_tag(row_name, row_nesting, out);
                for ((column, name), value) in columns.iter().zip(&names).zip(row) {
                    if !value.is_null() {
                        let text = runtime.xml_content(column.oid, value)?;
                        make_room(out, text.len() + 2 * name.len())?;
                        _ = writeln!(out, "  <{name}>{text}</{name}>");
                    } else if self.includes_nulls {
                        _ = writeln!(out, "  <{name} xsi:nil=\"true\"/>");
                    }
                }
                _ = writeln!(out, "</{row_name}>\n");
            }
            Ok(())
        })
    }

    /// Fetches `count` rows from the cursor `name`, and writes them as XML.
    fn write_cursor(&self, name: &str, count: i32, out: &mut String) -> Result<()> {
        let statement = self.session()?.cursor_statement(name)?;
        let statement = (*statement).as_ref();
        let batch = self.session()?.fetch_cursor(name, CursorMotion::By(count.into()), true)?;

        let columns = statement.columns();
        let mut values = batch.values.into_iter();
        let rows = Rows::from_iter((0..batch.count).map(|_| values.by_ref().take(columns.len()).collect()));

        // The cursor's own catalog knows the types of its columns.
        let session_snapshot = self.eval_context.current_session_snapshot();
        let runtime = Runtime::new(&session_snapshot, statement.catalog(), self.eval_context.host());
        self.write_rows(&runtime, &columns, &rows, None, ElementPlacement::Outermost(None), out)
    }

    fn write_table(&self, table: &Relation, nesting: ElementPlacement<'_>, out: &mut String) -> Result<()> {
        let name = element_name(&table.name);
        self.run_read_only_query(&table.select_sql(), |runtime, columns, rows| {
            self.write_rows(runtime, &columns, &rows, Some(&name), nesting, out)
        })
    }

    fn write_schema(
        &self,
        name: &str,
        tables: &[Relation],
        nesting: ElementPlacement<'_>,
        out: &mut String,
    ) -> Result<()> {
        self.write_element(Some(&element_name(name)), nesting, out, |out| {
            for table in tables {
                self.write_table(table, ElementPlacement::Inner, out)?;
                out.push('\n');
            }
            Ok(())
        })
    }

    fn write_database(&self, nesting: ElementPlacement<'_>, out: &mut String) -> Result<()> {
        self.write_element(Some(&element_name(&self.eval_context.session_snapshot.database)), nesting, out, |out| {
            for name in self.visible_schemas()? {
                self.write_schema(&name, &self.readable_tables_in(&name)?, ElementPlacement::Inner, out)?;
                out.push('\n');
            }
            Ok(())
        })
    }
}
