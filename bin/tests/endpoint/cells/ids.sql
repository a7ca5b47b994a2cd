CREATE TABLE task (id serial PRIMARY KEY, org int NOT NULL, title text);
CREATE TABLE note (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, org int NOT NULL, task int, body text);
CREATE SEQUENCE bill_no;
CREATE TABLE bill (org int, no text DEFAULT lpad(nextval('bill_no')::text, 6, '0'), PRIMARY KEY (org, no));
CREATE TABLE event (id serial, org int NOT NULL, day int, PRIMARY KEY (id, day)) PARTITION BY LIST (day);
CREATE TABLE event1 PARTITION OF event DEFAULT;
CREATE TABLE firm (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text);
CREATE TABLE line (id serial PRIMARY KEY, org int NOT NULL, body text CHECK (body <> 'bad'), tags text[], data bytea,
                   ratio float8, at timestamptz, twice int GENERATED ALWAYS AS (2 * org) STORED);
CREATE TABLE mail (id serial PRIMARY KEY, org int NOT NULL, body text);
CREATE FUNCTION sift() RETURNS trigger LANGUAGE plpgsql
AS $$ BEGIN IF NEW.body = 'spam' THEN RETURN NULL; END IF; RETURN NEW; END $$;
CREATE TRIGGER sift BEFORE INSERT ON mail FOR EACH ROW EXECUTE FUNCTION sift();
CREATE TABLE seen (org int PRIMARY KEY, at timestamptz, day date);
CREATE DOMAIN moment AS timestamptz DEFAULT CURRENT_TIMESTAMP;
CREATE TABLE job (org int, n int, made moment, due timestamp(3) DEFAULT (now() AT TIME ZONE 'utc') + '1 day',
                  changed timestamptz, changed_utc timestamp, PRIMARY KEY (org, n));
CREATE TABLE visit (id serial PRIMARY KEY, org int NOT NULL, page text UNIQUE CHECK (page <> 'bad'),
                    at timestamptz DEFAULT now());
CREATE TABLE log (n int PRIMARY KEY, at timestamptz DEFAULT now());
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql
AS $$ BEGIN NEW.changed := now(); NEW.changed_utc := timezone('utc', CURRENT_TIMESTAMP); RETURN NEW; END $$;
CREATE TRIGGER touch BEFORE UPDATE OF n ON job FOR EACH ROW EXECUTE FUNCTION touch();
CREATE VIEW on_time AS SELECT count(*) FROM job
 WHERE made = now() AND due = (now() AT TIME ZONE 'utc' + '1 day')::timestamp(3);
CREATE SEQUENCE pooled INCREMENT 50;
CREATE SEQUENCE tiny MAXVALUE 3;
CREATE FUNCTION copy_task() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.body := NEW.id; RETURN NEW; END $$;
CREATE TRIGGER a BEFORE INSERT ON note FOR EACH ROW EXECUTE FUNCTION copy_task()
