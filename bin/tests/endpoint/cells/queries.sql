CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TYPE pair AS (x float8, y text);
CREATE DOMAIN positive AS int NOT NULL CHECK (VALUE > 0);
CREATE COLLATION folded (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE TABLE a (k int PRIMARY KEY, name text COLLATE "de-x-icu", note varchar(10), n int, bal numeric(8, 2), doc json, mood mood,
                tags text[], pair pair, size positive, share real, at timestamptz, nick text COLLATE folded);
CREATE TABLE e (k bigint, id int, n int, PRIMARY KEY (k, id));
CREATE TABLE o (id serial PRIMARY KEY, k int NOT NULL REFERENCES a ON DELETE CASCADE, total int, twice int GENERATED ALWAYS AS (2 * total) STORED);
CREATE TABLE drawn (k int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int, day date);
CREATE TABLE kept (k int PRIMARY KEY, name regclass);
CREATE TABLE coded (k varchar(3) PRIMARY KEY, n int);
CREATE TABLE r (g int PRIMARY KEY, label text);
CREATE TABLE u (id int PRIMARY KEY, owner text);
CREATE TABLE loose (n int);
CREATE TABLE named (name text NOT NULL UNIQUE, n int);
CREATE TABLE secret (k int PRIMARY KEY, tenant text, n int);
ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON secret USING (tenant = current_setting('app.tenant', true));
CREATE VIEW v AS SELECT k, n FROM a WHERE n IS NOT NULL;
CREATE VIEW totals AS SELECT note, sum(n) AS total FROM v JOIN a USING (k, n) GROUP BY note;
CREATE VIEW all_secrets AS SELECT k, n FROM secret;
CREATE VIEW secret_count AS SELECT count(*) FROM secret;
CREATE VIEW own_count WITH (security_invoker) AS SELECT count(*) FROM secret;
CREATE FUNCTION count_events() RETURNS bigint LANGUAGE sql STABLE RETURN (SELECT count(*) FROM e);
CREATE FUNCTION double(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 2 * n; END';
CREATE FUNCTION owner_of(n int) RETURNS text LANGUAGE sql STABLE RETURN (SELECT owner FROM u WHERE id = n);
CREATE FUNCTION label_of(n int) RETURNS text LANGUAGE sql STABLE RETURN (SELECT label FROM r WHERE g = n);
CREATE TABLE booked (k int PRIMARY KEY, n int);
CREATE FUNCTION balances() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN ASSERT (SELECT sum(n) FROM new_rows) = 0; RETURN NULL; END';
CREATE FUNCTION has_rows() RETURNS trigger LANGUAGE plpgsql AS $$ -- synapse: one shard
    BEGIN PERFORM FROM new_rows; RETURN NULL; END $$;
CREATE TRIGGER balances AFTER INSERT ON booked REFERENCING NEW TABLE AS new_rows EXECUTE FUNCTION balances();
CREATE TRIGGER has_rows AFTER UPDATE ON e REFERENCING NEW TABLE AS new_rows EXECUTE FUNCTION has_rows();
GRANT SELECT ON secret, all_secrets, secret_count, own_count, totals TO clerk;
GRANT SELECT (k, n) ON a TO clerk;
-- The rows.
INSERT INTO a SELECT k, (ARRAY['Äpfel', 'Zebra', 'apfel', NULL, 'Öl'])[k % 5 + 1] || k % 2, 'note ' || k % 3, nullif(k % 4, 0), k * 1.25,
       json_build_object('k', k), (ARRAY['low', 'high']::mood[])[k % 3], ARRAY['a "b', NULL, '{' || k], (k / 3.0, 'x,' || k)::pair, k, k / 4.0,
       '2020-01-01 12:00:00.123456+00'::timestamptz + k * interval '1 day', (ARRAY['bob', 'BOB'])[k % 2 + 1] FROM generate_series(1, 9) AS k;
INSERT INTO e SELECT id % 7 + 1, id, nullif(id % 5, 0) FROM generate_series(1, 20) AS id;
INSERT INTO o SELECT 1000 + id, id % 6 + 1, 10 * id FROM generate_series(1, 12) AS id;
INSERT INTO r SELECT g, 'r' || g FROM generate_series(0, 12, 2) AS g;
INSERT INTO kept VALUES (1, 'a'), (2, 'a');
INSERT INTO u VALUES (1, 'ann'), (2, 'bob'), (3, NULL);
INSERT INTO loose VALUES (1);
INSERT INTO named VALUES ('one', 1);
INSERT INTO secret SELECT k, (ARRAY['x', 'y', 'y'])[k % 3 + 1], k FROM generate_series(1, 9) AS k
