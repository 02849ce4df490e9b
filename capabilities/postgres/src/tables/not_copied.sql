-- The objects that the role can use other than the tables, sequences and enums of the current schema, and whether each
-- holds data. An extension is listed instead of its objects. The tables of jobs are left out, because jobs are copied
-- separately.
WITH schemas AS (
    SELECT oid, nspname = current_schema() AS is_current,
        CASE WHEN nspname = current_schema() THEN '' ELSE nspname || '.' END AS prefix
    FROM pg_catalog.pg_namespace
    WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' AND has_schema_privilege(oid, 'USAGE')
), of_extensions AS (
    SELECT classid, objid FROM pg_catalog.pg_depend WHERE deptype = 'e'
), relations AS (
    SELECT c.oid, c.relkind, c.relispartition, s.is_current, s.prefix || c.relname AS name
    FROM pg_catalog.pg_class c JOIN schemas s ON s.oid = c.relnamespace
    WHERE ('pg_class'::regclass::oid, c.oid) NOT IN (SELECT * FROM of_extensions)
        AND c.relname !~ '^weft_jobs(_owners|_[0-9a-f]{8})*$'
)
SELECT CASE relkind WHEN 'p' THEN 'the partitioned table ' WHEN 'm' THEN 'the materialized view '
        WHEN 'v' THEN 'the view ' WHEN 'f' THEN 'the foreign table ' ELSE 'the table ' END || name,
    relkind IN ('r', 'p', 'm')
FROM relations
WHERE NOT relispartition AND (relkind IN ('p', 'm') OR relkind IN ('r', 'v', 'f') AND NOT is_current)
    AND has_table_privilege(oid, 'SELECT, INSERT, UPDATE, DELETE')
UNION ALL
SELECT 'the sequence ' || name, TRUE FROM relations r
WHERE relkind = 'S' AND NOT is_current AND NOT EXISTS (
    SELECT FROM pg_catalog.pg_depend d
    WHERE d.classid = 'pg_class'::regclass AND d.objid = r.oid AND d.deptype IN ('a', 'i'))
UNION ALL
SELECT 'the rows that row-level security hides in ' || name, TRUE FROM relations
WHERE is_current AND relkind = 'r' AND row_security_active(oid)
UNION ALL
SELECT 'the inheritance of the table ' || name, TRUE FROM relations
WHERE is_current AND relkind = 'r' AND NOT relispartition AND oid IN (SELECT inhrelid FROM pg_catalog.pg_inherits)
UNION ALL
SELECT 'large objects', TRUE WHERE EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata)
UNION ALL
SELECT 'the policy ' || p.polname || ' of ' || r.name, FALSE
FROM pg_catalog.pg_policy p JOIN relations r ON r.oid = p.polrelid
UNION ALL
SELECT DISTINCT 'the function ' || s.prefix || p.proname, FALSE
FROM pg_catalog.pg_proc p JOIN schemas s ON s.oid = p.pronamespace
WHERE ('pg_proc'::regclass::oid, p.oid) NOT IN (SELECT * FROM of_extensions)
UNION ALL
SELECT 'the type ' || s.prefix || t.typname, FALSE
FROM pg_catalog.pg_type t JOIN schemas s ON s.oid = t.typnamespace
WHERE (t.typtype IN ('d', 'r') OR t.typtype = 'e' AND NOT s.is_current
        OR t.typrelid IN (SELECT oid FROM relations WHERE relkind = 'c'))
    AND ('pg_type'::regclass::oid, t.oid) NOT IN (SELECT * FROM of_extensions)
UNION ALL
SELECT 'the extension ' || extname, FALSE FROM pg_catalog.pg_extension WHERE extname <> 'plpgsql'
ORDER BY 2 DESC, 1
