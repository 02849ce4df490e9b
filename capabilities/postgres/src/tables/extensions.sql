-- The extensions with their schemas, unless that is the current schema. An extension has a row for each table in which users
-- may store data, with a query that finds such data.
SELECT e.extname, nullif(n.nspname, current_schema()), t.oid::regclass::text,
    format('SELECT 1 FROM %s %s LIMIT 1', t.oid::regclass, t.condition)
FROM pg_catalog.pg_extension e JOIN pg_catalog.pg_namespace n ON n.oid = e.extnamespace
LEFT JOIN LATERAL unnest(e.extconfig, e.extcondition) AS t (oid, condition) ON EXISTS (
    SELECT FROM pg_catalog.pg_class c
    WHERE c.oid = t.oid AND c.relkind = 'r' AND has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(c.relnamespace, 'USAGE'))
WHERE e.extname <> 'plpgsql'
ORDER BY e.oid
