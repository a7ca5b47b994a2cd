CREATE TABLE org (id int PRIMARY KEY);
CREATE TABLE project (id int PRIMARY KEY, org int NOT NULL REFERENCES org, code text UNIQUE, n int NOT NULL DEFAULT 0);
CREATE TABLE task (id int PRIMARY KEY, org int NOT NULL REFERENCES org, project int REFERENCES project);
CREATE TABLE remark (id serial PRIMARY KEY, task int NOT NULL REFERENCES task ON DELETE CASCADE, slug text UNIQUE, body text);
ALTER TABLE remark ALTER body SET STORAGE EXTERNAL;
CREATE TABLE vote (remark int REFERENCES remark ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED, stars int);
CREATE TABLE login (token text PRIMARY KEY, org int REFERENCES org ON DELETE SET NULL, n int);
CREATE TABLE history (org int NOT NULL, what text, more json);
CREATE TABLE tally (id int PRIMARY KEY, org int NOT NULL);
CREATE TABLE colour (name text, n int);
CREATE FUNCTION count_tally() RETURNS trigger LANGUAGE plpgsql
    AS $$ BEGIN UPDATE project SET n = n + 1 WHERE org = NEW.org; RETURN NULL; END $$;
CREATE TRIGGER counts AFTER UPDATE ON tally FOR EACH ROW EXECUTE FUNCTION count_tally();
INSERT INTO org VALUES (1), (2), (3), (4);
INSERT INTO project VALUES (10, 1, 'a'), (20, 2, 'b'), (30, 3, 'c'), (11, 1, 'empty');
INSERT INTO task VALUES (1, 1, 10), (2, 2, 20), (3, 3, 30), (4, 1, 10), (5, 1, NULL);
INSERT INTO remark VALUES (-1, 1, 'one'), (-2, 2, 'two'), (-3, 3, 'three'), (-5, 5, 'five');
INSERT INTO vote VALUES (-1, 5), (-1, 5), (-3, 1), (-5, 2), (NULL, 0);
INSERT INTO login VALUES ('new', NULL), ('old', 1), ('last', 4);
INSERT INTO tally VALUES (1, 1)
