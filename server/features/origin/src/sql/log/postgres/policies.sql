-- The functions and other relations that the policies of the tables $oids use for reads.
SELECT DISTINCT p.polrelid, f.proname, n.nspname, c.relname
FROM pg_policy p
JOIN pg_depend d ON d.classid = 'pg_policy'::regclass AND d.objid = p.oid
LEFT JOIN pg_proc f ON d.refclassid = 'pg_proc'::regclass AND f.oid = d.refobjid
LEFT JOIN pg_class c ON d.refclassid = 'pg_class'::regclass AND c.oid = d.refobjid AND c.oid <> p.polrelid
LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE p.polrelid = ANY ($oids) AND p.polcmd IN ('r', '*') AND coalesce(f.oid, c.oid) >= 16384
ORDER BY 1, 2, 3, 4
