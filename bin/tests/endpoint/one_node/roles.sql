-- Each paragraph is one client's. A line is one message, and all nodes must be alike after each paragraph.
CREATE ROLE finance
CREATE USER ann PASSWORD 'one' CONNECTION LIMIT 7 VALID UNTIL '2100-01-01' IN ROLE finance
ALTER ROLE ann SET statement_timeout = '3s'
ALTER ROLE ann IN DATABASE app SET search_path = "$user", "It's, odd", public
ALTER DATABASE app SET timezone = 'Asia/Tokyo'
COMMENT ON ROLE ann IS 'it''s Ann'

-- A schema change needs a role of its own transaction.
BEGIN
CREATE ROLE "odd ""name"
CREATE TABLE ledger (id int PRIMARY KEY)
GRANT SELECT ON ledger TO finance, "odd ""name"
SAVEPOINT s
CREATE ROLE undone
ROLLBACK TO s
COMMIT

-- These commit by themselves.
DO $$ BEGIN EXECUTE format('CREATE ROLE %I', 'tenant'); CREATE SCHEMA tenant; GRANT USAGE ON SCHEMA tenant TO tenant; END $$
BEGIN; CREATE ROLE a; COMMIT; CREATE ROLE b LOGIN; GRANT a TO b WITH ADMIN OPTION

CREATE FUNCTION sign_up(who text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('CREATE USER %I', who); END $$
SELECT sign_up('carl')
GRANT SELECT ON ledger TO carl

ALTER ROLE a RENAME TO c; ALTER ROLE b RENAME TO a; ALTER ROLE c RENAME TO b

REVOKE ADMIN OPTION FOR b FROM a
GRANT CREATE ON DATABASE app TO a WITH GRANT OPTION
REVOKE TEMPORARY ON DATABASE app FROM PUBLIC
ALTER DATABASE app CONNECTION LIMIT 90

DROP ROLE b; CREATE ROLE b NOINHERIT

GRANT a TO app
CREATE SCHEMA of_a AUTHORIZATION a CREATE TABLE kept (id int PRIMARY KEY)
REASSIGN OWNED BY a TO app
DROP OWNED BY a
DROP ROLE a

REVOKE finance FROM ann
ALTER ROLE ann IN DATABASE app RESET ALL
ALTER ROLE ann PASSWORD 'two' CONNECTION LIMIT -1
