-- The custom variables whose names are constants in stored code. Objects from 16384 on do not belong to the server itself.
WITH tree AS (
    SELECT ev_action::text AS tree FROM pg_catalog.pg_rewrite WHERE oid >= 16384
    UNION ALL SELECT adbin::text FROM pg_catalog.pg_attrdef WHERE oid >= 16384
    UNION ALL SELECT conbin::text FROM pg_catalog.pg_constraint WHERE oid >= 16384
    UNION ALL SELECT pg_catalog.concat(polqual, polwithcheck) FROM pg_catalog.pg_policy
    UNION ALL SELECT tgqual::text FROM pg_catalog.pg_trigger
    UNION ALL SELECT typdefaultbin::text FROM pg_catalog.pg_type WHERE oid >= 16384
    UNION ALL SELECT proargdefaults::text FROM pg_catalog.pg_proc WHERE oid >= 16384
    UNION ALL SELECT pg_catalog.to_jsonb(p) ->> 'prosqlbody' FROM pg_catalog.pg_proc p WHERE oid >= 16384 AND prosrc = ''
), code AS (
    SELECT prosrc AS text FROM pg_catalog.pg_proc WHERE oid >= 16384 AND prosrc LIKE '%''%.%''%'
    -- `pg_get_expr` would wait for locks. A tree lists the bytes of a constant, of which the first four are its length.
    UNION ALL SELECT '''' || (
        SELECT pg_catalog.string_agg(pg_catalog.chr(byte::int), '' ORDER BY position)
        FROM pg_catalog.string_to_array(constant[1], ' ') AS bytes, pg_catalog.unnest(bytes) WITH ORDINALITY AS b (byte, position)
        WHERE position > 4 AND byte::int < 128
    ) || ''''
    FROM tree, pg_catalog.regexp_matches(tree, ':constvalue [0-9]{1,3} [[] ((?:-?[0-9]+ ){4}(?:[1-9][0-9]+ )*[1-9][0-9]+) ]', 'g') AS constant
    WHERE constant[1] LIKE '% 46 %'
)
SELECT DISTINCT pg_catalog.lower(found[1])
FROM code, pg_catalog.regexp_matches(text, '''([A-Za-z_][A-Za-z0-9_]*(?:[.][A-Za-z_][A-Za-z0-9_]*)+)''', 'g') AS found
-- The settings of an extension are listed, and a session may be unable to change them.
WHERE pg_catalog.lower(found[1]) NOT IN (SELECT pg_catalog.lower(name) FROM pg_catalog.pg_settings)
