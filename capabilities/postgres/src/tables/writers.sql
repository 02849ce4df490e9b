-- The transactions that write to a table of the current schema, or that wait to do so. Other users' jobs do not count.
SELECT DISTINCT l.virtualtransaction, coalesce('the session ' || l.pid || coalesce(' of ' || a.usename, '')
    || coalesce(' (' || nullif(a.application_name, '') || ')', ''), 'a prepared transaction')
FROM pg_catalog.pg_locks l
LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
JOIN pg_catalog.pg_database d ON d.oid = l.database AND d.datname = current_database()
JOIN pg_catalog.pg_class c ON c.oid = l.relation AND c.relkind IN ('r', 'p')
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace AND n.nspname = current_schema()
WHERE l.locktype = 'relation' AND l.mode IN ('RowExclusiveLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
    AND (c.relname !~ '^weft_jobs(_owners|_[0-9a-f]{8})*$' OR has_table_privilege(c.oid, 'UPDATE'))
