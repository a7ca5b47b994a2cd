-- Gives a restored cell the shards $1, and the notes that fit those of the other cells $2.
WITH theirs AS (SELECT * FROM jsonb_to_recordset($2::text::jsonb) AS it (cell text, digest bigint, open bigint[])),
     -- Their prepared branches still ask for these decisions.
     asked AS (SELECT id, cell, true AS decides
                 FROM theirs
                 JOIN (SELECT it.* FROM synapse_restored.state,
                                        jsonb_to_recordset(decisions) AS it (id bigint, cell text)) AS own USING (cell)
                WHERE id = ANY (open))
UPDATE synapse_restored.state
   -- No version of the lost placements comes again.
   SET serves = $1::text::bit(256), version = version + 1000000,
       kept = kept || jsonb_build_object(
           'commits', (SELECT jsonb_agg(asked) FROM asked),
           'past_commits', (SELECT jsonb_agg(jsonb_build_object('entry', gen_random_uuid(), 'cell', cell,
                                                                'digest', digest)) FROM theirs),
           -- Rows may have any of its spare numbers, and main may have got them back.
           'spares', (SELECT jsonb_agg(it || jsonb_build_object('after', it -> 'upto', 'is_used', true))
                        FROM jsonb_array_elements(spares) AS it))
