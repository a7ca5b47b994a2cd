-- A trigger's now() is the time at which the transaction came to its cell. If a BEFORE trigger gives its row just that
-- time, a last trigger puts the time of the transaction's first cell in its place. A first one notes whether the row
-- has come with that time, because a client's own value must stay.

-- The transaction's time as JSON, if the value is this cell's. p_digits is the column's type modifier.
CREATE OR REPLACE FUNCTION synapse.retimed(p_value timestamptz, p_digits integer) RETURNS jsonb
LANGUAGE sql STABLE
RETURN CASE WHEN p_value = pg_catalog.timestamptz(pg_catalog.now(), p_digits)
                 AND p_value <> pg_catalog.timestamptz(synapse.now(), p_digits)
            THEN pg_catalog.to_jsonb(synapse.now()) END;

CREATE OR REPLACE FUNCTION synapse.retimed(p_value timestamp, p_digits integer) RETURNS jsonb
LANGUAGE sql STABLE
RETURN (SELECT pg_catalog.to_jsonb(first)
          FROM (VALUES (localtimestamp, synapse.localtimestamp()),
                       (pg_catalog.now() AT TIME ZONE 'UTC', synapse.now() AT TIME ZONE 'UTC')) AS times (own, first)
         WHERE p_value = pg_catalog.timestamp(own, p_digits) AND p_value <> pg_catalog.timestamp(first, p_digits)
         LIMIT 1);

-- Takes the columns of a row that have this cell's time, before or after the application's triggers. Returns whether
-- these have given it to one.
CREATE OR REPLACE FUNCTION synapse.has_own_time(p_times jsonb, p_is_last boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    v_times jsonb := jsonb_strip_nulls(p_times);
BEGIN
    IF p_is_last AND synapse.noted('times_' || pg_trigger_depth(), '{}') <> '{}' THEN
        RETURN false;
    END IF;
    PERFORM synapse.note('times_' || pg_trigger_depth(), v_times::text);
    RETURN p_is_last AND v_times <> '{}';
END $$;

CREATE OR REPLACE FUNCTION synapse.times_to_put(p_table oid) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (SELECT jsonb_object_agg(attname, value)
              FROM jsonb_each(synapse.noted('times_' || pg_trigger_depth() - 1, '{}')::jsonb)
              JOIN pg_attribute ON (attrelid, attnum) = (p_table, key::smallint));
END $$;

-- It runs as the writing role, because a domain may run any code.
CREATE OR REPLACE FUNCTION synapse.put_times() RETURNS trigger
LANGUAGE plpgsql AS 'BEGIN RETURN pg_catalog.jsonb_populate_record(new, synapse.times_to_put(tg_relid)); END';

-- For synapse.shard_triggers. A function takes a hundred arguments. An unsharded table that a forwarded trigger may
-- fill gets the transaction's time also in its defaults, so its first trigger notes no column.
DO $$ BEGIN PERFORM synapse.define_view('synapse.clock_triggers', $view$
    SELECT relation, e.name, ('BEFORE ' || events) COLLATE "default" AS moment,
           pg_catalog.format('current_setting(''synapse.began'', true) <> '''' '
                             'AND synapse.has_own_time(jsonb_build_object(%s), %L)',
                             CASE WHEN is_last OR NOT of_defaults THEN pg_catalog.array_to_string(times[:50], ', ') END,
                             is_last) COLLATE "default" AS condition,
           'put_times'::name AS function,
           pg_catalog.md5(events || forms || CASE WHEN of_defaults THEN ' defaults' ELSE '' END) COLLATE "default"
               AS argument
      FROM (SELECT tgrelid AS relation,
                   pg_catalog.concat_ws(' OR ', CASE WHEN bool_or(tgtype & 4 <> 0) THEN 'INSERT' END,
                                        CASE WHEN bool_or(tgtype & 16 <> 0) THEN 'UPDATE' END) AS events,
                   false AS of_defaults
              FROM pg_catalog.pg_trigger JOIN synapse.all_kinds ON relation = tgrelid
             WHERE NOT tgisinternal AND tgtype & 3 = 3 AND tgtype & 20 <> 0 AND relkind = 'r'
             GROUP BY 1
            UNION ALL
            SELECT c.oid, 'INSERT', true FROM synapse.unsharded JOIN pg_catalog.pg_class c ON c.oid = relation
              JOIN pg_catalog.pg_class root ON root.oid = coalesce(pg_catalog.pg_partition_root(relation), relation)
             WHERE synapse.is_main() AND EXISTS (TABLE synapse.forwardable)
               AND lower(root.relname) IN (
                       SELECT it[1] FROM pg_catalog.pg_proc,
                              pg_catalog.regexp_matches(lower(prosrc), 'insert\s+into\s+(?:\S+[.])?"?(\w+)', 'g') AS it
                        WHERE oid >= 16384 AND pronamespace <> 'synapse'::regnamespace)) AS triggered
      JOIN (SELECT attrelid AS relation,
                   array_agg(pg_catalog.format('%s, synapse.retimed(new.%I, %s)', attnum, attname, atttypmod)
                             ORDER BY attnum) AS times,
                   string_agg(pg_catalog.concat_ws(' ', attnum, atttypid, atttypmod), ' ' ORDER BY attnum) AS forms
              FROM pg_catalog.pg_attribute
             WHERE atttypid IN ('timestamptz'::regtype, 'timestamp'::regtype) AND attgenerated = ''
             GROUP BY 1) AS timed USING (relation),
           (VALUES ('!synapse_shard_time'::name, false), ('~synapse_shard_time', true)) AS e (name, is_last)
$view$); END $$;
