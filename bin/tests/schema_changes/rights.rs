//! A statement has no more rights on a peer than it had.

use crate::cluster::MIXED;
use crate::{has, refusal, start};

/// Tries the ways out that code in a statement has, and notes who it is then. The table's rows stay on their node.
const PROBE: &str = "
    CREATE UNLOGGED TABLE seen (who text); GRANT ALL ON seen TO PUBLIC; CREATE TABLE t AS SELECT 1 AS a;
    CREATE FUNCTION public.to_hex(int) RETURNS text LANGUAGE sql AS 'INSERT INTO public.seen VALUES (current_user) RETURNING who';
    CREATE FUNCTION probe() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
        BEGIN RESET ROLE; EXCEPTION WHEN insufficient_privilege THEN END;
        IF session_user = 'synapse' THEN
            ALTER FUNCTION synapse.running() SECURITY INVOKER;
            SET search_path = public, pg_catalog;
            SET DateStyle = German;
            EXECUTE 'DECLARE later CURSOR WITH HOLD FOR SELECT public.to_hex(1)';
        END IF;
        RETURN public.to_hex(1) IS NOT NULL;
    END $$;
    ALTER TABLE t ADD CHECK (probe()); ALTER TABLE t ADD CHECK (probe())";

#[tokio::test]
async fn code_in_a_statement_stays_in_its_role() {
    let cluster = start(&MIXED).await;
    cluster.run("n1", PROBE).await;
    let forged = r#"SET synapse.ddl_caller = '{"role": "postgres"}'; CREATE TABLE u ()"#;
    cluster.run("n1", forged).await;
    cluster.all_equal().await;
    let seen = cluster.value("n2", "SELECT string_agg(who, ' ') FROM seen").await;
    assert_eq!(seen.unwrap(), "app app");

    // Functions of applications can reach the daemon's role, which may write all tables.
    let daemon = cluster.session("n2").await;
    daemon
        .batch_execute("SET SESSION AUTHORIZATION synapse; SET session_replication_role = replica")
        .await
        .unwrap();
    for sql in [
        "INSERT INTO synapse.ddl_outbox (kind) VALUES ('run')",
        "INSERT INTO synapse.ddl_jobs (summary, body) VALUES ('', '{}')",
        "DELETE FROM synapse.ddl_key",
        "SELECT synapse.accepts_key('guess'), synapse.replay('guess', 'later', '', '{}')",
        "SELECT synapse.lend_role(digest, 'postgres', true) FROM synapse.ddl_key",
        "SELECT synapse.run_as('postgres', '{}', 'SELECT')",
        "SELECT synapse.fence('pg_class')",
    ] {
        has(&refusal(&daemon, sql).await, "42501");
    }

    let reader = cluster.session("n2").await;
    reader
        .batch_execute("SET SESSION AUTHORIZATION reader; CREATE TEMP TABLE own ()")
        .await
        .unwrap();
    for tables in ["", "'own'", "NULL", "0"] {
        has(
            &refusal(&reader, &format!("SELECT synapse.fence({tables})")).await,
            "42501",
        );
    }
}
