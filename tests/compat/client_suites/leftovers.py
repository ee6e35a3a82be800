"""Finds and drops the objects that tests leave behind in a server."""

import psycopg

FOUND = """
WITH own AS (SELECT oid AS schema, nspname AS name FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$)'),
  kinds(key, kind) AS (VALUES ('r', 'TABLE'), ('p', 'TABLE'), ('v', 'VIEW'), ('m', 'MATERIALIZED VIEW'), ('S', 'SEQUENCE'), ('c', 'TYPE'))
SELECT format('DROP %s IF EXISTS %I.%I CASCADE', kind, name, relname)
  FROM pg_class JOIN own ON schema = relnamespace JOIN kinds ON key = relkind::text
UNION ALL SELECT format('DROP TYPE IF EXISTS %I.%I CASCADE', name, typname)
  FROM pg_type JOIN own ON schema = typnamespace WHERE typtype IN ('e', 'd', 'r')
UNION ALL SELECT format('DROP %s IF EXISTS %I.%I(%s) CASCADE', CASE prokind WHEN 'a' THEN 'AGGREGATE' ELSE 'ROUTINE' END, name, proname,
    pg_get_function_identity_arguments(pg_proc.oid))
  FROM pg_proc JOIN own ON schema = pronamespace
UNION ALL SELECT format('DROP SCHEMA IF EXISTS %I CASCADE', name) FROM own WHERE name <> 'public'
UNION ALL SELECT format('DROP EXTENSION IF EXISTS %I CASCADE', extname) FROM pg_extension WHERE extname <> 'plpgsql'
UNION ALL SELECT format('DROP DATABASE IF EXISTS %I WITH (FORCE)', datname) FROM pg_database WHERE datname !~ '^(template[01]|postgres)$'
UNION ALL SELECT format('DROP ROLE IF EXISTS %I', rolname) FROM pg_roles WHERE rolname !~ '^(pg_|postgres$)'
"""
# Terminates the open transactions of failed tests, which would keep their locks.
FORSAKEN = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE state LIKE 'idle in transaction%' AND pid <> pg_backend_pid()"


def connected(dsn):
    connection = psycopg.connect(dsn, autocommit=True)
    connection.execute("SET lock_timeout = '5s'; SET client_min_messages = error")
    return connection


def found(dsn):
    """The DROP statements for all leftover objects; none if the server refuses the query."""
    with connected(dsn) as connection:
        result = connection.pgconn.exec_(FOUND.encode())
        return {result.get_value(row, 0).decode() for row in range(result.ntuples)}


def drop(dsn, kept=frozenset()):
    """Drops all leftover objects except those in `kept`. Objects that cannot be dropped are ignored."""
    with connected(dsn) as connection:
        for statement in [FORSAKEN, *sorted(found(dsn) - kept)]:
            connection.pgconn.exec_(statement.encode())
