CREATE TABLE member (org int, who text, PRIMARY KEY (org, who));
CREATE TABLE project (id int PRIMARY KEY, org int NOT NULL);
CREATE TABLE task (id int PRIMARY KEY, org int NOT NULL, project int REFERENCES project, n int);
CREATE TABLE note (org int PRIMARY KEY);
CREATE TABLE wide (org int PRIMARY KEY);
CREATE FUNCTION is_member(o int) RETURNS boolean LANGUAGE sql STABLE SECURITY DEFINER
AS $$ SELECT EXISTS (SELECT FROM member WHERE org = o AND who = current_setting('app.who')) $$;
CREATE POLICY own ON project USING (org IN (SELECT org FROM member WHERE who = current_setting('app.who')));
CREATE POLICY own ON task USING (EXISTS (SELECT FROM project p WHERE p.id = project)) WITH CHECK (is_member(org));
CREATE POLICY own ON note USING ((SELECT is_member(org))) WITH CHECK ((SELECT count(*) FROM member) > 0);
CREATE POLICY own ON wide USING (EXISTS (SELECT FROM member WHERE who = current_setting('app.who') AND org = org));
ALTER TABLE project ENABLE ROW LEVEL SECURITY;
ALTER TABLE task ENABLE ROW LEVEL SECURITY;
ALTER TABLE note ENABLE ROW LEVEL SECURITY;
ALTER TABLE wide ENABLE ROW LEVEL SECURITY;
GRANT ALL ON member, project, task, note, wide TO clerk;
INSERT INTO member VALUES (1, 'ann'), (2, 'ann'), (3, 'bob');
INSERT INTO project VALUES (10, 1), (20, 2), (30, 3);
INSERT INTO note VALUES (1), (2), (3)
