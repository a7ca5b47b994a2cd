(SELECT strpos(setting, '*') = 0
        AND coalesce(substring(names FROM '^\s*(?:first|any)?\s*(\d+)\s*\(')::numeric, 1)
            > length(names) - length(replace(names, ',', ''))
   FROM current_setting('synchronous_standby_names') setting, lower(regexp_replace(setting, '"[^"]*"', 'x', 'g')) names)
