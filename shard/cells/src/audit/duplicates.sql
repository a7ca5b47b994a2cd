SELECT indexrelid::regclass::text AS name,
       format(
           'SELECT page::text, page ->> -1
              FROM (SELECT jsonb_agg(it)
                      FROM (SELECT jsonb_build_array(%s, %s) FROM %s c
                             WHERE (%4$s) IS NOT NULL AND ($1 IS NULL OR (%4$s) > (%5$s))
                             ORDER BY %4$s LIMIT 2000) AS p (it)) AS a (page)
             WHERE page IS NOT NULL',
           shard, texts, relation, columns, of_last) AS page,
       format(
           'SELECT jsonb_build_array(jsonb_build_array(%1$s, %2$s))::text, concat(%6$L, concat_ws('', '', %2$s), '')'')
                 FROM jsonb_array_elements($1::jsonb) AS p (it), synapse.present_placement AS own,
                      LATERAL (SELECT * FROM %3$s c WHERE (%4$s) = (%5$s) OFFSET 0) AS c
                WHERE %1$s <> (p.it ->> 0)::integer AND get_bit(own.serves, %1$s) = 1 LIMIT 1',
           shard, texts, relation, columns, of_page, format('%s (%s) = (', relation, names)) AS meet
  FROM synapse.all_kinds
  JOIN pg_index ON indrelid = relation,
       LATERAL (
           SELECT string_agg(quote_ident(attname), ', ' ORDER BY i) AS names,
                  string_agg(format('c.%I', attname), ', ' ORDER BY i) AS columns,
                  string_agg(format('c.%I::text', attname), ', ' ORDER BY i) AS texts, array_agg(attnum) AS numbers,
                  string_agg(format('($1::jsonb ->> %s)::%s', i, format_type(atttypid, atttypmod)), ', '
                             ORDER BY i) AS of_last,
                  string_agg(format('(p.it ->> %s)::%s', i, format_type(atttypid, atttypmod)), ', '
                             ORDER BY i) AS of_page
             FROM generate_series(1, indnkeyatts) AS i
             JOIN pg_attribute ON (attrelid, attnum) = (indrelid, indkey[i - 1])) AS key_columns
 WHERE key_type IS NOT NULL AND NOT (relispartition OR per_cell) AND indisunique AND indisvalid AND indexprs IS NULL
   AND indpred IS NULL AND key <> ALL (numbers) AND ($1 IS NULL OR indexrelid = to_regclass($1))
   -- Rows with equal keys would have one parent, and thus one cell.
   AND NOT EXISTS (SELECT FROM pg_constraint f JOIN synapse.kinds parent ON parent.relation = confrelid
                    WHERE conrelid = indrelid AND parent.kind = 'sharded' AND conkey <@ numbers
                      AND (to_jsonb(f) -> 'conenforced') IS DISTINCT FROM 'false')
 ORDER BY 1
