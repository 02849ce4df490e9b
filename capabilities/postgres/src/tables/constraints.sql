-- The constraints of all tables, with a row for each of their columns. A constraint is plain if its definition has
-- nothing but the parts that every dialect has.
WITH tables AS (
    SELECT c.* FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname = current_schema() AND c.relkind IN ('r', 'p')
), parts AS (
    SELECT c.relname, c.relispartition, con.*, pg_get_constraintdef(con.oid) AS definition, k.at, a.attname AS here, fa.attname AS there,
        CASE WHEN fc.relnamespace = c.relnamespace THEN fc.relname END AS parent,
        string_agg(quote_ident(a.attname), ', ') OVER whole AS columns,
        string_agg(quote_ident(fa.attname), ', ') OVER whole AS parent_columns
    FROM tables c
    JOIN pg_catalog.pg_constraint con ON con.conrelid = c.oid AND con.contype <> 't'
        -- A foreign key has a further constraint for each partition that it refers to.
        AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint p WHERE p.oid = con.conparentid AND p.conrelid = c.oid)
    LEFT JOIN LATERAL unnest(con.conkey, con.confkey) WITH ORDINALITY AS k (here, there, at) ON TRUE
    LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = con.conrelid AND a.attnum = k.here
    LEFT JOIN pg_catalog.pg_attribute fa ON fa.attrelid = con.confrelid AND fa.attnum = k.there
    LEFT JOIN pg_catalog.pg_class fc ON fc.oid = con.confrelid
    WINDOW whole AS (PARTITION BY con.oid ORDER BY k.at ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING)
)
SELECT relname, conname, contype::text, definition,
    CASE contype
        WHEN 'p' THEN definition = format('PRIMARY KEY (%s)', columns)
        WHEN 'u' THEN definition = format('UNIQUE (%s)', columns)
        WHEN 'c' THEN definition = format('CHECK (%s)', pg_get_expr(conbin, conrelid))
        WHEN 'n' THEN definition = format('NOT NULL %s', columns)
        WHEN 'f' THEN regexp_replace(definition,
                '( ON (UPDATE|DELETE) (CASCADE|RESTRICT|SET NULL|SET DEFAULT))*( DEFERRABLE( INITIALLY DEFERRED)?)?$', '')
            = format('FOREIGN KEY (%s) REFERENCES %s(%s)', columns, quote_ident(parent), parent_columns)
    END,
    here, there, parent,
    -- A partition is created with its constraints and then attached, which adds the foreign keys.
    CASE WHEN relispartition THEN contype = 'f' AND conparentid <> 0 ELSE NOT conislocal END, NOT convalidated,
    confdeltype::text, confupdtype::text, condeferrable, condeferred, pg_get_expr(conbin, conrelid)
FROM parts
ORDER BY conrelid, conname, at
