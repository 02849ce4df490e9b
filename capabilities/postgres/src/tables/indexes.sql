-- The valid indexes that belong to no constraint, with a row for each of their columns. An index is plain if it differs
-- from a B-tree on columns only in ways that do not change which rows it accepts.
WITH tables AS (
    SELECT c.* FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname = current_schema() AND c.relkind IN ('r', 'p')
), parts AS (
    SELECT c.relname, ic.relname AS name, i.*, k.at, a.attname, k.option & 1 = 1 AS is_descending,
        pg_get_expr(i.indpred, i.indrelid) AS condition,
        -- The server always names the schema, which is another one in the new database.
        substr(pg_get_indexdef(i.indexrelid), 1 + length(format('CREATE %sINDEX %I ON %s%I.%I ',
            CASE WHEN i.indisunique THEN 'UNIQUE ' END, ic.relname, CASE WHEN c.relkind = 'p' THEN 'ONLY ' END,
            current_schema(), c.relname))) AS definition,
        string_agg(quote_ident(a.attname), ', ') OVER whole AS columns
    FROM tables c
    JOIN pg_catalog.pg_index i ON i.indrelid = c.oid AND i.indisvalid
    JOIN pg_catalog.pg_class ic ON ic.oid = i.indexrelid
    CROSS JOIN LATERAL unnest(i.indkey::int2[], i.indoption::int2[]) WITH ORDINALITY AS k (here, option, at)
    LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.here
    WHERE NOT EXISTS (
        SELECT FROM pg_catalog.pg_constraint con WHERE con.conindid = i.indexrelid AND con.contype IN ('p', 'u', 'x'))
    WINDOW whole AS (PARTITION BY i.indexrelid ORDER BY k.at ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING)
)
SELECT relname, name, indisunique, definition,
    regexp_replace(left(definition, length(definition) - coalesce(length(' WHERE ' || condition), 0)),
            ' (text|varchar)_pattern_ops| DESC| NULLS (FIRST|LAST)| WITH [(][^()]*[)]$', '', 'g')
        = format('USING btree (%s)', columns),
    attname, is_descending, condition
FROM parts
ORDER BY indrelid, name, at
