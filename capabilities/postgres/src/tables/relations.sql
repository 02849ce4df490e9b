-- The tables and views of the current schema, without those of extensions and of moves. A table follows its ancestors.
WITH RECURSIVE depths (oid, depth) AS (
    SELECT inhrelid, 1 FROM pg_catalog.pg_inherits
    UNION
    SELECT i.inhrelid, d.depth + 1 FROM depths d JOIN pg_catalog.pg_inherits i ON i.inhparent = d.oid
)
SELECT c.relname, c.relkind IN ('r', 'p'), c.relpersistence = 'u',
    pg_get_partkeydef(c.oid), pg_get_expr(c.relpartbound, c.oid),
    -- A grantee can create a trigger, but only an owner can drop it.
    c.relkind = 'r' AND pg_has_role(c.relowner, 'USAGE') AND has_schema_privilege(n.oid, 'CREATE')
        AND NOT row_security_active(c.oid) AND current_setting('server_version_num')::int >= 140000
        AND current_setting('transaction_read_only') = 'off'
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN (SELECT oid, max(depth) AS depth FROM depths GROUP BY oid) d ON d.oid = c.oid
WHERE n.nspname = current_schema() AND c.relkind IN ('r', 'p', 'v', 'm', 'f') AND c.relname !~ '^weft_changes_[0-9a-f]{16}$'
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')
ORDER BY d.depth NULLS FIRST, c.oid
