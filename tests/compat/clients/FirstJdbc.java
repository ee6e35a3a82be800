// JDBC: what tools ask through DatabaseMetaData, and what the driver asks by itself. The port is the first argument.

import java.sql.*;
import java.util.*;

public class FirstJdbc {
    interface Step { void run(Connection c, DatabaseMetaData m) throws Exception; }

    static final String SCHEMA = """
        CREATE TYPE kind AS ENUM ('prose', 'verse');
        CREATE DOMAIN years AS int CHECK (VALUE > 0);
        CREATE TABLE author (id serial PRIMARY KEY, name varchar(40) NOT NULL UNIQUE, age years);
        CREATE TABLE book (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, author int REFERENCES author ON DELETE CASCADE,
            price numeric(10, 2) DEFAULT 1.5, kind kind, facts jsonb, tags text[]);
        CREATE INDEX cheap ON book (price DESC, abs(author)) WHERE author > 0;
        CREATE VIEW names AS SELECT name FROM author;
        CREATE FUNCTION twice(n int) RETURNS int LANGUAGE sql AS 'SELECT n * 2';
        CREATE PROCEDURE bump(INOUT n int) LANGUAGE plpgsql AS 'BEGIN n := n + 1; END';
        COMMENT ON TABLE book IS 'sold';
        CREATE ROLE jdbc_reader;
        GRANT SELECT, UPDATE (price) ON book TO jdbc_reader""";
    static final Map<String, Step> STEPS = new LinkedHashMap<>();

    static void same(Object found, Object wanted) {
        if (!wanted.equals(found)) throw new IllegalStateException(found + " instead of " + wanted);
    }

    static List<String> rows(ResultSet result, String columns) throws SQLException {
        var rows = new ArrayList<String>();
        while (result.next()) {
            var row = new StringJoiner(" ");
            for (var column : columns.split(" ")) row.add(result.getString(column));
            rows.add(row.toString());
        }
        return rows;
    }

    static void are(ResultSet result, String columns, String... wanted) throws SQLException {
        same(rows(result, columns), List.of(wanted));
    }

    static void have(ResultSet result, String columns, String... wanted) throws SQLException {
        var missing = new ArrayList<>(List.of(wanted));
        missing.removeAll(rows(result, columns));
        same(missing, List.of());
    }

    static void metadata() {
        STEPS.put("server", (c, m) -> {
            same(List.of(m.getMaxTableNameLength(), m.getMaxColumnsInIndex()), List.of(63, 32));
            same(m.getDefaultTransactionIsolation(), Connection.TRANSACTION_READ_COMMITTED);
        });
        STEPS.put("keywords", (c, m) -> same(m.getSQLKeywords().contains("vacuum"), true));
        STEPS.put("catalogs and schemas", (c, m) -> {
            have(m.getCatalogs(), "TABLE_CAT", "client");
            are(m.getSchemas(), "TABLE_SCHEM", "information_schema", "pg_catalog", "public");
        });
        STEPS.put("tables", (c, m) -> are(m.getTables(null, null, "%", new String[] {"TABLE", "VIEW", "SEQUENCE"}), "TABLE_NAME REMARKS",
            "author_id_seq null", "book_id_seq null", "author null", "book sold", "names null"));
        STEPS.put("columns", (c, m) -> are(m.getColumns(null, "public", "book", "%"), "TYPE_NAME DATA_TYPE COLUMN_DEF IS_AUTOINCREMENT",
            "int4 4 null YES", "int4 4 null NO", "numeric 2 1.5 NO", "kind 12 null NO", "jsonb 1111 null NO", "_text 2003 null NO"));
        STEPS.put("primary keys", (c, m) -> {
            are(m.getPrimaryKeys(null, "public", "book"), "COLUMN_NAME KEY_SEQ PK_NAME", "id 1 book_pkey");
            are(m.getBestRowIdentifier(null, "public", "book", 0, false), "COLUMN_NAME", "id");
        });
        STEPS.put("foreign keys", (c, m) -> {
            are(m.getImportedKeys(null, "public", "book"), "FKCOLUMN_NAME PK_NAME DELETE_RULE", "author author_pkey 0");
            are(m.getExportedKeys(null, "public", "author"), "FK_NAME", "book_author_fkey");
        });
        STEPS.put("indexes", (c, m) -> are(m.getIndexInfo(null, "public", "book", false, false), "COLUMN_NAME ASC_OR_DESC FILTER_CONDITION",
            "id A null", "price D (author > 0)", "abs(author) A (author > 0)"));
        STEPS.put("types", (c, m) -> have(m.getTypeInfo(), "TYPE_NAME DATA_TYPE", "int4 4", "kind 12", "_kind 2003", "years 2001"));
        STEPS.put("user's types", (c, m) -> are(m.getUDTs(null, "public", "%", new int[] {Types.DISTINCT}),
            "TYPE_NAME BASE_TYPE", "years 4"));
        STEPS.put("functions", (c, m) -> {
            are(m.getFunctions(null, "public", "%"), "FUNCTION_NAME FUNCTION_TYPE", "twice 1");
            are(m.getFunctionColumns(null, "public", "twice", "%"), "COLUMN_NAME TYPE_NAME", "returnValue int4", "n int4");
        });
        STEPS.put("procedures", (c, m) -> {
            are(m.getProcedures(null, "public", "%"), "PROCEDURE_NAME", "bump");
            are(m.getProcedureColumns(null, "public", "bump", "%"), "COLUMN_NAME COLUMN_TYPE", "n 2");
        });
        STEPS.put("privileges", (c, m) -> {
            have(m.getTablePrivileges(null, "public", "book"), "GRANTEE PRIVILEGE", "jdbc_reader SELECT", "postgres DELETE");
            have(m.getColumnPrivileges(null, "public", "book", "price"), "GRANTEE PRIVILEGE", "jdbc_reader UPDATE");
        });
        STEPS.put("describe a statement", (c, m) -> {
            var select = c.prepareStatement("SELECT id, name FROM author WHERE id = ?");
            var found = select.getMetaData();
            same(List.of(found.isAutoIncrement(1), found.getTableName(2), found.getPrecision(2), found.isNullable(2)),
                List.of(true, "author", 40, 0));
            same(select.getParameterMetaData().getParameterTypeName(1), "int4");
        });
    }

