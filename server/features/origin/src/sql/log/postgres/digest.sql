-- Changes whenever the other queries may have another result for the names $names, the relations $oids and the publication
-- $publication. It uses only indexes. Each change of a catalog's row gives it a new xmin, but VACUUM and ANALYZE write in place.
WITH types AS (SELECT oid, xmin, typrelid FROM pg_type WHERE typname = ANY ($names) AND oid >= 16384)
SELECT concat_ws(' ', count(*), sum(xmin::text::int8), current_schemas(false), ($roles))
FROM (
  SELECT xmin FROM pg_class WHERE relname = ANY ($names) AND relpersistence <> 't'
  UNION ALL SELECT xmin FROM pg_class WHERE oid = ANY ($oids)
  UNION ALL SELECT xmin FROM pg_namespace WHERE oid = ANY (ARRAY(SELECT relnamespace FROM pg_class WHERE oid = ANY ($oids)))
  UNION ALL SELECT xmin FROM pg_attribute WHERE attrelid = ANY ($oids || ARRAY(SELECT typrelid FROM types)) AND attnum > 0
  UNION ALL SELECT xmin FROM pg_index WHERE indrelid = ANY ($oids)
  UNION ALL SELECT xmin FROM pg_inherits WHERE inhparent = ANY ($oids)
  UNION ALL SELECT xmin FROM pg_rewrite WHERE ev_class = ANY ($oids)
  UNION ALL SELECT xmin FROM pg_policy WHERE polrelid = ANY ($oids)
  UNION ALL SELECT xmin FROM pg_proc WHERE proname = ANY ($names)
  UNION ALL SELECT xmin FROM pg_operator WHERE oprname = ANY ($names) AND oid >= 16384
  UNION ALL SELECT xmin FROM types
  UNION ALL SELECT xmin FROM pg_enum WHERE enumtypid = ANY (ARRAY(SELECT oid FROM types))
  UNION ALL SELECT xmin FROM pg_publication WHERE pubname = $publication
  UNION ALL SELECT xmin FROM pg_publication_rel WHERE prrelid = ANY ($oids)
  UNION ALL SELECT xmin FROM ($schemas) schemas
) versions
