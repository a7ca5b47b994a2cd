CREATE TABLE doc AS SELECT unnest('{a,b}'::text[]) AS tenant;
CREATE TABLE planned AS TABLE doc;
CREATE TABLE guarded AS SELECT 1 AS id;
CREATE FUNCTION enter(t text) RETURNS text STABLE LANGUAGE sql AS $$ SELECT set_config('app.tenant', t, false) $$;
CREATE FUNCTION enter_a() RETURNS text LANGUAGE sql RETURN enter('a');
CREATE FUNCTION tenant() RETURNS text IMMUTABLE LANGUAGE sql AS $$ SELECT current_setting('app.tenant', true) $$;
CREATE POLICY own ON doc USING (tenant IN (current_setting('app.tenant', true), current_setting('app.guest', true)));
CREATE POLICY own ON planned USING (tenant = tenant());
CREATE POLICY own ON guarded USING (enter('a') = 'a');
ALTER TABLE doc ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE planned ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE guarded ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;

CREATE FUNCTION enters() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM enter('a'); RETURN NULL; END $$;
CREATE TABLE owner (id int PRIMARY KEY);
CREATE TABLE visit (id int REFERENCES owner ON DELETE CASCADE);
CREATE TRIGGER enters AFTER INSERT OR DELETE OR TRUNCATE ON visit EXECUTE FUNCTION enters();
CREATE VIEW visits AS TABLE visit;
CREATE TABLE whole (id int) PARTITION BY LIST (id);
CREATE TABLE part PARTITION OF whole DEFAULT;
CREATE TRIGGER enters AFTER INSERT ON part FOR EACH ROW EXECUTE FUNCTION enters();
CREATE TABLE with_default (t text DEFAULT set_config('app.tenant', 'a', false));
CREATE DOMAIN entry AS text CHECK (enter(VALUE) <> '');
CREATE TABLE with_domain (t entry[]);
CREATE FUNCTION step(text, t text) RETURNS text LANGUAGE sql AS $$ SELECT enter(t) $$;
CREATE AGGREGATE "last one" (text) (sfunc = step, stype = text);

CREATE FUNCTION run(q text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE q; END $$;
CREATE FUNCTION put(k text, v text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('SET app.%I = %L', k, v); END $$;
CREATE FUNCTION tune() RETURNS void LANGUAGE plpgsql AS $$ BEGIN SET SCHEMA 'public'; SET enable_sort = off; END $$;
CREATE PROCEDURE half() LANGUAGE plpgsql AS $$ BEGIN SET app.tenant = 'a'; COMMIT; RAISE 'no more'; END $$;

CREATE TABLE counted (id serial PRIMARY KEY, who text);
CREATE TABLE other (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY);
CREATE FUNCTION last_id() RETURNS bigint LANGUAGE sql AS $$ SELECT currval('counted_id_seq') $$;
CREATE FUNCTION forget() RETURNS void LANGUAGE plpgsql AS $$ BEGIN RESET app.tenant; END $$;
CREATE FUNCTION travel() RETURNS void LANGUAGE plpgsql AS $$ BEGIN SET LOCAL TIME ZONE 9; END $$;

CREATE FUNCTION author() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN new.who := coalesce(current_setting('app.author', true), 'nobody'); RETURN new; END $$;
CREATE TABLE signed (who text, place text DEFAULT coalesce(current_setting('app.place', true), 'nowhere'));
CREATE TRIGGER author BEFORE INSERT ON signed FOR EACH ROW EXECUTE FUNCTION author();
CREATE FUNCTION sign(who text) RETURNS text LANGUAGE sql AS $$ SELECT set_config('app.author', who, true) $$;
CREATE VIEW mood AS SELECT nullif(current_setting('app.mood', true), '') AS mood;

CREATE SCHEMA a CREATE TABLE price (v int);
CREATE SCHEMA b CREATE TABLE price (v numeric);
CREATE TABLE price (v text);
CREATE FUNCTION priced() RETURNS text LANGUAGE plpgsql AS $$ DECLARE x price.v%TYPE := 1.25; BEGIN RETURN x; END $$;
GRANT ALL ON ALL TABLES IN SCHEMA public TO clerk;
