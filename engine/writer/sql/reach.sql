-- Which code each name can run. A row says: using `name` in the way `how` leads to `what`, which is a `kind`.
--   how:  call, read, write, implicit, login; for only some writes insert, update, store (both), delete or truncate;
--         using and with_check for a read and a store by a policy
--   kind: call, read or such a write of another name; source, immutable, typed or opaque for a function's text;
--         setting; unguarded for one whose '' is not made NULL; unlogged; catalogue; writes; known for nothing
-- `space` is the schema of what has the name.
WITH own AS (
    SELECT p.*, lanname, (SELECT extname FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
                           WHERE (d.classid, d.objid, d.deptype) = (p.tableoid, p.oid, 'e')) AS extension
      FROM pg_proc p JOIN pg_language l ON l.oid = prolang
     WHERE p.oid >= 16384 AND pronamespace <> 'synapse'::regnamespace),
-- The server records no dependency on its own functions, so its stored expressions are searched.
-- They are printed only for the arguments of set_config (2078), because printing locks their tables.
expressions (how, relation, tree) AS (
    SELECT 'store', adrelid, adbin FROM pg_attrdef
    UNION ALL SELECT 'store', conrelid, conbin FROM pg_constraint WHERE oid >= 16384
    UNION ALL SELECT 'store', indrelid, indexprs FROM pg_index
    UNION ALL SELECT 'store', indrelid, indpred FROM pg_index
    UNION ALL SELECT 'store', partrelid, partexprs FROM pg_partitioned_table
    UNION ALL SELECT 'with_check', polrelid, polwithcheck FROM pg_policy
    UNION ALL SELECT 'using', polrelid, polqual FROM pg_policy),
trees (how, name, space, tree, printed) AS (
    SELECT how, relname, relnamespace, tree::text,
           CASE WHEN tree::text LIKE '%:funcid 2078 %' THEN pg_get_expr(tree, relation) END
      FROM expressions JOIN pg_class c ON c.oid = relation
     WHERE tree IS NOT NULL
    UNION ALL SELECT CASE ev_type WHEN '1' THEN 'read' ELSE 'write' END, relname, relnamespace, t,
                     CASE WHEN t LIKE '%:funcid 2078 %' THEN substr(pg_get_ruledef(r.oid), length('CREATE ')) END
      FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class, concat(ev_action, ev_qual) t
     WHERE r.oid >= 16384 AND relkind <> 'm' AND relnamespace <> 'synapse'::regnamespace
    UNION ALL
    SELECT 'write', relname, relnamespace, tgqual::text,
           CASE WHEN tgqual::text LIKE '%:funcid 2078 %' THEN pg_get_triggerdef(g.oid) END
      FROM pg_trigger g JOIN pg_class c ON c.oid = tgrelid
     WHERE tgqual IS NOT NULL
    UNION ALL
    SELECT 'call', proname, pronamespace, t,
           CASE WHEN t LIKE '%:funcid 2078 %'
                THEN concat(pg_get_function_arguments(oid), ';', pg_get_function_sqlbody(oid)) END
      FROM own, concat(prosqlbody, proargdefaults) t WHERE t <> ''
    UNION ALL
    SELECT 'read', typname, typnamespace, tree::text,
           CASE WHEN tree::text LIKE '%:funcid 2078 %' THEN pg_get_expr(tree, 0) END
      FROM pg_type t,
           LATERAL (SELECT typdefaultbin UNION ALL SELECT conbin FROM pg_constraint WHERE contypid = t.oid) e (tree)
     WHERE t.oid >= 16384 AND typtype = 'd' AND tree IS NOT NULL),
mentions AS (
    SELECT DISTINCT how, name, space, m[1] AS field, m[2]::oid AS id
      FROM trees, regexp_matches(tree, ':(funcid|aggfnoid|winfnoid|relid|resulttype) (\d+)', 'g') m),
