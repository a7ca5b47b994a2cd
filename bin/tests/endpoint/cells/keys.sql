CREATE EXTENSION citext;
CREATE TYPE tier AS ENUM ('free', 'paid');
CREATE DOMAIN handle AS citext NOT NULL DEFAULT 'nobody';
CREATE FUNCTION plain(text) RETURNS text LANGUAGE sql IMMUTABLE RETURN replace(lower($1), '.', '');
CREATE TABLE person (id serial PRIMARY KEY, org int NOT NULL, email text UNIQUE, login text, is_gone boolean, n int);
CREATE UNIQUE INDEX person_login ON person (plain(login)) WHERE is_gone IS NOT TRUE;
CREATE TABLE token (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), org int NOT NULL, request uuid UNIQUE);
CREATE TABLE odd (org int NOT NULL, name handle PRIMARY KEY, amount numeric, at timestamptz, tier tier, flags bit(2),
                  UNIQUE (amount, at, tier), UNIQUE (flags));
CREATE TABLE page (id serial PRIMARY KEY, org int NOT NULL, title text, slug text UNIQUE);
CREATE FUNCTION make_slug() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.slug := lower(NEW.title); RETURN NEW; END $$;
CREATE TRIGGER make_slug BEFORE INSERT OR UPDATE ON page FOR EACH ROW EXECUTE FUNCTION make_slug();
CREATE TABLE visit (org int NOT NULL, code text, day int, PRIMARY KEY (code, day)) PARTITION BY RANGE (day);
CREATE TABLE visit1 PARTITION OF visit FOR VALUES FROM (0) TO (10);
CREATE TABLE visit2 PARTITION OF visit DEFAULT;
CREATE TABLE secret (org int NOT NULL, code text PRIMARY KEY);
ALTER TABLE secret ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY own ON secret USING (org = current_setting('app.org')::int);
CREATE FUNCTION take_id(p_org int, p_id int) RETURNS void LANGUAGE sql AS 'INSERT INTO person (id, org) VALUES (p_id, p_org)';
CREATE FUNCTION sign_up(p_org int, p_email text) RETURNS void LANGUAGE sql AS $$
    -- synapse: one shard by p_org
    INSERT INTO person (org, email) VALUES (p_org, p_email) $$
