"""The rows and definitions of the features, in a form that two builds or two clusters can compare."""

from tests.faults.together.patience import require
from tests.faults.upgrade.stage import DATABASE

# The services keep their tables elsewhere, because those change by themselves.
SCHEMAS = "('public'::regnamespace, 'office'::regnamespace)"
NOT_OF_EXTENSION = "oid NOT IN (SELECT objid FROM pg_depend WHERE deptype = 'e')"
RELATIONS = f"SELECT * FROM pg_class WHERE relnamespace IN {SCHEMAS} AND {NOT_OF_EXTENSION}"
DEFINITIONS = f"""
WITH relation AS ({RELATIONS})
SELECT 'relation ' || relname, concat_ws(' ', oid, relkind, relowner::regrole, relacl, reloptions, relrowsecurity,
    pg_get_expr(relpartbound, oid), CASE WHEN relkind IN ('i', 'I') THEN pg_get_indexdef(oid) END,
    CASE WHEN relkind IN ('v', 'm') THEN pg_get_viewdef(oid) END) FROM relation
UNION ALL SELECT 'column ' || relname || '.' || attname, concat_ws(' ', attnum, format_type(atttypid, atttypmod), attnotnull, attacl)
    FROM pg_attribute JOIN relation ON attrelid = relation.oid WHERE attnum > 0 AND relkind IN ('r', 'p')
UNION ALL SELECT 'default ' || relname || '.' || adnum, pg_get_expr(adbin, adrelid) FROM pg_attrdef JOIN relation ON adrelid = relation.oid
UNION ALL SELECT 'constraint ' || conrelid::regclass || '.' || conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE connamespace IN {SCHEMAS}
UNION ALL SELECT 'trigger ' || tgname, pg_get_triggerdef(oid) FROM pg_trigger WHERE NOT tgisinternal
UNION ALL SELECT 'rule ' || rulename, definition FROM pg_rules WHERE schemaname = 'public'
UNION ALL SELECT 'policy ' || policyname, concat_ws(' ', roles, qual) FROM pg_policies WHERE schemaname = 'office'
UNION ALL SELECT 'function ' || proname, pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace IN {SCHEMAS} AND prokind <> 'a' AND {NOT_OF_EXTENSION}
UNION ALL SELECT 'extension ' || extname, extversion FROM pg_extension
UNION ALL SELECT 'role ' || rolname, concat_ws(' ', rolpassword, rolcanlogin, rolconnlimit, rolvaliduntil) FROM pg_authid WHERE rolname !~ '^(pg|clerk)_'
"""
ROWS = "SELECT 'rows of {0}', count(*) || ' ' || md5(string_agg(whole::text, ',' ORDER BY whole::text COLLATE \"C\")) FROM {0} AS whole"


def read_contents(stage, node, database=DATABASE):
    """Maps each object's name to its definition, and each table's to the number and the hash of its rows."""
    tables = stage.rows(
        node, f"SELECT oid::regclass::text FROM ({RELATIONS}) AS relation WHERE relkind IN ('r', 'm', 'v')", database
    )
    rows = stage.rows(node, " UNION ALL ".join(ROWS.format(table) for (table,) in tables), database)
    return dict(rows + stage.rows(node, DEFINITIONS, database))


def compare_contents(stage, node, expected, database=DATABASE):
    actual = read_contents(stage, node, database)
    names = sorted(name for name in actual.keys() | expected.keys() if actual.get(name) != expected.get(name))
    differences = [f"{name} is {actual.get(name)!r} instead of {expected.get(name)!r}" for name in names]
    require(not differences, f"{len(differences)} differences: {'; '.join(differences[:5])}")
