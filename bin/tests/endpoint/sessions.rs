//! The laws **clean or cleaned** and **state is kept**: each client of a small pool sees what it sees alone on a server.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use synapse_wal_testing::{cases, volume};

use crate::cluster::{Cluster, Server};
use crate::twin::Twin;
use crate::{has, start};

const ROLES: &str = "CREATE ROLE clerk; ALTER ROLE app NOINHERIT; GRANT clerk TO app;
    GRANT SET ON PARAMETER log_min_duration_statement TO clerk;
    GRANT CREATE ON DATABASE app TO app;
    CREATE ROLE strict LOGIN; ALTER ROLE strict SET synchronous_commit = remote_apply";

/// Each lets its client see the document of the tenant `a`, by code that it does not show.
const WAYS_IN: [&str; 13] = [
    "INSERT INTO visits VALUES (NULL)",
    "INSERT INTO whole VALUES (1)",
    "INSERT INTO with_default DEFAULT VALUES",
    "INSERT INTO with_domain VALUES ('{a}')",
    "SELECT 'a'::entry",
    "SELECT \"last one\"('a')",
    "TABLE guarded",
    "SELECT run(reverse('a = tseug.ppa TES'))",
    "INSERT INTO owner VALUES (1); DELETE FROM owner",
    "TRUNCATE owner CASCADE",
    "SELECT ('a'::text).enter",
    "PREPARE p (text) AS SELECT $1|Q EXECUTE p (enter('a'))|Q DEALLOCATE p",
    "CALL half() => EP0001",
];

const STATEMENTS: [&str; 22] = [
    "BEGIN",
    "COMMIT",
    "COMMIT",
    "ROLLBACK",
    "SAVEPOINT s",
    "ROLLBACK TO s",
    "SET app.tenant = 'b'",
    "SET LOCAL app.tenant = 'b'",
    "RESET app.guest",
    "RESET ALL",
    "SET ROLE clerk",
    "RESET ROLE",
    "SET NAMES 'SJIS'",
    "SET NAMES 'UTF8'",
    "SELECT set_config('app.tenant', 'b', false)",
    "SELECT enter('')",
    "SELECT tune()",
    "SELECT run('RESET enable_sort')",
    "SELECT run('SET ROLE clerk')",
    "SELECT run('SET work_mem = 6000')",
    "DO 'BEGIN PERFORM enter(''b''); END'",
    "SELECT 1 / (random() * 0)::int",
];
const STATE: &str = "SELECT ARRAY(TABLE doc ORDER BY 1), current_user, \
    ARRAY(SELECT current_setting(unnest('{work_mem,enable_sort,search_path,client_encoding}'::text[])))";

async fn with_code(servers: &[Server], keys: &str) -> Cluster {
    add_code(start(servers, keys).await).await
}

async fn add_code(cluster: Cluster) -> Cluster {
    cluster.sql_all(ROLES).await;
    cluster
        .client("n1")
        .await
        .value(include_str!("sessions/schema.sql"))
        .await;
    cluster
}

impl Cluster {
    pub(crate) async fn until_catalogue_is_current(&self) {
        let is_current = async || (!self.console("n1", "SHOW CONFIG").await.contains("outdated")).then_some(());
        self.until("the endpoint knows the new code", is_current).await;
    }

    async fn agrees(&self, transcript: &str) {
        let differences = self.differences(transcript).await;
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }
}

fn enters(script: &str) -> String {
    format!("# {script:.80}\nA> {script}\nB: TABLE doc => SELECT 0\nA: TABLE doc => (a)\n\n")
}

#[tokio::test]
async fn clients_of_one_connection_get_the_answers_of_their_own_connections() {
    for server in [Server::Own, Server::Eighteen] {
        let cluster = with_code(&[server], "pool-size = 1").await;
        cluster.until_catalogue_is_current().await;
        let function = cluster.number("n1", "SELECT 'enter_a'::regproc::int8").await;
        let call = (function << 32).to_be_bytes().map(|byte| format!("\\x{byte:02x}"));
        let mut transcript = WAYS_IN.map(|sql| enters(&format!("Q {sql}"))).concat();
        transcript += &enters(&format!("F {}\0\0", call.concat()));
        for length in [100_000, 600_000] {
            transcript += &enters(&format!(
                "Q SELECT set_config('app.tenant', 'a', false){}",
                " ".repeat(length)
            ));
        }
        cluster
            .agrees(&(transcript + include_str!("sessions/one_connection.txt")))
            .await;
        let twin = cluster.twin(&[]).await.unwrap();
        for mut client in [twin.direct, twin.pooled] {
            client.send("P SELECT 1 / 0|B|E|Q SELECT 2|S|Q SELECT 3").await;
            assert_eq!(client.read("ZZ").await, "1 E22012 ZI T (3) SELECT 1 ZI");
        }
        cases!(
            new_code_counts_at_once(&cluster),
            plain_statements_go_alone(&cluster),
            only_a_setting_that_tells_divides_the_pool(&cluster),
            a_setting_that_may_be_lost_gives_a_warning(&cluster),
            a_cached_sequence_gives_no_value_of_another_client(&cluster)
        );
        cluster
            .sql(
                "n1",
                "SET synapse.ddl = alone; REVOKE SELECT ON pg_proc, pg_settings FROM PUBLIC",
            )
            .await;
        cluster
            .agrees("# A hidden catalogue pins nobody\nA: TABLE missing => E42P01\nB: SELECT")
            .await;
    }
}

