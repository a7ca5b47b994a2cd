CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TABLE a (id int PRIMARY KEY, k int NOT NULL, n int, a int, UNIQUE (k, id));
CREATE TABLE e (id int, k bigint, n int, a int, PRIMARY KEY (k, id));
CREATE TABLE f (id int, k int, n int, a int REFERENCES a ON DELETE CASCADE, PRIMARY KEY (k, id));
CREATE TABLE s (gone int, k text PRIMARY KEY, mood mood);
ALTER TABLE s DROP gone;
CREATE TABLE u (id int PRIMARY KEY);
CREATE TABLE watched (k int PRIMARY KEY);
CREATE TABLE audited (k int PRIMARY KEY, other int);
CREATE TABLE counted (id serial PRIMARY KEY, k int NOT NULL);
CREATE TABLE drawn (k int PRIMARY KEY, lot float8 DEFAULT random());
CREATE VIEW v AS TABLE a;
CREATE FUNCTION lot() RETURNS float8 LANGUAGE sql AS 'SELECT random()';
CREATE FUNCTION lots() RETURNS float8 LANGUAGE sql RETURN lot() + lot();
CREATE FUNCTION sow() RETURNS void LANGUAGE plpgsql AS $$ BEGIN SET seed = 0.5; END $$;
CREATE FUNCTION counts() RETURNS bigint LANGUAGE sql RETURN (SELECT count(*) FROM a);
CREATE FUNCTION total(a) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM e';
CREATE FUNCTION count_of(least_n int, p_key int) RETURNS bigint LANGUAGE sql AS $$
    -- synapse: one shard by p_key
    SELECT count(*) FROM a WHERE k = p_key AND n >= least_n $$;
CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM FROM a; RETURN new; END $$;
CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN -- synapse: one shard
    INSERT INTO e VALUES (100 + new.k, coalesce(new.other, new.k), 0);
    RETURN new;
END $$;
CREATE TRIGGER watch BEFORE INSERT ON watched FOR EACH ROW EXECUTE FUNCTION watch();
CREATE TRIGGER audit BEFORE INSERT ON audited FOR EACH ROW EXECUTE FUNCTION audit()
