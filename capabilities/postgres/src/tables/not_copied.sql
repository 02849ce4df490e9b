-- The objects that the role can use other than the tables, sequences and enums of the current schema, and whether each
-- holds data. `extensions.sql` lists the extensions. The tables of jobs are left out, because jobs are copied separately.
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
        AND c.relname !~ '^weft_(jobs(_owners|_[0-9a-f]{8})*|changes_[0-9a-f]{16})$'
)
SELECT CASE relkind WHEN 'p' THEN 'the partitioned table ' WHEN 'm' THEN 'the materialized view '
        WHEN 'v' THEN 'the view ' WHEN 'f' THEN 'the foreign table ' ELSE 'the table ' END || name,
    relkind IN ('r', 'p')
FROM relations
WHERE NOT relispartition AND relkind IN ('r', 'p', 'm', 'v', 'f') AND NOT is_current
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
SELECT 'the rows of the table ' || r.name || ' that are stored in ' || c.oid::regclass::text, TRUE
FROM relations r JOIN pg_catalog.pg_inherits i ON i.inhparent = r.oid JOIN pg_catalog.pg_class c ON c.oid = i.inhrelid
WHERE r.is_current AND r.relkind IN ('r', 'p')
    AND c.oid NOT IN (SELECT oid FROM relations WHERE is_current AND relkind IN ('r', 'p'))
UNION ALL
SELECT 'large objects', TRUE WHERE EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata)
UNION ALL
SELECT 'the policy ' || p.polname || ' of ' || r.name, FALSE
FROM pg_catalog.pg_policy p JOIN relations r ON r.oid = p.polrelid
UNION ALL
SELECT DISTINCT 'the function ' || s.prefix || p.proname, FALSE
FROM pg_catalog.pg_proc p JOIN schemas s ON s.oid = p.pronamespace
WHERE ('pg_proc'::regclass::oid, p.oid) NOT IN (SELECT * FROM of_extensions) AND p.proname !~ '^weft_changes_[0-9a-f]{16}_'
UNION ALL
SELECT 'the type ' || s.prefix || t.typname, FALSE
FROM pg_catalog.pg_type t JOIN schemas s ON s.oid = t.typnamespace
WHERE (t.typtype IN ('d', 'r') OR t.typtype = 'e' AND NOT s.is_current
        OR t.typrelid IN (SELECT oid FROM relations WHERE relkind = 'c'))
    AND ('pg_type'::regclass::oid, t.oid) NOT IN (SELECT * FROM of_extensions)
UNION ALL
SELECT 'the ' || pg_describe_object(d.classid, d.objid, 0), FALSE
FROM pg_catalog.pg_depend d JOIN schemas s ON d.refclassid = 'pg_namespace'::regclass AND d.refobjid = s.oid
WHERE d.classid <> ALL ('{pg_class, pg_default_acl, pg_extension, pg_proc, pg_statistic_ext, pg_type}'::regclass[])
    AND (d.classid, d.objid) NOT IN (SELECT * FROM of_extensions)
UNION ALL
SELECT 'the publication ' || pubname, FALSE FROM pg_catalog.pg_publication p
WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_publication_rel WHERE prpubid = p.oid)
UNION ALL
-- Casts and foreign servers belong to no schema.
SELECT 'the ' || pg_describe_object(o.classid, o.oid, 0), FALSE
FROM (SELECT tableoid AS classid, oid FROM pg_catalog.pg_cast
    UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_foreign_server WHERE has_server_privilege(oid, 'USAGE')) o
WHERE o.oid >= 16384 AND NOT EXISTS (
    SELECT FROM pg_catalog.pg_depend d WHERE (d.classid, d.objid) = (o.classid, o.oid) AND d.deptype IN ('e', 'i'))
UNION ALL
SELECT 'the subscription that writes to ' || r.name, FALSE
FROM relations r WHERE oid IN (SELECT srrelid FROM pg_catalog.pg_subscription_rel)
UNION ALL
-- A managed service has event triggers of its own, which belong to its administrator.
SELECT 'the event trigger ' || evtname, FALSE
FROM pg_catalog.pg_event_trigger e JOIN pg_catalog.pg_proc p ON p.oid = e.evtfoid
WHERE (pg_has_role(evtowner, 'USAGE') OR p.pronamespace IN (SELECT oid FROM schemas))
    AND ('pg_event_trigger'::regclass::oid, e.oid) NOT IN (SELECT * FROM of_extensions)
ORDER BY 2 DESC, 1
