CREATE TABLE project (id int PRIMARY KEY, org int NOT NULL, tasks int DEFAULT 0);
CREATE TABLE task (id serial PRIMARY KEY, org int NOT NULL, project int REFERENCES project ON DELETE CASCADE,
                   title text UNIQUE, due date, span interval, tags text[]);
CREATE TABLE event (org int NOT NULL, day int NOT NULL, n int, PRIMARY KEY (org, day)) PARTITION BY RANGE (day);
CREATE TABLE event_1 PARTITION OF event FOR VALUES FROM (0) TO (10);
CREATE TABLE odd (org int PRIMARY KEY, n int);
CREATE TABLE audit (id serial PRIMARY KEY, at timestamptz DEFAULT now(), until timestamptz, what text, before jsonb,
                    after jsonb, who text, query text);
CREATE TABLE job (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, key text UNIQUE CHECK (key <> 'bad'), revision int,
                  who name DEFAULT current_user);

CREATE FUNCTION audit_it() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = public AS $$
DECLARE
    entry audit; -- It isn't now().
BEGIN
    entry.id := nextval('audit_id_seq');
    entry.what := concat_ws(' ', TG_NAME, TG_WHEN, TG_LEVEL, replace(TG_OP, 'INSERT', 'create'), TG_RELID::regclass,
                            TG_TABLE_SCHEMA, TG_TABLE_NAME, TG_NARGS, TG_ARGV[0], TG_ARGV[2], pg_trigger_depth());
    INSERT INTO audit (id, until, what, before, after, who, query)
    VALUES (entry.id, CURRENT_TIMESTAMP + '1 day', entry.what, to_jsonb(OLD), to_jsonb(NEW),
            concat(current_user, ' now() ', current_setting('app.who', true)), current_query());
    RETURN coalesce(NEW, OLD);
END $$;
CREATE TRIGGER audited AFTER INSERT OR UPDATE OR DELETE ON task FOR EACH ROW EXECUTE FUNCTION audit_it('p0 ü', '', 'z');
CREATE TRIGGER audited AFTER UPDATE OF tasks ON project FOR EACH ROW WHEN (new.tasks = 2) EXECUTE FUNCTION audit_it();
CREATE TRIGGER audited AFTER INSERT ON event FOR EACH ROW EXECUTE FUNCTION audit_it();

CREATE FUNCTION add_job(p_key text) RETURNS job LANGUAGE sql AS $$
    INSERT INTO job (key, revision) VALUES (p_key, 0) ON CONFLICT (key) DO UPDATE SET revision = job.revision + 1 RETURNING *
$$;
CREATE FUNCTION queue_it() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    v_key text;
BEGIN
    EXECUTE format('select $1.%I', 'title') USING coalesce(NEW, OLD) INTO v_key;
    PERFORM pg_notify('jobs', (add_job(v_key)).revision::text);
    RETURN NULL;
END $$;
CREATE TRIGGER queued AFTER INSERT OR UPDATE OF due ON task FOR EACH ROW WHEN (new.due IS NOT NULL AND new.title > '')
    EXECUTE FUNCTION queue_it();
CREATE TRIGGER queued_last AFTER DELETE ON task FOR EACH ROW WHEN (old.due IS NOT NULL) EXECUTE FUNCTION queue_it();

CREATE FUNCTION count_it() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE project SET tasks = tasks + 1 WHERE id = NEW.project;
    RETURN NULL;
END $$;
CREATE TRIGGER counted AFTER INSERT ON task FOR EACH ROW EXECUTE FUNCTION count_it();
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NOTIFY event, ''task''; RETURN NULL; END';
CREATE TRIGGER told AFTER UPDATE ON event EXECUTE FUNCTION tell();

CREATE FUNCTION add_task(o int, t text) RETURNS void LANGUAGE sql SECURITY DEFINER
AS $$ INSERT INTO task (org, title, due) VALUES (o, t, '2030-01-01') $$;
CREATE FUNCTION add_as(o int) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM set_config('app.who', 'inner', true);
    INSERT INTO task (org) VALUES (o);
    PERFORM set_config('app.who', '', true);
END $$;
CREATE PROCEDURE add_event(o int) LANGUAGE sql AS 'INSERT INTO event VALUES (o, 9)';

CREATE FUNCTION mixed() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO job (revision) SELECT count(*) FROM task WHERE org = OLD.org;
    RETURN NULL;
END $$;
CREATE TRIGGER early BEFORE INSERT ON odd FOR EACH ROW EXECUTE FUNCTION audit_it();
CREATE CONSTRAINT TRIGGER late AFTER UPDATE ON odd INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION tell();
CREATE TRIGGER mixed AFTER DELETE ON odd FOR EACH ROW EXECUTE FUNCTION mixed();

CREATE TABLE kind (id int PRIMARY KEY);
CREATE TABLE usage (kind int PRIMARY KEY REFERENCES kind ON DELETE CASCADE);
CREATE TABLE item (sku text PRIMARY KEY, org int NOT NULL, kind int REFERENCES kind ON DELETE CASCADE ON UPDATE CASCADE,
                   price bigint);
CREATE FUNCTION price_it() RETURNS trigger LANGUAGE plpgsql
AS 'BEGIN NEW.price := (SELECT max(id) FROM project WHERE org = NEW.org); RETURN NEW; END';
CREATE FUNCTION revise() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE job SET revision = 7; RETURN NULL; END';
CREATE FUNCTION revise_any() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN -- synapse: one shard
    EXECUTE format('DELETE FROM %I', TG_ARGV[0]);
    RETURN NULL;
END $$;
CREATE TRIGGER priced BEFORE INSERT ON item FOR EACH ROW EXECUTE FUNCTION price_it();
CREATE TRIGGER revised AFTER DELETE ON item FOR EACH ROW EXECUTE FUNCTION revise();
CREATE TABLE loose (org int PRIMARY KEY);
CREATE TRIGGER revised AFTER INSERT ON loose FOR EACH ROW EXECUTE FUNCTION revise_any('job');

CREATE TABLE remark (id serial PRIMARY KEY, org int NOT NULL, answers int REFERENCES remark,
                     project int REFERENCES project ON DELETE CASCADE);
CREATE FUNCTION fill_org() RETURNS trigger LANGUAGE plpgsql
AS 'BEGIN SELECT org INTO NEW.org FROM project WHERE id = NEW.project; RETURN NEW; END';
CREATE TRIGGER filled BEFORE INSERT ON remark FOR EACH ROW EXECUTE FUNCTION fill_org();
GRANT ALL ON project, remark, task, task_id_seq, job TO clerk
