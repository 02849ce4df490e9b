-- Whether stored code may change or read the state of a session. Objects from 16384 on do not belong to the server itself.
WITH pattern AS (
    -- The last three functions run a statement that is given as text.
    SELECT 'set_config|setseed|lastval|currval|set_limit|dblink[a-z_]*|pg_(try_)?advisory_(un)?lock[a-z_]*'
        '|query_to_xml[a-z_]*|ts_stat|ts_rewrite'::text AS functions,
        'execute|temp|temporary|pg_temp|pg_settings|listen|prepare|deallocate|discard|reset|load|hold'::text AS words
), expression AS (
    SELECT ev_action::text AS tree FROM pg_catalog.pg_rewrite WHERE oid >= 16384
    UNION ALL SELECT adbin::text FROM pg_catalog.pg_attrdef WHERE oid >= 16384
    UNION ALL SELECT conbin::text FROM pg_catalog.pg_constraint WHERE oid >= 16384
    UNION ALL SELECT pg_catalog.concat(polqual, polwithcheck) FROM pg_catalog.pg_policy
    UNION ALL SELECT tgqual::text FROM pg_catalog.pg_trigger
    UNION ALL SELECT typdefaultbin::text FROM pg_catalog.pg_type WHERE oid >= 16384
    UNION ALL SELECT proargdefaults::text FROM pg_catalog.pg_proc WHERE oid >= 16384
    -- Postgres 13 lacks the column `prosqlbody`, and `pg_get_functiondef` would wait for locks on the body's tables.
    UNION ALL SELECT pg_catalog.to_jsonb(p) ->> 'prosqlbody' FROM pg_catalog.pg_proc p WHERE oid >= 16384 AND prosrc = ''
)
SELECT EXISTS (
    SELECT FROM expression WHERE tree ~ (
        SELECT '(funcid (' || pg_catalog.string_agg(oid::text, '|') || ')|:relid '
            || 'pg_catalog.pg_settings'::regclass::oid::text || ') '
        FROM pg_catalog.pg_proc, pattern WHERE proname ~ ('^(' || functions || ')$')
    )
) OR EXISTS (
    SELECT FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_language l ON l.oid = p.prolang, pattern
    WHERE p.oid >= 16384 AND CASE
        -- The last alternative finds `SET` at the start of a statement, and not in an `UPDATE`.
        WHEN l.lanname IN ('sql', 'plpgsql') THEN p.prosrc ~* (
            '[[:<:]](' || functions || '|' || words || ')[[:>:]]|u&"|'
            || '(^|;|[*]/|--[^' || pg_catalog.chr(10) || ']*' || pg_catalog.chr(10) || '|[[:<:]](begin|then|else|loop))'
            || '[[:space:]]*set[[:>:]](?![[:space:]]+(local|constraints)[[:>:]])'
        )
        -- Compiled code cannot be read. The server's own is judged by the name of its symbol, and extensions follow below.
        WHEN l.lanname IN ('c', 'internal') THEN (l.lanname = 'c' OR p.prosrc ~ functions) AND NOT EXISTS (
            SELECT FROM pg_catalog.pg_depend
            WHERE classid = 'pg_catalog.pg_proc'::regclass AND objid = p.oid AND deptype = 'e'
        )
        ELSE true
    END
) OR EXISTS (
    -- A volatile function of an extension can do anything. The listed extensions are known not to use the session.
    SELECT FROM pg_catalog.pg_proc p
    JOIN pg_catalog.pg_language l ON l.oid = p.prolang AND l.lanname = 'c'
    JOIN pg_catalog.pg_depend member
        ON member.classid = 'pg_catalog.pg_proc'::regclass AND member.objid = p.oid AND member.deptype = 'e'
    JOIN pg_catalog.pg_extension e ON e.oid = member.refobjid
    WHERE p.oid >= 16384 AND p.provolatile = 'v'
        AND e.extname <> ALL ('{moddatetime, pg_stat_statements, pgcrypto, uuid-ossp}')
        AND (
            EXISTS (
                SELECT FROM pg_catalog.pg_depend d
                WHERE d.refclassid = 'pg_catalog.pg_proc'::regclass AND d.refobjid = p.oid AND d.classid = ANY (
                    '{pg_attrdef, pg_cast, pg_constraint, pg_operator, pg_policy, pg_proc, pg_rewrite, pg_trigger}'::regclass[]
                )
                UNION ALL SELECT FROM pg_catalog.pg_type
                WHERE oid >= 16384 AND typdefaultbin::text LIKE '%funcid ' || p.oid::text || ' %'
            ) OR EXISTS (
                SELECT FROM pg_catalog.pg_proc caller JOIN pg_catalog.pg_language l ON l.oid = caller.prolang
                WHERE caller.oid >= 16384 AND l.lanname IN ('sql', 'plpgsql')
                    AND pg_catalog.strpos(pg_catalog.lower(caller.prosrc), pg_catalog.lower(p.proname::text)) > 0
            )
        )
)
