CREATE TABLE org (id int PRIMARY KEY, plan int);
CREATE TABLE plan (id int PRIMARY KEY);
CREATE TABLE project (id int PRIMARY KEY, org int NOT NULL REFERENCES org, code varchar(5) UNIQUE, n int DEFAULT 0);
CREATE TABLE task (
    id serial PRIMARY KEY, org int NOT NULL REFERENCES org, project int REFERENCES project ON DELETE CASCADE,
    title text, due int, state text NOT NULL DEFAULT 'new', seen timestamptz DEFAULT now());
CREATE TABLE remark (task int NOT NULL REFERENCES task ON DELETE CASCADE, body text);
CREATE TABLE late (org int NOT NULL, project int REFERENCES project DEFERRABLE INITIALLY DEFERRED);
CREATE TABLE job (id int PRIMARY KEY, org int NOT NULL, worker int, runs int NOT NULL DEFAULT 0);
CREATE TABLE tally (id int PRIMARY KEY, org int NOT NULL);
CREATE TABLE team (id serial PRIMARY KEY, name text);
CREATE TABLE outbox (what text);
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.seen := now(); RETURN NEW; END $$;
CREATE TRIGGER touches BEFORE UPDATE ON task FOR EACH ROW EXECUTE FUNCTION touch();
CREATE FUNCTION count_tally() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN UPDATE project SET n = n + 1 WHERE org = NEW.org; RETURN NULL; END $$;
CREATE TRIGGER counts AFTER INSERT OR UPDATE ON tally FOR EACH ROW EXECUTE FUNCTION count_tally();
INSERT INTO plan VALUES (1);
INSERT INTO org VALUES (1, 1), (2, 1), (3, 1);
INSERT INTO project VALUES (10, 1, 'a'), (20, 2, 'b'), (30, 3, 'c');
INSERT INTO task (id, org, project, title, due) SELECT -i, 1 + i % 3, 10 + i % 3 * 10, concat('t', i), i FROM generate_series(1, 12) AS i;
INSERT INTO tally VALUES (1, 1), (3, 3)