    static void statements() {
        STEPS.put("batch of upserts with keys", (c, m) -> {
            var insert = c.prepareStatement(
                "INSERT INTO author (name) VALUES (?) ON CONFLICT (name) DO UPDATE SET age = 1", new String[] {"id"});
            for (var name : List.of("Ada", "Eve", "Ada")) {
                insert.setString(1, name);
                insert.addBatch();
            }
            insert.executeBatch();
            are(insert.getGeneratedKeys(), "id", "1", "2", "1");
        });
        STEPS.put("enums, json and arrays", (c, m) -> {
            var insert = c.prepareStatement("INSERT INTO book (kind, facts, tags) VALUES (?, ?, ?) RETURNING kind, facts, tags[1]");
            insert.setObject(1, "verse", Types.OTHER);
            insert.setObject(2, "[1,2]", Types.OTHER);
            insert.setArray(3, c.createArrayOf("text", new String[] {"x y"}));
            // From the fifth time on the statement has a name.
            for (int n = 0; n < 7; n++) are(insert.executeQuery(), "kind facts tags", "verse [1, 2] x y");
        });
        STEPS.put("updatable result", (c, m) -> {
            var row = c.createStatement(ResultSet.TYPE_SCROLL_INSENSITIVE, ResultSet.CONCUR_UPDATABLE).executeQuery("SELECT * FROM author");
            row.next();
            row.updateInt("age", 36);
            row.updateRow();
            row.refreshRow();
            same(row.getInt("age"), 36);
        });
        STEPS.put("call", (c, m) -> {
            var call = c.prepareCall("{? = call twice(?)}");
            call.registerOutParameter(1, Types.INTEGER);
            call.setInt(2, 4);
            call.execute();
            same(call.getInt(1), 8);
        });
        STEPS.put("savepoint, error code and cursor", (c, m) -> {
            c.setAutoCommit(false);
            var statement = c.createStatement();
            var before = c.setSavepoint();
            try {
                same(statement.executeUpdate("UPDATE author SET name = 'Ada'"), "an error");
            } catch (SQLException error) {
                same(error.getSQLState(), "23505");
            }
            c.rollback(before);
            statement.setFetchSize(1);
            are(statement.executeQuery("SELECT name FROM names ORDER BY 1"), "name", "Ada", "Eve");
            c.commit();
        });
        STEPS.put("large objects", (c, m) -> {
            c.setAutoCommit(false);
            c.createStatement().execute("CREATE TABLE scan (image oid, note oid)");
            var image = new byte[100_000];
            new Random(1).nextBytes(image);
            var insert = c.prepareStatement("INSERT INTO scan VALUES (?, ?)");
            insert.setBlob(1, new java.io.ByteArrayInputStream(image));
            insert.setClob(2, new javax.sql.rowset.serial.SerialClob("Greetings".toCharArray()));
            insert.execute();
            c.commit();
            var row = c.createStatement().executeQuery("TABLE scan");
            row.next();
            same(Arrays.equals(row.getBlob(1).getBinaryStream().readAllBytes(), image), true);
            row.getBlob(1).truncate(3000);
            same(List.of(row.getBlob(1).length(), row.getClob(2).getSubString(1, 2)), List.of(3000L, "Gr"));
            c.rollback();
        });
        STEPS.put("strings for an enum, by a cast", (c, m) -> {
            c.createStatement().execute("CREATE CAST (varchar AS kind) WITH INOUT AS IMPLICIT");
            var insert = c.prepareStatement("INSERT INTO book (kind) VALUES (?) RETURNING kind");
            insert.setString(1, "prose");
            for (int n = 0; n < 7; n++) are(insert.executeQuery(), "kind", "prose");
        });
        STEPS.put("alter", (c, m) -> {
            c.createStatement().execute("ALTER TABLE book DROP author, ALTER price TYPE numeric(12, 3)");
            are(m.getColumns(null, "public", "book", "price"), "ORDINAL_POSITION COLUMN_SIZE DECIMAL_DIGITS", "2 12 3");
        });
    }

    public static void main(String[] arguments) {
        STEPS.put("create", (c, m) -> c.createStatement().execute(SCHEMA));
        metadata();
        statements();
        System.out.println("STEPS " + STEPS.size());
        STEPS.forEach((name, step) -> {
            try (var c = DriverManager.getConnection("jdbc:postgresql://127.0.0.1:" + arguments[0] + "/client?user=postgres")) {
                step.run(c, c.getMetaData());
                System.out.println("PASSED " + name);
            } catch (Exception error) {
                System.out.println("FAILED " + name + ": " + error);
            }
        });
    }
}
