-- The columns of the relations $oids, in order, each with the type behind its domains.
WITH RECURSIVE domains(oid, base) AS (
  SELECT oid, typbasetype FROM pg_type
  WHERE oid = ANY (ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = ANY ($oids))) AND typtype = 'd'
  UNION ALL SELECT d.oid, t.typbasetype FROM domains d JOIN pg_type t ON t.oid = d.base AND t.typtype = 'd'
), bases AS (
  SELECT d.oid, d.base FROM domains d JOIN pg_type t ON t.oid = d.base AND t.typtype <> 'd'
), inexact AS (
  -- Other locales and rules may make different letters or digits equal, as '01' and '1' with numeric ordering.
  SELECT oid, coalesce(j ->> 'colllocale', j ->> 'colliculocale', j ->> 'collcollate')
      ~* '^(und|en|en-US)(-u(-(ks|kc|ka|kf)-[a-z0-9]+)+)?$' AND j ->> 'collicurules' IS NULL AS is_usual
  FROM pg_collation l, to_jsonb(l) j WHERE NOT collisdeterministic
)
SELECT a.attrelid, a.attname,
  CASE
    WHEN t.oid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype) THEN 'integer'
    WHEN t.oid = 'uuid'::regtype THEN 'uuid'
    WHEN t.typtype = 'e' THEN 'bytes'
    WHEN l.oid IS NOT NULL AND l.is_usual IS NOT TRUE THEN 'unknown'
    WHEN t.oid IN ('text'::regtype, 'varchar'::regtype) THEN CASE WHEN l.oid IS NULL THEN 'bytes' ELSE 'folded' END
    WHEN t.oid = 'bpchar'::regtype OR t.typname = 'citext' AND t.typtype = 'b' THEN 'folded'
    ELSE 'unknown'
  END,
  a.attgenerated <> '',
  c.relreplident = 'f' OR coalesce(a.attnum = ANY (x.indkey[0:x.indnkeyatts - 1]), false),
  t.typname,
  concat_ws(' ', a.attnum, a.atttypid::regtype, t.typname, a.atttypmod, a.attcollation,
    has_column_privilege(a.attrelid, a.attnum, 'SELECT'),
    -- A virtual column gets new values without a rewrite.
    CASE WHEN a.attgenerated <> '' THEN (SELECT xmin FROM pg_attrdef WHERE adrelid = a.attrelid AND adnum = a.attnum) END),
  EXISTS (SELECT FROM pg_index k WHERE k.indrelid = c.oid AND k.indisprimary AND a.attnum = ANY (k.indkey[0:k.indnkeyatts - 1]))
FROM pg_attribute a
JOIN pg_class c ON c.oid = a.attrelid
LEFT JOIN bases b ON b.oid = a.atttypid
JOIN pg_type t ON t.oid = coalesce(b.base, a.atttypid)
LEFT JOIN inexact l ON l.oid = a.attcollation
LEFT JOIN pg_index x ON x.indrelid = c.oid AND x.indisvalid AND x.indimmediate
  AND (c.relreplident = 'd' AND x.indisprimary OR c.relreplident = 'i' AND x.indisreplident)
WHERE a.attrelid = ANY ($oids) AND a.attnum > 0 AND NOT a.attisdropped
ORDER BY a.attrelid, a.attnum
