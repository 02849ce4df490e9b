-- The triggers, rules and constraints that must not act on copied rows. Each row has the table, the part's `Reach`, the name
-- of a valid foreign key, the statement that switches the part off, and the statements that restore it.
WITH tables AS (
    SELECT c.* FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname = current_schema() AND c.relkind IN ('r', 'p')
), states (letter, words) AS (
    VALUES ('O', 'ENABLE'), ('A', 'ENABLE ALWAYS'), ('R', 'ENABLE REPLICA'), ('D', 'DISABLE')
)
SELECT c.relname, CASE WHEN t.tgtype & 1 = 1 THEN 'table' ELSE 'deletions' END, NULL,
    format('ALTER TABLE ONLY %I DISABLE TRIGGER %I', c.relname, t.tgname),
    NULL, format('ALTER TABLE ONLY %I %s TRIGGER %I', c.relname, s.words, t.tgname), NULL
FROM tables c JOIN pg_catalog.pg_trigger t ON t.tgrelid = c.oid JOIN states s ON s.letter = t.tgenabled::text
WHERE NOT t.tgisinternal AND t.tgenabled IN ('O', 'A')
UNION ALL
-- Even a disabled rule for updates prevents `ON CONFLICT`, so that rule is dropped.
SELECT c.relname, CASE WHEN r.ev_type = '3' THEN 'table' ELSE 'deletions' END, NULL,
    format(CASE WHEN r.ev_type = '2' THEN 'DROP RULE %2$I ON %1$I' ELSE 'ALTER TABLE %I DISABLE RULE %I' END, c.relname, r.rulename),
    CASE WHEN r.ev_type = '2' THEN pg_get_ruledef(r.oid) END, format('ALTER TABLE %I %s RULE %I', c.relname, s.words, r.rulename),
    format('COMMENT ON RULE %I ON %I IS ', r.rulename, c.relname) || quote_literal(obj_description(r.oid, 'pg_rewrite'))
FROM tables c JOIN pg_catalog.pg_rewrite r ON r.ev_class = c.oid JOIN states s ON s.letter = r.ev_enabled::text
UNION ALL
SELECT c.relname, CASE WHEN c.relhassubclass THEN 'all' WHEN k.contype = 'f' THEN 'deletions' ELSE 'table' END,
    CASE WHEN k.convalidated THEN k.conname::text END,
    format('ALTER TABLE %I DROP CONSTRAINT %I', c.relname, k.conname),
    NULL, format('ALTER TABLE %I ADD CONSTRAINT %I %s%s', c.relname, k.conname, pg_get_constraintdef(k.oid),
        CASE WHEN k.convalidated THEN ' NOT VALID' END),
    format('COMMENT ON CONSTRAINT %I ON %I IS ', k.conname, c.relname) || quote_literal(obj_description(k.oid, 'pg_constraint'))
FROM tables c JOIN pg_catalog.pg_constraint k ON k.conrelid = c.oid AND k.coninhcount = 0 AND k.conparentid = 0
WHERE k.contype = 'f' OR NOT k.convalidated
