CREATE TABLE countries (code text PRIMARY KEY, name text UNIQUE, founded timestamptz DEFAULT '2000-01-01 00:00+00', area float8);
CREATE TABLE cities (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, country text REFERENCES countries ON DELETE CASCADE ON UPDATE CASCADE,
                     name text, twice text GENERATED ALWAYS AS (repeat(name, 2)) STORED, token uuid DEFAULT gen_random_uuid());
CREATE TABLE orders (k int, id int, country text REFERENCES countries ON UPDATE CASCADE, total int, PRIMARY KEY (k, id));
CREATE TABLE log (id int PRIMARY KEY);
CREATE FUNCTION found(p_code text) RETURNS text LANGUAGE sql SECURITY DEFINER AS 'INSERT INTO countries VALUES (p_code) RETURNING code'
