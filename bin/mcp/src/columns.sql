-- The columns of the table $1.
SELECT pg_catalog.json_build_object(
           'name', attname, 'type', pg_catalog.format_type(atttypid, atttypmod), 'nullable', NOT attnotnull,
           'default', CASE WHEN attidentity <> '' THEN 'generated as identity'
                           ELSE pg_catalog.concat(CASE WHEN attgenerated <> '' THEN 'generated as ' END)
                                || pg_catalog.pg_get_expr(adbin, adrelid) END,
           'comment', pg_catalog.col_description(attrelid, attnum),
           'may_select', pg_catalog.has_column_privilege(attrelid, attnum, 'SELECT'))
  FROM pg_catalog.pg_attribute LEFT JOIN pg_catalog.pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
 WHERE attrelid = pg_catalog.to_regclass($1) AND attnum > 0 AND NOT attisdropped
 ORDER BY attnum
