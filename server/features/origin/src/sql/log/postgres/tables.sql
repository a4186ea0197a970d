-- How the publication `target` covers the tables `wanted`, and all other tables in their trees of partitions. If it leaves
-- out operations, also its other tables. The view pg_publication_tables would wait for locks on them.
, named AS (
  SELECT c.oid FROM wanted w JOIN pg_namespace n ON n.nspname = w.schema
  JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = w.name
), publication AS (
  SELECT p.*, to_jsonb(p) ->> 'pubgencols' AS generated FROM pg_publication p, target WHERE pubname = target.name
), family(oid) AS (
  SELECT coalesce(pg_partition_root(oid)::oid, oid) FROM named
  UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = family.oid JOIN pg_class c ON c.oid = inhrelid AND c.relispartition
), members AS NOT MATERIALIZED (
  SELECT oid, prrelid, to_jsonb(r) AS entry FROM pg_publication_rel r WHERE prpubid = (SELECT oid FROM publication)
), candidates AS MATERIALIZED (
  SELECT c.*, coalesce(pg_partition_root(c.oid)::oid, c.oid) AS root,
    ARRAY(SELECT relid::oid FROM pg_partition_ancestors(c.oid)) || c.oid AS lineage
  FROM pg_class c
  WHERE c.oid >= 16384 AND c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND c.oid = ANY (ARRAY(
    SELECT oid FROM family UNION SELECT oid FROM pg_class WHERE (SELECT NOT (pubupdate AND pubdelete) FROM publication)))
)
SELECT c.oid, c.root, format('%I.%I', n.nspname, c.relname), c.relkind = 'r', c.oid IN (SELECT oid FROM named),
  whole.is_covered OR EXISTS (SELECT FROM unnest(c.lineage) l(oid) WHERE l.oid IN (SELECT prrelid FROM members)),
  NOT whole.is_covered AND (m.entry ->> 'prqual' IS NOT NULL OR m.entry ->> 'prattrs' IS NOT NULL AND EXISTS (
    SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
      AND NOT m.entry -> 'prattrs' @> to_jsonb(a.attnum))),
  CASE
    WHEN c.relreplident = 'f' AND unpublished.columns = '{}' THEN 'full'
    WHEN EXISTS (
      SELECT FROM pg_index x WHERE x.indrelid = c.oid AND x.indisvalid AND x.indimmediate
        AND (c.relreplident = 'd' AND x.indisprimary OR c.relreplident = 'i' AND x.indisreplident)
        AND NOT x.indkey[0:x.indnkeyatts - 1] && unpublished.columns
    ) THEN 'key'
    ELSE 'none'
  END,
  -- No column list covers a full identity. Another publication may have one, or leave out generated columns.
  unpublished.columns = '{}' AND NOT EXISTS (
    SELECT FROM pg_publication p
    LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = ANY (c.lineage)
    WHERE (p.pubupdate OR p.pubdelete) AND (to_jsonb(r) ->> 'prattrs' IS NOT NULL
      OR to_jsonb(p) ->> 'pubgencols' <> 's'
        AND (p.puballtables OR r.oid IS NOT NULL OR p.oid IN (SELECT pnpubid FROM schemas))
        AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> '' AND NOT attisdropped))),
  c.relreplident = 'd', n.nspname, c.relname,
  concat_ws(' ', c.oid, whole.is_covered, (SELECT sum(oid::int8) FROM members WHERE prrelid = ANY (c.lineage)))
FROM candidates c
JOIN pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN members m ON m.prrelid = c.oid,
LATERAL (
  SELECT coalesce((SELECT puballtables FROM publication), false) OR EXISTS (
    SELECT FROM pg_class l JOIN schemas s ON s.pnnspid = l.relnamespace
    WHERE l.oid = ANY (c.lineage) AND s.pnpubid = (SELECT oid FROM publication)
  ) AS is_covered
) whole,
LATERAL (
  -- From version 18 on, updates fail if the identity has a generated column that is not published.
  SELECT ARRAY(
    SELECT a.attnum FROM pg_attribute a
    WHERE current_setting('server_version_num')::int >= 180000 AND a.attrelid = c.oid AND NOT a.attisdropped
      AND a.attgenerated <> '' AND (a.attgenerated <> 's' OR coalesce((SELECT generated FROM publication), 's') <> 's')
  ) AS columns
) unpublished
ORDER BY 3