calls (how, name, space, function) AS (
    SELECT how, name, space, id FROM mentions WHERE field IN ('funcid', 'aggfnoid', 'winfnoid')
    UNION ALL
    SELECT event, relname, relnamespace, tgfoid
      FROM pg_trigger JOIN pg_class c ON c.oid = tgrelid
      JOIN (VALUES (4, 'insert'), (8, 'delete'), (16, 'update'), (32, 'truncate')) AS events (flag, event)
        ON tgtype & flag <> 0
     -- On 14 a partition's copy of a trigger is internal.
     WHERE NOT tgisinternal OR tgparentid <> 0
    UNION ALL
    SELECT 'store', relname, relnamespace, 'nextval'::regproc::oid
      FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
     WHERE attidentity <> ''
    UNION ALL SELECT 'login', '', 0, evtfoid FROM pg_event_trigger WHERE evtevent = 'login'
    UNION ALL
    SELECT 'implicit', '', 0, oid FROM own
     WHERE extension IS NULL
       AND oid IN (SELECT oprcode::oid FROM pg_operator WHERE NOT pg_is_other_temp_schema(oprnamespace)
                   UNION ALL
                   SELECT castfunc FROM pg_cast
                    WHERE NOT EXISTS (
                              SELECT FROM pg_type t
                               WHERE t.oid IN (castsource, casttarget) AND pg_is_other_temp_schema(typnamespace)))
    UNION ALL
    SELECT 'call', proname, pronamespace, refobjid
      FROM own JOIN pg_depend ON (classid, objid, refclassid) = ('pg_proc'::regclass, own.oid, classid)),
values_of (how, name, space, type) AS (
    SELECT how, name, space, id FROM mentions WHERE field = 'resulttype'
    UNION ALL SELECT CASE relkind WHEN 'c' THEN 'read' ELSE 'store' END, relname, relnamespace, atttypid
                FROM pg_attribute JOIN pg_class c ON c.oid = attrelid WHERE atttypid >= 16384
    UNION ALL SELECT 'read', typname, typnamespace, greatest(typbasetype, typelem) FROM pg_type t
               WHERE oid >= 16384 AND NOT EXISTS (SELECT FROM pg_class WHERE reltype = t.typelem AND relkind = 'r')
    UNION ALL SELECT 'call', proname, pronamespace, unnest(proargtypes::oid[] || prorettype) FROM own),
-- The bare names in the declarations of PL/pgSQL that serves several schemas, and so has no copies in them.
declared (function, type) AS (
    SELECT DISTINCT proname, m[1]::name
      FROM (SELECT *, count(*) OVER (PARTITION BY proname, prosrc) AS copies FROM own
             WHERE lanname = 'plpgsql' AND NOT pg_is_other_temp_schema(pronamespace)) p,
           regexp_matches(lower(prosrc), '\mdeclare\M(.*?)\mbegin\M', 'g') part,
           regexp_matches(part[1], '\s"?(\w+)', 'g') m
     WHERE copies = 1 AND concat(proconfig) !~ 'search_path'),
ambiguous (type) AS (
    SELECT typname FROM pg_type t
     WHERE oid >= 16384 AND typname IN (SELECT type FROM declared) AND NOT pg_is_other_temp_schema(typnamespace)
     GROUP BY 1
    HAVING count(DISTINCT coalesce((SELECT string_agg(concat_ws(' ', attname, atttypid, atttypmod), ',' ORDER BY attnum)
                                      FROM pg_attribute
                                     WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped),
                                   t.oid::text)) > 1),
-- Such a write of the first relation is such a write of the second. An UPDATE may move a row to another partition.
writes (how, source, kind, target) AS (
    SELECT how, inhparent, kind, inhrelid
      FROM pg_inherits, (VALUES ('insert', 'insert'), ('delete', 'delete'), ('update', 'write'), ('truncate', 'write'))
                            AS ways (how, kind)
    UNION ALL
    SELECT 'update', confrelid, 'update', conrelid FROM pg_constraint WHERE confupdtype IN ('c', 'n', 'd')
    UNION ALL
    SELECT 'delete', confrelid, CASE confdeltype WHEN 'c' THEN 'delete' ELSE 'update' END, conrelid
      FROM pg_constraint
     WHERE confdeltype IN ('c', 'n', 'd')
    UNION ALL
    SELECT 'truncate', confrelid, 'truncate', conrelid FROM pg_constraint WHERE confdeltype IN ('c', 'n', 'd')
    UNION ALL
    SELECT 'write', ev_class, 'write', refobjid
      FROM pg_rewrite r JOIN pg_depend ON (classid, objid, refclassid) = (r.tableoid, r.oid, 'pg_class'::regclass)
     WHERE r.oid >= 16384),
