CREATE TABLE source (org int PRIMARY KEY, n int);
CREATE TABLE kept (org int NOT NULL, n int, at timestamptz DEFAULT now(), note text DEFAULT 'none');
CREATE TABLE ruled (n int PRIMARY KEY, at timestamptz DEFAULT now());
CREATE RULE never AS ON DELETE TO ruled DO INSTEAD NOTHING;
CREATE TABLE post (org int NOT NULL, body text, at timestamptz DEFAULT now());
GRANT SELECT, INSERT (org, body) ON post TO clerk;
GRANT SELECT ON source TO clerk;
CREATE TABLE zeit (org int NOT NULL, "größe" int, at timestamptz DEFAULT now());
CREATE TABLE invoice (org int NOT NULL, no text DEFAULT concat(to_char(now(), 'US-'), nextval('bill_no')));
CREATE VIEW entry AS SELECT at AS written, n FROM log;
CREATE VIEW late_entry AS SELECT n, written FROM entry WHERE n > (SELECT 0 AS least);
CREATE VIEW number AS SELECT n FROM log;
CREATE SCHEMA other;
CREATE TABLE other.twin (n int PRIMARY KEY, at timestamptz DEFAULT now() + '1 h');
CREATE TABLE twin (n int PRIMARY KEY, at timestamptz DEFAULT now())
