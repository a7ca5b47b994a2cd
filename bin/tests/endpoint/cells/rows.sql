CREATE TABLE project (id int PRIMARY KEY, org int NOT NULL, code varchar(9) UNIQUE, token uuid UNIQUE, n int DEFAULT 0);
CREATE TABLE task (id bigserial PRIMARY KEY, org int NOT NULL, project int REFERENCES project, title text);
CREATE TABLE late (id int PRIMARY KEY, org int NOT NULL, project int REFERENCES project INITIALLY DEFERRED);
CREATE TABLE secret (id int PRIMARY KEY, org int NOT NULL, note text);
ALTER TABLE secret ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON secret USING (org = nullif(current_setting('app.org', true), '')::int);
CREATE TABLE setting (id int PRIMARY KEY, value text);
CREATE TABLE remark (id int PRIMARY KEY, org int NOT NULL, project int REFERENCES project);
GRANT SELECT, UPDATE ON secret, remark TO clerk;
INSERT INTO project VALUES (10, 1, 'a', md5('a')::uuid), (11, 1, 'a"\', NULL), (20, 2, 'b', NULL), (30, 3, 'c', md5('c')::uuid);
INSERT INTO task (org, project, title) VALUES (1, 10, 'one'), (2, 20, 'two'), (3, 30, 'three'), (1, 10, 'four');
INSERT INTO remark VALUES (1, 1, 10), (3, 3, 30);
INSERT INTO secret VALUES (1, 1, 'one'), (2, 2, 'two'), (3, 3, 'three');
INSERT INTO setting VALUES (1, 'on')
