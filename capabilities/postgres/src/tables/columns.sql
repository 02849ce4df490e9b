-- The columns of all tables. `bases` resolves domains, which may be nested.
WITH RECURSIVE tables AS (
    SELECT c.* FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname = current_schema() AND c.relkind IN ('r', 'p')
), bases AS (
    SELECT oid, typname, typbasetype FROM pg_catalog.pg_type
    WHERE oid IN (SELECT atttypid FROM pg_catalog.pg_attribute WHERE attrelid IN (SELECT oid FROM tables))
    UNION ALL
    SELECT b.oid, t.typname, t.typbasetype FROM bases b JOIN pg_catalog.pg_type t ON t.oid = b.typbasetype
)
SELECT c.relname, a.attname, format_type(a.atttypid, a.atttypmod), b.typname, a.attnotnull,
    pg_get_expr(d.adbin, d.adrelid), a.attidentity::text, a.attgenerated::text,
    CASE WHEN a.attcollation <> t.typcollation THEN a.attcollation::regcollation::text END,
    (SELECT min(s.relname::text) FROM pg_catalog.pg_class s
     WHERE s.relkind = 'S' AND s.relnamespace = c.relnamespace AND s.oid IN (
        SELECT objid FROM pg_catalog.pg_depend
        WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_class'::regclass AND refobjid = c.oid
            AND refobjsubid = a.attnum AND deptype = 'i'
        UNION ALL
        SELECT refobjid FROM pg_catalog.pg_depend
        WHERE classid = 'pg_attrdef'::regclass AND objid = d.oid AND refclassid = 'pg_class'::regclass)),
    a.attislocal OR c.relispartition,
    a.attinhcount > 0 AND EXISTS (
        SELECT FROM pg_catalog.pg_inherits i JOIN pg_catalog.pg_attribute pa ON pa.attrelid = i.inhparent
        WHERE i.inhrelid = c.oid AND pa.attname = a.attname AND pa.attnotnull),
    -- Since Postgres 18, `NOT NULL` is a constraint with a name and a state.
    nn.conname, NOT nn.convalidated OR nn.connoinherit
FROM tables c
JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
JOIN bases b ON b.oid = t.oid AND b.typbasetype = 0
LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
LEFT JOIN pg_catalog.pg_constraint nn ON nn.conrelid = c.oid AND nn.contype = 'n' AND nn.conkey[1] = a.attnum
ORDER BY c.oid, a.attnum