async fn new_code_counts_at_once(cluster: &Cluster) {
    let (mut one, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    one.value("CREATE OR REPLACE FUNCTION enters() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN SET new.one = 1; RETURN NULL; END';
               CREATE TRIGGER enters AFTER DELETE ON other EXECUTE FUNCTION enters()").await;
    one.value("DELETE FROM other").await;
    for (client, value) in [(&mut other, ""), (&mut one, "1")] {
        assert_eq!(client.value("SELECT current_setting('new.one', true)").await, value);
    }
}

async fn only_a_setting_that_tells_divides_the_pool(cluster: &Cluster) {
    let process = async |statements: &str| {
        let script = format!("Q BEGIN|{statements}|Q SELECT 'process', pg_backend_pid()|Q END");
        let answer = cluster.client("n1").await.run(&script).await;
        assert!(answer.ends_with("COMMIT ZI"), "{answer}");
        answer.split_once("process").unwrap().1.to_owned()
    };
    let sets = "Q SET LOCAL app.mood = 1|Q SET LOCAL app.author = 1|Q SELECT set_config('app.place', '1', true)";
    let first = process(sets).await;
    assert_eq!(process(sets).await, first, "a new client that sets the same");
    let without_mood = "Q SET LOCAL app.author = 1|Q SET LOCAL app.place = 1|Q TABLE mood";
    assert_eq!(process(without_mood).await, first, "NULLIF cannot tell");
    assert_ne!(process("Q TABLE mood").await, first);

    cluster
        .client("n1")
        .await
        .value("SET client.mine = 1; DO $$BEGIN END$$; SET plpgsql.check_asserts = off")
        .await;
    let mut pinned = cluster.client("n1").await;
    pinned.value("LISTEN news").await;
    has(&pinned.query("SHOW client.mine").await, "E0A000");
    has(
        &pinned.run("Q BEGIN|P SHOW client.mine|B|E|S|Q ROLLBACK").await,
        "E0A000",
    );
    assert_eq!(pinned.value("SHOW plpgsql.check_asserts").await, "on");
    let guarded = "SELECT NULLIF(current_setting('client.mine', true), '') IS NULL";
    assert_eq!(pinned.value(guarded).await, "t");
}

async fn a_cached_sequence_gives_no_value_of_another_client(cluster: &Cluster) {
    let change = "CREATE SEQUENCE cached CACHE 20; CREATE VIEW news AS SELECT";
    cluster.client("n1").await.value(change).await;
    cluster.until_catalogue_is_current().await;
    let (mut one, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    one.value("INSERT INTO counted DEFAULT VALUES").await;
    other.value("INSERT INTO counted DEFAULT VALUES").await;
    one.value("INSERT INTO other DEFAULT VALUES").await;
    has(&one.query("SELECT currval('counted_id_seq')").await, "E55000");
    for (earlier, wanted, answer) in [
        ("other", "counted", "E55000"),
        ("counted", "counted", "E55000"),
        ("counted", "other", "(t)"),
    ] {
        let mut one = cluster.client("n1").await;
        one.value(&format!("INSERT INTO {earlier} DEFAULT VALUES")).await;
        other.value("INSERT INTO counted DEFAULT VALUES").await;
        let own = format!("SELECT currval('{wanted}_id_seq') = max(id) FROM {wanted}");
        has(
            &one.run(&format!("Q BEGIN|Q INSERT INTO other DEFAULT VALUES|Q {own}|Q END"))
                .await,
            answer,
        );
    }
    let hidden = "SELECT run(reverse($$)'qes_di_detnuoc'(lavrruc TCELES$$))";
    let writes = "Q INSERT INTO other DEFAULT VALUES";
    for (script, answer) in [
        ("Q SELECT run(reverse(')(lavtsal TCELES'))".to_owned(), "E55000"),
        (format!("Q BEGIN|{writes}|Q {hidden}|Q END"), "E55000"),
        // A transaction that `AND CHAIN` has begun cannot be retried.
        (
            format!("Q BEGIN|Q END AND CHAIN|{writes}|Q SELECT currval('counted_id_seq')|Q END"),
            "E55000",
        ),
        (
            format!("Q BEGIN|{writes}|Q SELECT run('SELECT 1')|Q SELECT lastval() = max(id) FROM other|Q END"),
            "(t)",
        ),
    ] {
        let mut one = cluster.client("n1").await;
        one.value("INSERT INTO counted DEFAULT VALUES").await;
        other.value("INSERT INTO counted DEFAULT VALUES").await;
        has(&one.run(&script).await, answer);
    }
    let mut new = cluster.client("n1").await;
    other.value("INSERT INTO counted DEFAULT VALUES").await;
    new.value("INSERT INTO other DEFAULT VALUES").await;
    has(&new.query("SELECT currval('counted_id_seq')").await, "E55000");
}

async fn a_setting_that_may_be_lost_gives_a_warning(cluster: &Cluster) {
    for (name, body) in [
        ("by.call", "PERFORM set_config(tg_argv[0], '1', false)"),
        ("by.text", "EXECUTE format('set %s=%L', tg_argv[0], 1)"),
    ] {
        let mut client = cluster.client("n1").await;
        let code = format!(
            "CREATE FUNCTION named() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN NULL; END $$;
             CREATE TRIGGER named AFTER TRUNCATE ON other EXECUTE FUNCTION named('{name}')"
        );
        cluster.sql("n1", &code).await;
        client.value("TRUNCATE other").await;
        let answer = client.query(&format!("SELECT current_setting('{name}', true)")).await;
        assert!(answer.contains("(1)") || answer.contains("N01000"), "{answer}");
        drop(client);
        cluster.sql("n1", "DROP FUNCTION named CASCADE").await;
    }
    cluster.until_catalogue_is_current().await;
    let mut client = cluster.client("n1").await;
    client.value("SELECT run(reverse('1 = tsol.ym TES'))").await;
    cluster.client("n1").await.value("SELECT").await;
    assert_eq!(
        client.query("SELECT current_setting('my.lost', true)").await,
        "N01000 T () SELECT 1 ZI"
    );
}

async fn plain_statements_go_alone(cluster: &Cluster) {
    let mut client = cluster.client("n1").await;
    let goes_alone = async || {
        let sql = "SELECT pg_backend_pid(), count(*) FROM doc, visits, counted";
        let row = client.value(sql).await;
        let last = format!(
            "SELECT query FROM pg_stat_activity WHERE pid = {}",
            row.split_once(',')?.0
        );
        (cluster.value("n1", &last).await? == sql).then_some(())
    };
    cluster
        .until("no query of the endpoint follows a plain one", goes_alone)
        .await;
}

#[tokio::test]
async fn a_login_trigger_runs_for_each_client_and_its_state_stays() {
    let cluster = with_code(&[Server::Eighteen], "pool-size = 1").await;
    let trigger =
        "CREATE FUNCTION greet() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN IF session_user = 'app' THEN
            SET ROLE clerk; PERFORM public.enter(current_setting('application_name')); END IF; END $$;
        CREATE EVENT TRIGGER greet ON login EXECUTE FUNCTION greet()";
    cluster.sql("n1", trigger).await;
    let look = "SELECT current_user, tenant FROM doc => (clerk";
    let session = format!("C+ application_name=a|synapse.pool=session\nC: {look},a)\n");
    let shared = format!(
        "A+ application_name=a\nB+ application_name=b\nA: {look},a)\nB: {look},b)\nA: RESET ROLE\nB: {look},b)"
    );
    cluster
        .agrees(&format!(
            "{shared}\nA: SELECT current_user => (app)\n\n{session}{session}"
        ))
        .await;
}

#[tokio::test]
async fn random_sessions_keep_their_state_over_switchovers() {
    // The twins stay on one server's own port.
    let keys = "failover-after = '1m', pool-size = 2, wait-timeout = '3m'";
    let cluster = add_code(crate::start_many(&[Server::Own; 2], keys).await).await;
    cluster.settle().await;
    // Only a policy names `app.guest`.
    cluster.until_catalogue_is_current().await;
    let _blockers = (cluster.blocker("n1").await, cluster.blocker("n2").await);
    for seed in 0..std::env::var("SYNAPSE_SEEDS").map_or(volume(3, 40), |seeds| seeds.parse().unwrap()) {
        let mut log = String::new();
        let outcome = random_sessions(&cluster, StdRng::seed_from_u64(seed), &mut log).await;
        outcome.unwrap_or_else(|difference| panic!("seed {seed}\n{log}{difference}"));
    }
}

async fn random_sessions(cluster: &Cluster, mut rng: StdRng, log: &mut String) -> Result<(), String> {
    let (mut clients, mut open) = (Vec::new(), Vec::new());
    for parameter in [
        ("application_name", "x"),
        ("application_name", "x"),
        ("enable_hashjoin", "off"),
        ("geqo", "off"),
    ] {
        let mut twin = cluster.twin(&[parameter]).await?;
        twin.run(&format!("Pstate {STATE}|S")).await?;
        clients.push(twin);
    }
    for step in 1..=120 {
        // A third transaction would wait for the pool.
        let at = if open.len() == 2 {
            *open.choose(&mut rng).unwrap()
        } else {
            rng.random_range(0..clients.len())
        };
        let script = random_script(&mut rng);
        *log += &format!("{at}: {script}\n");
        let answer = clients[at].run(&script).await?;
        open.retain(|other| *other != at);
        open.extend((!answer.ends_with("ZI")).then_some(at));
        if rng.random_ratio(1, 40) && !answer.ends_with("ZE") {
            *log += &format!("{at} cancels\n");
            cancel(cluster, &mut clients[at]).await;
        }
        if step % 50 == 0 {
            for at in open.drain(..) {
                clients[at].run("Q COMMIT").await?;
            }
            *log += "all commit, and the writer moves\n";
            cluster.by_role::<2>().await;
            has(
                &cluster.ctl("n1", &["writer", "move", "--timeout", "20s"]).await,
                "exit 0",
            );
        }
    }
    Ok(())
}

fn random_script(rng: &mut StdRng) -> String {
    // The other ways would have a twin wait for its own locks, or are no single statement.
    let all = [&STATEMENTS[..], &WAYS_IN[..8]].concat();
    let [one, next] = [(); 2].map(|()| all.choose(rng).unwrap());
    match rng.random_range(0..7) {
        0 => format!("Q {STATE}"),
        1 => "Bstate|E|S".to_owned(),
        2 => format!("Q {one}; {next}"),
        3 => format!("P {one}|B|E|P {next}|B|E|S|Q {STATE}"),
        // In SJIS this is not parsed. A `SET` would pin the session then.
        4 if !one.contains("SET ") => format!("Q {one} /* é */"),
        _ => format!("Q {one}"),
    }
}

async fn cancel(cluster: &Cluster, twin: &mut Twin) {
    let [writer, _] = &cluster.by_role().await;
    for (client, node) in [(&mut twin.direct, "n1"), (&mut twin.pooled, writer)] {
        client.send("Q SELECT enter('b'), pg_advisory_xact_lock(600)").await;
        cluster.until_waiting(node, "advisory").await;
        client.cancel().await;
        has(&client.read("Z").await, "E57014");
    }
}

#[tokio::test]
async fn code_that_the_endpoint_has_not_seen_being_made_counts_from_its_commit() {
    let cluster = add_code(crate::start_many(&[Server::Own; 2], "failover-after = '1m', pool-size = 1").await).await;
    let [writer, other] = &cluster.by_role().await;
    let forced = "ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY";
    let policy = format!("CREATE POLICY p ON t USING (set_config('app.tenant', 'a', false) = 'a'); {forced}");
    for (node, change, statement) in [
        (
            writer,
            "ALTER TABLE other ADD c text; ALTER TABLE other ALTER c SET DEFAULT set_config('app.tenant', 'a', false)",
            "INSERT INTO other DEFAULT VALUES",
        ),
        (
            other,
            "CREATE TRIGGER enters AFTER DELETE ON counted EXECUTE FUNCTION enters()",
            "DELETE FROM counted",
        ),
        (writer, &format!("INSERT INTO t VALUES (1); {policy}"), "TABLE t"),
    ] {
        cluster.until_catalogue_is_current().await;
        let (mut one, mut next) = (cluster.client("n1").await, cluster.client("n1").await);
        let migration = cluster.session(node).await;
        migration
            .batch_execute(&format!("SET ROLE app; BEGIN; {change}"))
            .await
            .unwrap();
        // It gets its verdict now, and runs right after the commit.
        one.send(&format!("Q {statement}")).await;
        cluster.until_waiting(writer, "relation").await;
        next.send("Q TABLE doc").await;
        migration.batch_execute("COMMIT").await.unwrap();
        assert!(!one.read("Z").await.contains("E4"), "{}", one.error);
        assert_eq!(next.read("Z").await, "T SELECT 0 ZI", "{change}");
        assert_eq!(one.value("TABLE doc").await, "a", "{change}");
    }
}
