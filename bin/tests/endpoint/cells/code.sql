CREATE TABLE project (id int PRIMARY KEY, org int NOT NULL, tasks int DEFAULT 0, slug text);
CREATE TABLE task (id int PRIMARY KEY, org int NOT NULL, project int REFERENCES project, data jsonb);
CREATE TABLE event (org int NOT NULL, what text, PRIMARY KEY (org, what));
CREATE TABLE slug (org int PRIMARY KEY);
CREATE TABLE queue (name text PRIMARY KEY);
CREATE FUNCTION name_it() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.id < 0 THEN
        RAISE EXCEPTION 'a project needs a task with an id above %', 0;
    END IF;
    NEW.slug := concat('project ', NEW.id);
    RETURN NEW;
END $$;
CREATE TRIGGER name_it BEFORE INSERT ON project FOR EACH ROW EXECUTE FUNCTION name_it();
CREATE FUNCTION count_it() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE project SET tasks = tasks + 1 WHERE id = NEW.project;
    PERFORM note(NEW.org, concat('task ', NEW.id));
    RETURN NULL;
END $$;
CREATE FUNCTION note(p_org int, p_what text) RETURNS void LANGUAGE sql AS 'INSERT INTO event VALUES (p_org, p_what)';
CREATE TRIGGER count_it AFTER INSERT ON task FOR EACH ROW EXECUTE FUNCTION count_it();
CREATE FUNCTION title(t task) RETURNS text LANGUAGE sql AS $$ SELECT t.data ->> 'task' $$;
CREATE FUNCTION open_count(o int) RETURNS bigint LANGUAGE sql STABLE AS 'SELECT count(*) FROM task WHERE org = o';
CREATE FUNCTION all_count() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT count(*) FROM task';
CREATE FUNCTION pay(payer int, payee int) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
    v_count int;
BEGIN -- synapse: one shard by payer
    UPDATE project SET tasks = tasks - 1 WHERE org = payer;
    UPDATE project SET tasks = tasks + 1 WHERE org = payee;
    GET DIAGNOSTICS v_count = ROW_COUNT;
    RETURN v_count;
END $$;
CREATE FUNCTION note_and_queue(p_org int) RETURNS void LANGUAGE sql
AS $$ INSERT INTO event VALUES (p_org, 'queued'); INSERT INTO queue VALUES ('noted') $$;
CREATE FUNCTION create_queue(p_name text) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO queue VALUES (p_name);
    EXECUTE format('CREATE TABLE %I (task int PRIMARY KEY)', p_name);
    RETURN p_name;
END $$;
CREATE FUNCTION size_of(p_name text) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    v_count bigint;
BEGIN
    EXECUTE format('SELECT count(*) FROM %I', p_name) INTO v_count;
    RETURN v_count;
END $$;
CREATE SEQUENCE visit_seq;
CREATE TABLE visit (id int PRIMARY KEY DEFAULT nextval('visit_seq'::text), org int NOT NULL, n int);
CREATE TABLE mark (org int NOT NULL, visit int REFERENCES visit ON UPDATE CASCADE, CHECK (all_count() >= 0));
CREATE FUNCTION rank_it() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.n := all_count(); RETURN NEW; END';
CREATE TRIGGER rank_it BEFORE UPDATE ON visit FOR EACH ROW EXECUTE FUNCTION rank_it();
CREATE FUNCTION pay_visit(o int) RETURNS int LANGUAGE sql AS 'INSERT INTO visit (org) VALUES (o) RETURNING id'
