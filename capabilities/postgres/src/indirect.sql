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
)
SELECT EXISTS (
    SELECT FROM expression WHERE tree ~ (
        SELECT 'funcid (' || pg_catalog.string_agg(oid::text, '|') || ') '
        FROM pg_catalog.pg_proc, pattern WHERE proname ~ ('^(' || functions || ')$')
    )
) OR EXISTS (
    SELECT FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_language l ON l.oid = p.prolang, pattern
    WHERE p.oid >= 16384 AND p.prokind IN ('f', 'p') AND CASE
        -- A function of an extension counts only if a trigger or a stored expression uses it.
        WHEN EXISTS (
            SELECT FROM pg_catalog.pg_depend
            WHERE classid = 'pg_catalog.pg_proc'::regclass AND objid = p.oid AND deptype = 'e'
        ) AND (l.lanname IN ('c', 'internal') OR NOT EXISTS (
            SELECT FROM pg_catalog.pg_depend
            WHERE refclassid = 'pg_catalog.pg_proc'::regclass AND refobjid = p.oid AND classid = ANY (ARRAY[
                'pg_catalog.pg_trigger', 'pg_catalog.pg_rewrite', 'pg_catalog.pg_attrdef', 'pg_catalog.pg_constraint',
                'pg_catalog.pg_policy'
            ]::regclass[])
        )) THEN false
        WHEN l.lanname NOT IN ('sql', 'plpgsql') THEN true
        -- The last alternative finds `SET` at the start of a statement, and not in an `UPDATE`.
        ELSE CASE WHEN p.prosrc = '' THEN pg_catalog.pg_get_functiondef(p.oid) ELSE p.prosrc END ~* (
            '[[:<:]](' || functions || '|' || words || ')[[:>:]]|u&"|'
            || '(^|;|[*]/|--[^' || pg_catalog.chr(10) || ']*|[[:<:]](begin|then|else|loop))[[:space:]]*'
            || 'set[[:>:]](?![[:space:]]+(local|constraints)[[:>:]])'
        )
    END
)
