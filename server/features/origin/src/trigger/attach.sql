-- Puts triggers on a table, on its partitions and children, or on the tables behind a view. Their arguments are the
-- columns from which keys cannot be derived.
CREATE OR REPLACE FUNCTION pg_temp.larder_attach(root regclass, callee text, key_columns text[], part_types text[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    inexact text;
    target record;
BEGIN
    SELECT string_agg(quote_literal(wanted.name), ', ') INTO inexact
    FROM unnest(key_columns, part_types) AS wanted (name, part_type)
    WHERE NOT EXISTS (
        SELECT FROM pg_attribute a
        JOIN pg_class c ON c.oid = a.attrelid AND c.relkind IN ('r', 'p')
        JOIN pg_type declared ON declared.oid = a.atttypid
        JOIN pg_type t ON t.oid = coalesce(nullif(declared.typbasetype, 0), declared.oid)
        LEFT JOIN pg_collation l ON l.oid = a.attcollation
        WHERE a.attrelid = root AND a.attname = wanted.name AND (
            t.typtype = 'e'
            OR t.typname IN ('text', 'varchar') AND l.collisdeterministic
            OR t.typname IN ('int2', 'int4', 'int8') AND wanted.part_type = 'int'
            OR t.typname = 'uuid' AND wanted.part_type = 'uuid'));
    IF inexact IS NOT NULL THEN
        RAISE WARNING 'each change of % invalidates a whole tag, since keys cannot be derived from %', root, inexact
        USING HINT = 'That needs a table whose column is text, an enum, an integer for {part:int} or a UUID for {part:uuid}.';
    END IF;
    FOR target IN
        WITH RECURSIVE edges (parent, child) AS (
            SELECT inhparent, inhrelid FROM pg_inherits
            UNION
            SELECT v.oid, d.refobjid FROM pg_class v
            JOIN pg_rewrite r ON r.ev_class = v.oid AND v.relkind = 'v'
            JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass
        ), reached (id) AS (
            SELECT root::oid UNION SELECT child FROM edges JOIN reached ON parent = id
        )
        SELECT id::regclass AS name, relkind,
            relispartition AND id IN (SELECT inhrelid FROM pg_inherits JOIN reached p ON inhparent = p.id) AS inherits_trigger,
            relkind = 'v' AND EXISTS (
                SELECT FROM pg_rewrite r
                JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid
                JOIN pg_proc f ON d.refclassid = 'pg_proc'::regclass AND f.oid = d.refobjid
                WHERE r.ev_class = id AND f.provolatile <> 'i') AS calls_functions
        FROM reached JOIN pg_class ON pg_class.oid = id
    LOOP
        IF target.relkind IN ('r', 'p') THEN
            IF NOT target.inherits_trigger THEN
                EXECUTE format('CREATE TRIGGER %I AFTER INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW EXECUTE FUNCTION %I(%s)',
                    callee, target.name, callee, inexact);
            END IF;
            EXECUTE format('CREATE TRIGGER %I AFTER TRUNCATE ON %s EXECUTE FUNCTION %I()',
                callee || '_truncate', target.name, callee);
        ELSIF target.calls_functions THEN
            RAISE WARNING 'the view % calls functions; if they read tables, name those with --table', target.name;
        ELSIF target.relkind <> 'v' THEN
            RAISE WARNING '% cannot announce its changes; send a notification yourself when it has changed', target.name;
        END IF;
    END LOOP;
END $$;
