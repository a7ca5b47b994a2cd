//! Session state in transaction pooling: a client keeps its own, and never sees another's.

use synapse_wal_testing::cases;

use crate::cluster::{Cluster, Server};
use crate::raw::Raw;
use crate::{has, start};

const SCHEMA: &str = "CREATE ROLE clerk; GRANT clerk TO app; SET ROLE app; CREATE SEQUENCE s;
    CREATE FUNCTION shop(t text) RETURNS text LANGUAGE sql RETURN set_config('app.shop', t, false);
    CREATE FUNCTION enter(t text) RETURNS text STABLE LANGUAGE sql AS 'SELECT shop(t)';
    CREATE VIEW inside AS SELECT pg_try_advisory_lock(1); CREATE VIEW locked AS TABLE inside;
    CREATE FUNCTION locks() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM * FROM locked; RETURN NULL; END';
    CREATE TRIGGER locks AFTER DELETE ON t EXECUTE FUNCTION locks();
    CREATE FUNCTION hidden(q text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE q; END $$";

#[tokio::test]
async fn a_client_keeps_its_state_and_sees_nobody_elses() {
    for server in [Server::Own, Server::Eighteen] {
        let cluster = start(&[server], "pool-size = 1").await;
        cluster.sql("n1", SCHEMA).await;
        let one = &mut Raw::connect(
            cluster.port("n1"),
            &[("options", "-c work_mem=7MB"), ("TimeZone", "Asia/Tokyo")],
        )
        .await;
        let other = &mut cluster.client("n1").await;
        cases!(settings(&cluster, one, other), pins(&cluster, one));
        cluster
            .client("n1")
            .await
            .value("SELECT hidden('SET lock_timeout = 5; CREATE TEMP TABLE x (); SELECT pg_advisory_lock(9)')")
            .await;
        let left =
            "SELECT current_setting('lock_timeout'), to_regclass('x'), (SELECT count(*) FROM pg_locks WHERE objid = 9)";
        assert_eq!(cluster.client("n1").await.value(left).await, "0,,0");
        assert_eq!(
            one.value("SELECT nextval('s')").await,
            one.value("SELECT lastval()").await
        );
        has(&other.query("SELECT lastval()").await, "E55000");
        other_modes(&cluster, other).await;
    }
}

async fn settings(cluster: &Cluster, one: &mut Raw, other: &mut Raw) {
    for (change, name, value) in [
        ("SET search_path = 'a b', public", "search_path", "\"a b\", public"),
        (r"SELECT set_config('app.tenant', 'ü''\', false)", "app.tenant", r"ü'\"),
        ("SELECT hidden('SET datestyle = German')", "datestyle", "German, DMY"),
        (
            "BEGIN; SET work_mem = '8MB'; SAVEPOINT a; SET work_mem = '9MB'; ROLLBACK TO a; COMMIT",
            "work_mem",
            "8MB",
        ),
        ("RESET work_mem", "work_mem", "7MB"),
        (
            "SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY",
            "default_transaction_read_only",
            "on",
        ),
        ("DO 'BEGIN SET app.d = 4; END'", "app.d", "4"),
        ("SET ROLE clerk", "role", "clerk"),
        ("RESET ALL", "role", "clerk"),
        ("DISCARD ALL", "timezone", "Asia/Tokyo"),
    ] {
        let show = format!("SELECT current_setting('{name}', true)");
        one.value(change).await;
        assert_ne!(other.value(&show).await, value, "{change}");
        assert_eq!(one.value(&show).await, value, "{change}");
    }
    has(&one.run("Q BEGIN|Q RESET ALL|Q SHOW work_mem|Q END").await, "(7MB)");
    has(&one.query("SET log_statement = 'all'").await, "E42501");
    let kept = async || {
        one.value("SELECT enter('7')").await;
        assert_eq!(other.value("SELECT current_setting('app.shop', true)").await, "");
        (one.value("SELECT current_user, current_setting('app.shop', true)")
            .await
            == "app,7")
            .then_some(())
    };
    cluster.until("the endpoint knows what the function sets", kept).await;
    let midnight = "Pa SELECT extract(epoch FROM '1970-01-02'::timestamptz)::int|S";
    one.run(midnight).await;
    other.run(midnight).await;
    has(&one.run("Ba|E|S").await, "(54000)");
}

async fn pins(cluster: &Cluster, one: &mut Raw) {
    for (take, give) in [
        ("LISTEN c", "UNLISTEN *"),
        ("SELECT pg_advisory_lock(1)", "SELECT pg_advisory_unlock(1)"),
        ("TABLE locked", "SELECT pg_advisory_unlock(1)"),
        ("DELETE FROM t", "SELECT pg_advisory_unlock(1)"),
        ("SELECT 1 INTO TEMP x", "DROP TABLE x"),
        ("DO 'BEGIN CREATE TEMP TABLE x (); END'", "DISCARD TEMP"),
        ("DECLARE c CURSOR WITH HOLD FOR SELECT", "CLOSE c"),
        ("PREPARE p AS SELECT", "DEALLOCATE p"),
    ] {
        one.value(take).await;
        has(&cluster.console("n1", "SHOW SERVERS").await, "pinned");
        if take == "LISTEN c" {
            cluster.sql("n1", "NOTIFY c").await;
            assert_eq!(one.read("A").await, "A");
        }
        one.value(give).await;
        one.value("CREATE TEMP TABLE y () ON COMMIT DROP").await;
        has(&cluster.console("n1", "SHOW SERVERS").await, "idle");
    }
}

async fn other_modes(cluster: &Cluster, other: &mut Raw) {
    let mut session = Raw::connect(cluster.port("n1"), &[("synapse.pool", "session")]).await;
    let pid = session
        .value("SELECT pg_backend_pid(); SELECT hidden('CREATE TEMP TABLE z ()')")
        .await;
    other.send("Q SELECT pg_backend_pid(), to_regclass('z')").await;
    cluster.until_console("n1", "SHOW CLIENTS", "waiting").await;
    session.value("TABLE z").await;
    drop(session);
    has(&other.read("Z").await, &format!("({pid},)"));
    let mut statement = Raw::connect(cluster.port("n1"), &[("synapse.pool", "statement")]).await;
    assert_eq!(statement.query("BEGIN").await, "E0A000 closed");
    // Nothing cleans a seed away.
    let pid = cluster
        .client("n1")
        .await
        .value("SELECT pg_backend_pid() FROM setseed(0)")
        .await;
    assert_ne!(other.value("SELECT pg_backend_pid()").await, pid);
}

#[tokio::test]
async fn a_setting_stays_that_only_another_role_of_the_client_may_set() {
    for (server, right) in [
        (Server::Eighteen, "GRANT SET ON PARAMETER deadlock_timeout TO boss"),
        (Server::Major("14"), "ALTER ROLE boss SUPERUSER"),
    ] {
        let cluster = start(&[server], "pool-size = 1").await;
        let roles = "ALTER ROLE app NOINHERIT; CREATE ROLE aide; CREATE ROLE boss; GRANT aide, boss TO app";
        cluster.sql("n1", &format!("{roles}; {right}")).await;
        let mut other = cluster.client("n1").await;
        let show = "Q SELECT current_setting('deadlock_timeout'), current_user, current_setting('app.x', true)";
        for set in [
            "Q SET ROLE boss; SET deadlock_timeout = '3s'; RESET ROLE",
            "Q BEGIN|Q SET LOCAL ROLE boss|Q SET deadlock_timeout = '3s'|Q COMMIT",
            "Q SET ROLE boss|Q SET deadlock_timeout = '3s'|Q SET ROLE aide",
        ] {
            let mut twin = cluster.twin(&[]).await.unwrap();
            twin.run(&format!("Q SET app.x = '$$'|{set}")).await.unwrap();
            has(&other.run(show).await, "(1s,app,");
            has(&twin.run(show).await.unwrap(), "(3s,");
        }
        let at_login = Raw::try_connect(cluster.port("n1"), &[("deadlock_timeout", "3s")]).await;
        has(&at_login.err().unwrap(), "42501");
    }
}

/// patroni 2134
#[tokio::test]
async fn a_reloaded_setting_of_the_server_does_not_become_the_clients() {
    let cluster = start(&[Server::Own], "pool-size = 1").await;
    let mut client = cluster.client("n1").await;
    for (name, values) in [
        ("timezone", ["Asia/Tokyo", "UTC"]),
        ("default_transaction_read_only", ["on", "off"]),
    ] {
        for value in values {
            cluster.sql("n1", &format!("ALTER SYSTEM SET {name} = '{value}'")).await;
            cluster.sql("n1", "SELECT pg_reload_conf()").await;
            let follows = async || (client.value(&format!("SHOW {name}")).await == value).then_some(());
            cluster.until(&format!("{name} is {value}"), follows).await;
        }
    }
}