-- The tables with unlogged rows, their own or those of children. And materialized views, which a peer refreshes later.
unlogged (relation) AS (
    WITH RECURSIVE up (relation) AS (
        SELECT oid FROM pg_class
         WHERE (relpersistence = 'u' AND relkind = 'r' OR relkind = 'm') AND relnamespace <> 'synapse'::regnamespace
        UNION SELECT inhparent FROM pg_inherits JOIN up ON inhrelid = relation)
    TABLE up),
leads (how, name, space, kind, what) AS (
    SELECT 'read', relname::text, relnamespace, 'known', '' COLLATE "C"
      FROM pg_class
     WHERE relkind NOT IN ('i', 'I', 't') AND relpersistence <> 't'
    UNION ALL
    SELECT 'call', proname, pronamespace, 'known', '' FROM pg_proc WHERE pronamespace <> 'synapse'::regnamespace
    UNION ALL
    SELECT 'call', proname, pronamespace,
           CASE WHEN lanname IN ('sql', 'plpgsql') THEN 'source' ELSE 'opaque' END, prosrc
      FROM own
     -- C code is believed if it says that it changes nothing, and that of these extensions is known.
     WHERE lanname NOT IN ('c', 'internal')
        OR provolatile = 'v' AND coalesce(extension, '') NOT IN ('uuid-ossp', 'pgcrypto', 'moddatetime')
    UNION ALL
    SELECT 'call', proname, pronamespace, 'immutable', ''
      FROM own
     WHERE provolatile = 'i' AND lanname NOT IN ('c', 'internal')
    -- Only a volatile function can write. Any other can call it, also by a name that it computes.
    UNION ALL
    SELECT 'call', proname, pronamespace, 'writes', ''
      FROM own
     WHERE provolatile = 'v' AND coalesce(extension, '') NOT IN ('uuid-ossp', 'pgcrypto')
       AND (lanname NOT IN ('sql', 'plpgsql') OR prosqlbody::text ~ ':commandType [2-5] '
            OR prosrc ~* '\m(insert|update|delete|merge|truncate|copy)\M')
        OR lanname NOT IN ('c', 'internal') AND (lanname NOT IN ('sql', 'plpgsql') OR prosrc ~* '\mexecute\M')
    UNION ALL SELECT 'read', relname, relnamespace, 'unlogged', '' FROM unlogged JOIN pg_class ON oid = relation
    -- Nor has a peer the positions of sequences, or large objects.
    UNION ALL
    SELECT 'read', relname, relnamespace, 'unlogged', '' FROM pg_class
     WHERE relkind = 'S' AND relpersistence <> 't' AND relnamespace <> 'synapse'::regnamespace
        OR oid IN ('pg_sequences'::regclass, 'pg_largeobject'::regclass, 'pg_largeobject_metadata'::regclass)
    UNION ALL
    SELECT 'call', name, 0, 'unlogged', ''
      FROM unnest('{pg_sequence_last_value, lo_get, lo_open, lo_export}'::text[]) AS name
    UNION ALL
    SELECT 'login', relname, 0, 'catalogue', '' FROM pg_class
     WHERE relkind = 'r' AND relnamespace = 'pg_catalog'::regnamespace
    -- Whether there is any, under a name that no code can use.
    UNION ALL SELECT 'login', 'any table', 0, 'unlogged', '' WHERE EXISTS (TABLE unlogged)
    UNION ALL SELECT 'call', function, 0, 'typed', '' FROM declared JOIN ambiguous USING (type)
    -- No trigger follows a rule that draws, or a default that computes the name of its sequence.
    UNION ALL
    SELECT 'write', relname, relnamespace, 'source', 'nextval()'
      FROM pg_class
     WHERE oid IN (SELECT ev_class FROM pg_rewrite
                    WHERE oid >= 16384 AND ev_type <> '1' AND ev_action::text LIKE '%:funcid 1574 %'
                   UNION ALL
                   SELECT adrelid FROM pg_attrdef d
                    WHERE adbin::text ~ ':funcid 1574 [^{]*\{(?!CONST)'
                      -- synapse.tie_to_sequences() has found that of nextval('name'::text).
                      AND NOT (adbin::text !~ ':funcid 1574 .*:funcid 1574 '
                               AND adbin::text ~ ':funcid 1574 [^{]*\{FUNCEXPR :funcid 1079 [^{]*\{CONST'
                               AND EXISTS (SELECT FROM pg_depend JOIN pg_sequence ON seqrelid = refobjid
                                            WHERE (classid, objid) = (d.tableoid, d.oid))))
    UNION ALL SELECT how, name, space, 'source', printed FROM trees WHERE printed IS NOT NULL
    -- The bytes of a constant that current_setting is called with, behind its header.
    UNION ALL
    SELECT how, name, space, 'setting', m[1]
      FROM trees, regexp_matches(tree, ':funcid (?:2077|3294) [^{]*\{CONST [^[}]*\[(?: -?\d+){4} ([-0-9 ]+)\]', 'g') m
    -- The same without the calls in NULLIF(current_setting(…, true), ''), and no bytes for a name that is computed.
    UNION ALL
    SELECT 'login', 'any setting', 0, 'unguarded', coalesce(m[1], '')
      FROM (SELECT DISTINCT tree FROM trees
             WHERE tree ~ ':funcid (2077|3294) ' AND NOT pg_is_other_temp_schema(space)) AS reading,
           regexp_replace(tree, '\{NULLIFEXPR [^{]*\{FUNCEXPR :funcid 3294 [^{]*\{[^{}]*\} \{CONST [^}]*\[ 1 [^{]*'
                                '\{CONST :consttype 25 [^}]*:constvalue 4 ', '', 'g') AS rest,
           regexp_matches(rest, ':funcid (?:2077|3294) [^{]*\{(?:CONST [^[}]*\[(?: -?\d+){4} ([-0-9 ]+)\])?', 'g') m
    UNION ALL SELECT how, name, space, 'call', proname FROM calls JOIN pg_proc p ON p.oid = function
    -- What lasts, and calls a temporary function, may do anything.
    UNION ALL SELECT how, name, space, 'source', 'execute' FROM calls JOIN own ON own.oid = function
               WHERE pg_is_other_temp_schema(pronamespace) AND space <> pronamespace
    UNION ALL
    SELECT 'call', proname, pronamespace, 'source', 'execute'
      FROM own
     WHERE prosrc ~* '\mpg_temp"?\."?\w+"?\(' AND prosrc !~* '\mcreate\M' AND NOT pg_is_other_temp_schema(pronamespace)
    UNION ALL SELECT how, name, space, 'read', typname FROM values_of JOIN pg_type t ON t.oid = type WHERE type >= 16384
    UNION ALL SELECT how, name, space, CASE how WHEN 'call' THEN 'write' ELSE 'read' END, relname
                FROM mentions JOIN pg_class c ON c.oid = id WHERE field = 'relid'
    UNION ALL
    SELECT how, s.relname, s.relnamespace, kind, t.relname
      FROM writes JOIN pg_class s ON s.oid = source JOIN pg_class t ON t.oid = target)

-- Any role can create temporary code. It must not change what a lasting name means for other sessions.
SELECT DISTINCT how, name, kind, what, pg_is_other_temp_schema(space) AS is_temporary
  FROM leads
 WHERE CASE WHEN NOT pg_is_other_temp_schema(space) THEN true
            WHEN how = 'call' THEN NOT EXISTS (
                SELECT FROM pg_proc WHERE proname = name::name AND NOT pg_is_other_temp_schema(pronamespace))
            ELSE NOT EXISTS (SELECT FROM pg_type
                              WHERE typname = name::name AND NOT pg_is_other_temp_schema(typnamespace)
                             UNION ALL SELECT FROM pg_class WHERE relname = name::name AND relpersistence <> 't') END
