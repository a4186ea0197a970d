-- The relations with the names $names and all below them, each with its fingerprint. This takes no lock on any of them.
-- A fingerprint has the xmin of rows that only a real change writes, so it also shows one that was undone since the last look.
WITH RECURSIVE wanted(oid) AS (
  SELECT oid FROM pg_class WHERE relname = ANY ($names)
  UNION SELECT inhrelid FROM pg_inherits JOIN wanted ON inhparent = wanted.oid
), publication AS (
  SELECT oid, xmin FROM pg_publication WHERE pubname = $publication
)
SELECT c.oid, n.nspname, c.relname, c.relkind, c.relpersistence = 'p', c.relrowsecurity, c.relreplident = 'f', i.children,
  concat_ws('/', c.oid, c.relfilenode, i.version,
    -- A relation and its type are renamed together.
    (SELECT xmin FROM pg_type WHERE oid = c.reltype),
    has_schema_privilege(n.oid, 'USAGE'), has_any_column_privilege(c.oid, 'SELECT'),
    CASE WHEN c.relrowsecurity THEN concat_ws(' ', c.relforcerowsecurity, ($roles),
      (SELECT sum(xmin::text::int8) FROM pg_policy WHERE polrelid = c.oid)) END,
    CASE WHEN c.relkind = 'v' THEN concat_ws(' ', c.reloptions, (
      -- The text of a view also changes with the names of what it reads.
      SELECT sum(w.xmin::text::int8 + hashtext(pg_describe_object(refclassid, refobjid, refobjsubid)))
      FROM pg_rewrite w JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = w.oid WHERE ev_class = c.oid)) END,
    (SELECT concat_ws(' ', p.oid, p.xmin,
        (SELECT sum(oid::int8) FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = ANY (l.lineage)),
        (SELECT sum(s.oid::int8) FROM ($schemas) s WHERE pnpubid = p.oid
          AND pnnspid IN (SELECT relnamespace FROM pg_class WHERE oid = ANY (l.lineage))))
      FROM publication p)),
  array_to_string(l.lineage, ' '), NOT row_security_active(c.oid),
  c.relkind = 'm' AND EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisunique), n.xmin
FROM pg_class c
JOIN pg_namespace n ON n.oid = c.relnamespace,
LATERAL (SELECT ARRAY(SELECT relid::oid FROM pg_partition_ancestors(c.oid)) || c.oid AS lineage) l,
LATERAL (
  SELECT sum(h.xmin::text::int8) AS version, string_agg(inhrelid::text, ' ' ORDER BY inhrelid) AS children
  FROM pg_inherits h JOIN pg_class child ON child.oid = inhrelid AND child.relpersistence <> 't' WHERE inhparent = c.oid
) i
WHERE c.oid = ANY (ARRAY(SELECT oid FROM wanted)) AND c.oid >= 16384 AND c.relpersistence <> 't'
  AND c.relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND n.nspname NOT IN ('pg_catalog', 'information_schema')
