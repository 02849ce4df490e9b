-- Everything about a table that the other queries do not return, and whether it is incidental. `properties` removes the
-- known columns from the rows of the catalog, so a property that a newer server adds is reported if it is set.
WITH tables AS (
    SELECT c.* FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname = current_schema() AND c.relkind IN ('r', 'p')
), columns AS (
    SELECT c.relname, a.attrelid, a.attname, to_jsonb(a) AS entry, a.attstorage <> t.typstorage AS has_other_storage
    FROM tables c
    JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
    JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
), indexes AS (
    SELECT c.relname, ic.relname AS name, ic.reloptions, ic.reltablespace, i.indisvalid, to_jsonb(i) AS entry
    FROM tables c
    JOIN pg_catalog.pg_index i ON i.indrelid = c.oid
    JOIN pg_catalog.pg_class ic ON ic.oid = i.indexrelid
), properties (relname, subject, entry) AS (
    SELECT relname, '', to_jsonb(c) - '{oid, relname, relnamespace, reltype, relowner, relam, relfilenode, reltablespace,
        relpages, reltuples, relallvisible, relallfrozen, reltoastrelid, relhasindex, relpersistence, relkind, relnatts,
        relchecks, relhasrules, relhastriggers, relhassubclass, relispopulated, relreplident, relfrozenxid, relminmxid,
        relacl, reloptions, relispartition, relpartbound}'::text[]
    FROM tables c
    UNION ALL
    SELECT relname, ' of the column ' || attname, entry - '{attrelid, attname, atttypid, attstattarget, attlen, attnum,
        attndims, attcacheoff, atttypmod, attbyval, attalign, attstorage, attcompression, attnotnull, atthasdef,
        atthasmissing, attidentity, attgenerated, attislocal, attinhcount, attcollation, attacl, attoptions,
        attmissingval}'::text[]
    FROM columns
    UNION ALL
    SELECT relname, ' of the index ' || name, entry - '{indexrelid, indrelid, indnatts, indnkeyatts, indisunique,
        indnullsnotdistinct, indisprimary, indisexclusion, indimmediate, indisvalid, indcheckxmin, indisready, indislive,
        indkey, indcollation, indclass, indoption, indexprs, indpred}'::text[]
    FROM indexes
)
SELECT relname, CASE key
        WHEN 'relrowsecurity' THEN 'the row security'
        WHEN 'relforcerowsecurity' THEN 'the forced row security'
        WHEN 'reloftype' THEN 'the composite type'
        WHEN 'indisclustered' THEN 'the clustering'
        WHEN 'indisreplident' THEN 'the replica identity'
        ELSE 'the property ' || key
    END || subject, FALSE
FROM properties, jsonb_each_text(entry) WHERE value NOT IN ('', '0', 'false')
UNION
SELECT relname, 'the replica identity', FALSE FROM tables WHERE relreplident <> 'd'
UNION
SELECT c.relname, 'the access method ' || am.amname, FALSE
FROM tables c JOIN pg_catalog.pg_am am ON am.oid = c.relam AND am.amname <> 'heap'
UNION
SELECT relname, 'the invalid index ' || name, FALSE FROM indexes WHERE NOT indisvalid
UNION
SELECT c.relname, 'the trigger ' || t.tgname, FALSE
FROM tables c JOIN pg_catalog.pg_trigger t ON t.tgrelid = c.oid AND NOT t.tgisinternal
WHERE t.tgname !~ '^weft_changes_[0-9a-f]{16}$'
UNION
SELECT c.relname, 'the rule ' || r.rulename, FALSE FROM tables c JOIN pg_catalog.pg_rewrite r ON r.ev_class = c.oid
UNION
SELECT c.relname, 'the ' || pg_describe_object(d.classid, d.objid, 0), FALSE
FROM tables c JOIN pg_catalog.pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = c.oid
WHERE d.classid <> ALL ('{pg_attrdef, pg_class, pg_constraint, pg_policy, pg_proc, pg_rewrite, pg_trigger, pg_type}'::regclass[])
UNION
SELECT relname, 'owners', TRUE FROM tables WHERE pg_get_userbyid(relowner) <> current_user
UNION
SELECT relname, 'grants', TRUE FROM tables WHERE relacl IS NOT NULL
UNION
SELECT relname, 'grants', TRUE FROM columns WHERE entry ->> 'attacl' IS NOT NULL
UNION
SELECT c.relname, 'comments', TRUE
FROM tables c JOIN pg_catalog.pg_description d ON d.classoid = 'pg_class'::regclass AND d.objoid = c.oid
UNION
SELECT relname, 'storage parameters', TRUE FROM tables WHERE reloptions IS NOT NULL OR reltablespace <> 0
UNION
SELECT relname, 'storage parameters', TRUE FROM indexes WHERE reloptions IS NOT NULL OR reltablespace <> 0
UNION
SELECT relname, 'storage parameters', TRUE FROM columns
WHERE has_other_storage OR entry ->> 'attcompression' <> '' OR entry ->> 'attoptions' IS NOT NULL
    OR entry ->> 'attstattarget' <> '-1'
ORDER BY 1, 2
