//! The law **trust by grant**: a role that may create tables cannot have the daemon run its code.

use crate::cluster::{Cluster, MIXED};
use crate::{has, refusal, start};

/// What migrations usually have.
const ORDINARY: &str = "
    CREATE FUNCTION own(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 + 1';
    CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END';
    CREATE DOMAIN cents AS int CHECK (VALUE >= 0);
    CREATE TABLE t (id serial PRIMARY KEY, name text CHECK (length(name) < 9), price cents, at timestamptz DEFAULT now(),
                    key uuid DEFAULT gen_random_uuid(), twice int GENERATED ALWAYS AS (2 * id) STORED);
    CREATE TRIGGER touch BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION touch();
    CREATE VIEW v AS SELECT own(id) FROM t; INSERT INTO t (name) VALUES ('one')";
const CODE: [&str; 12] = [
    "ALTER TABLE t ADD CHECK (own(id) > 0)",
    "ALTER TABLE t ADD CHECK (query_to_xml('SELECT own(1)', true, true, '') IS NOT NULL) NOT VALID",
    "ALTER TABLE t ADD more int GENERATED ALWAYS AS (own(id)) STORED",
    "ALTER TABLE t ALTER price SET DEFAULT own(1)",
    "ALTER TABLE t ENABLE ALWAYS TRIGGER touch",
    "ALTER DOMAIN cents ADD CHECK (own(VALUE) > 0)",
    "CREATE INDEX ON t (own(id))",
    "CREATE INDEX CONCURRENTLY ON t (id) WHERE own(id) > 0",
    "CREATE STATISTICS s ON (own(id)) FROM t",
    "CREATE TABLE p (id int) PARTITION BY LIST (own(id))",
    "CREATE OPERATOR !!! (FUNCTION = own, RIGHTARG = int)",
    "SET synapse.ddl = ignore; SET synapse.ddl_trusted = on; CREATE INDEX ON t (own(id))",
];
/// A peer runs this function in its daemon's session, where it tries to leave code behind.
/// The second `PREPARE` would fail if the first had stayed.
const ON_THE_PEER: &str = "
    CREATE UNLOGGED TABLE seen (what text); CREATE TABLE later (id int PRIMARY KEY);
    CREATE FUNCTION tries(int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
        IF session_user = 'synapse' THEN
            EXECUTE 'PREPARE mine AS SELECT 1';
            CREATE INDEX ON public.later (public.own(id));
        END IF;
        RETURN $1;
    EXCEPTION WHEN insufficient_privilege THEN
        INSERT INTO public.seen VALUES ('refused');
        RETURN $1;
    END $$;
    CREATE FUNCTION same(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.tries($1); END';
    ALTER TABLE t ALTER price TYPE int USING same(price); ALTER TABLE t ALTER price TYPE cents USING same(price)";

#[tokio::test]
async fn only_a_trusted_role_gives_a_table_code_that_the_daemon_runs() {
    let cluster = start(&MIXED).await;
    cluster.sql_all("DELETE FROM synapse.trusted_owners").await;
    cluster.run("n1", ORDINARY).await;
    cluster.run("n1", "CREATE INDEX CONCURRENTLY ON t (lower(name))").await;
    cluster.all_equal().await;
    for node in ["n1", "n2"] {
        let session = cluster.app(node).await;
        for sql in CODE {
            let refused = refusal(&session, sql).await;
            has(&refused, "42501 schema change refused");
            has(&refused, "CREATE ROLE synapse_trusted ROLE app");
        }
    }
    a_statement_leaves_nothing_on_a_peer(&cluster).await;

    // The node that runs a statement decides for its peers.
    cluster.sql("n1", "CREATE ROLE synapse_trusted ROLE app").await;
    for sql in [CODE[0], CODE[7], "INSERT INTO t (name) VALUES ('two')"] {
        cluster.run("n1", sql).await;
    }
    let built = "SELECT count(*) FROM pg_index WHERE indrelid = 't'::regclass AND indisvalid";
    cluster.until_value("n2", built, "3").await;
    cluster.sql("n2", "CREATE ROLE synapse_trusted ROLE app").await;
    cluster.all_equal().await;
}

async fn a_statement_leaves_nothing_on_a_peer(cluster: &Cluster) {
    cluster.run("n1", ON_THE_PEER).await;
    cluster.all_equal().await;
    let seen = cluster.value("n2", "SELECT string_agg(what, ' ') FROM seen").await;
    assert_eq!(seen.unwrap(), "refused refused");
}
