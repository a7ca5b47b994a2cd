-- Around the partitioned sample database of pgbench: all that a new node used to come without.
CREATE ROLE shop;
CREATE ROLE clerk LOGIN PASSWORD 'secret' IN ROLE shop;
ALTER DATABASE app OWNER TO shop;
ALTER DATABASE app SET timezone = 'Asia/Tokyo';
ALTER ROLE clerk IN DATABASE app SET work_mem = '5MB';
REVOKE CONNECT ON DATABASE app FROM PUBLIC;
GRANT ALL ON ALL TABLES IN SCHEMA public TO shop;
CREATE EXTENSION units;
INSERT INTO units VALUES ('crate', false);
SET ROLE shop;
CREATE TABLE payment (day date DEFAULT '2026-01-15', id serial, ticket int, PRIMARY KEY (day, id)) PARTITION BY RANGE (day);
CREATE TABLE payment_1 PARTITION OF payment FOR VALUES FROM ('2026-01-01') TO ('2026-02-01');
CREATE TABLE price (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, cents int, note json, twice int GENERATED ALWAYS AS (cents * 2) STORED);
INSERT INTO price (cents, note) SELECT n - 2, '{"a":  1}' FROM generate_series(1, 10) AS n;
ALTER TABLE price ADD CHECK (cents >= 0) NOT VALID;
CREATE MATERIALIZED VIEW total AS SELECT sum(cents) FROM price;
CREATE MATERIALIZED VIEW doubled AS SELECT sum * 2 AS sum FROM total;
CREATE MATERIALIZED VIEW later AS SELECT 1 WITH NO DATA;
