-- The functions, operators and types of users with the names $names. Each has its version, a text that names what it uses,
-- and for a function whether it is declared immutable.
SELECT lower(p.proname), p.oid || ':' || p.xmin,
  concat_ws(' ', CASE WHEN l.lanname NOT IN ('c', 'internal') THEN p.prosrc END, (
    -- A body may be stored in a parsed form, and an aggregate consists of other functions.
    SELECT string_agg(CASE refclassid
      WHEN 'pg_proc'::regclass THEN (SELECT proname::text FROM pg_proc WHERE oid = refobjid)
      WHEN 'pg_type'::regclass THEN (SELECT typname::text FROM pg_type WHERE oid = refobjid)
      WHEN 'pg_class'::regclass THEN 'execute'
    END, ' ')
    FROM pg_depend WHERE classid = 'pg_proc'::regclass AND objid = p.oid)),
  p.provolatile = 'i'
FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_language l ON l.oid = p.prolang
WHERE p.proname = ANY ($names) AND p.oid >= 16384 AND n.nspname !~ '^pg_temp_'
  AND p.prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype)
UNION ALL
SELECT o.oprname, '', p.proname, NULL
FROM pg_operator o JOIN pg_proc p ON p.oid = o.oprcode JOIN pg_language l ON l.oid = p.prolang
WHERE o.oprname = ANY ($names) AND o.oid >= 16384 AND l.lanname NOT IN ('c', 'internal')
UNION ALL
SELECT lower(t.typname),
  concat((SELECT string_agg(enumlabel || ':' || xmin, ' ' ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid), a.version),
  (SELECT string_agg(typname, ' ') FROM pg_type WHERE oid = ANY (a.types || ARRAY[t.typelem, t.typbasetype])), NULL
FROM pg_type t,
LATERAL (SELECT sum(xmin::text::int8) AS version, array_agg(atttypid) AS types FROM pg_attribute WHERE attrelid = t.typrelid) a
WHERE t.typname = ANY ($names) AND t.oid >= 16384
  AND (t.typrelid = 0 OR EXISTS (SELECT FROM pg_class WHERE oid = t.typrelid AND relkind = 'c'))
ORDER BY 1, 2, 3
