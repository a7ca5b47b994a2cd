//! Sequences of several nodes, each a database of one server. No value is drawn twice, whatever users do to the
//! sequences.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use synapse_engine_setup::{Outcome, align_sequences, bring_back, install, stray_sequences_of};
use tokio_postgres::Client;

use crate::server::{FIT, Server, value, wanted_as};

const SEQUENCES: &str = "
    CREATE SEQUENCE plain; SELECT nextval('plain') FROM generate_series(1, 37);
    CREATE SEQUENCE \"Großer Schritt\" INCREMENT BY 10 START WITH 1000;
    CREATE SEQUENCE down INCREMENT BY -3; SELECT nextval('down'), nextval('down');
    CREATE SEQUENCE cached CACHE 20; SELECT nextval('cached');
    CREATE SEQUENCE ring MINVALUE 5 MAXVALUE 900000 START WITH 800000 CYCLE;
    CREATE SEQUENCE late AS integer; SELECT setval('late', 2100000000);
    CREATE SEQUENCE allocated INCREMENT BY 50;
    CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY (START WITH 7), v text);
    CREATE TABLE small (id smallserial PRIMARY KEY);
    CREATE TABLE old_style (id int PRIMARY KEY); CREATE SEQUENCE old_style_seq;
    ALTER TABLE old_style ALTER id SET DEFAULT nextval('old_style_seq');
    INSERT INTO t (v) VALUES ('a'), ('b');
";

/// Reads the definitions of sequences as their owner wrote them.
const DEFINITIONS: &str = "SELECT string_agg(concat_ws(' ', seqrelid::regclass, seqtypid::regtype, seqincrement, seqstart, \
     seqmin, seqmax, seqcache, seqcycle), E'\\n' ORDER BY seqrelid::regclass::text) FROM pg_sequence s \
     JOIN pg_class c ON c.oid = s.seqrelid WHERE c.relnamespace = 'public'::regnamespace";

/// Three databases that began alike, each set up as a node.
async fn three(server: &Server, sql: &str) -> Vec<Client> {
    let mut nodes = Vec::new();
    for (name, ordinal) in [("n1", 0), ("n2", 1), ("n3", 2)] {
        let mut client = server.database(name).await;
        client.batch_execute(sql).await.unwrap();
        install(&mut client, &wanted_as(name, ordinal)).await.unwrap();
        nodes.push(client);
    }
    nodes
}

async fn draw(client: &Client, sequence: &str, count: i32) -> Vec<i64> {
    let sql = "SELECT nextval($1::text::regclass) FROM generate_series(1, $2)";
    let rows = client.query(sql, &[&sequence, &count]).await.unwrap();
    rows.iter().map(|row| row.get(0)).collect()
}

/// Draws a value on all nodes. Fails if a value was drawn before.
async fn draw_apart(nodes: &[Client], sequence: &str, seen: &mut BTreeSet<i64>) {
    for client in nodes {
        for value in draw(client, sequence, 10).await {
            assert!(seen.insert(value), "{sequence} drew {value} twice");
        }
    }
}

#[tokio::test]
async fn three_nodes_that_start_alike_draw_different_values_and_the_first_goes_on() {
    for server in Server::each(FIT) {
        let nodes = three(&server, SEQUENCES).await;
        for (sequence, next) in [
            ("plain", [38, 10_000_001, 20_000_001]),
            ("\"Großer Schritt\"", [1_000, 10_000_010, 20_000_010]),
            ("down", [-7, -10_000_003, -20_000_002]),
            ("cached", [2, 10_000_001, 20_000_001]),
            ("late", [2_112_000_001, 2_113_000_001, 2_114_000_001]),
            ("allocated", [1, 10_000_001, 20_000_001]),
            ("t_id_seq", [9, 10_000_001, 20_000_001]),
            ("small_id_seq", [1, 1_001, 2_001]),
            ("old_style_seq", [1, 10_000_001, 20_000_001]),
        ] {
            let mut drawn = Vec::new();
            for client in &nodes {
                drawn.push(draw(client, sequence, 1).await[0]);
            }
            assert_eq!(drawn, next, "{sequence}");
            draw_apart(&nodes, sequence, &mut drawn.into_iter().collect()).await;
        }
        draw_apart(&nodes, "ring", &mut BTreeSet::new()).await;
    }
}

#[tokio::test]
async fn a_sequence_stays_as_its_owner_defined_it_and_so_does_its_dump() {
    for server in Server::each(FIT) {
        let mut client = server.database("app").await;
        client.batch_execute(SEQUENCES).await.unwrap();
        let before: String = value(&client, DEFINITIONS).await;
        client
            .batch_execute("ALTER TABLE t REPLICA IDENTITY FULL; ALTER TABLE t ADD PRIMARY KEY (id)")
            .await
            .unwrap();
        let dump = server.dump_public("app");
        install(&mut client, &wanted_as("n2", 1)).await.unwrap();
        assert_eq!(value::<String>(&client, DEFINITIONS).await, before);
        assert_eq!(server.dump_public("app"), dump);

        // Copied to another node, in the way users copy a schema.
        let Some(dump) = dump else { continue };
        let mut copy = server.database("copy").await;
        install(&mut copy, &wanted_as("n3", 2)).await.unwrap();
        let dump = dump.replace("CREATE SCHEMA public;", "");
        copy.batch_execute(&dump).await.unwrap();
        copy.batch_execute("RESET search_path").await.unwrap();
        assert_eq!(value::<String>(&copy, DEFINITIONS).await, before);
        let mut seen = BTreeSet::new();
        draw_apart(&[client, copy], "t_id_seq", &mut seen).await;
        assert_eq!(seen.len(), 20);
    }
}

#[tokio::test]
async fn tables_made_like_others_count_in_the_same_steps() {
    for server in Server::each(FIT) {
        let nodes = three(
            &server,
            "CREATE TABLE a (id bigint GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY)",
        )
        .await;
        for client in &nodes {
            let sql = "CREATE TABLE b (LIKE a INCLUDING ALL); CREATE TABLE c (LIKE b INCLUDING ALL)";
            client.batch_execute(sql).await.unwrap();
            let steps = "SELECT count(*) FROM pg_sequences WHERE schemaname = 'public' AND increment_by = 1";
            assert_eq!(value::<i64>(client, steps).await, 3);
        }
        draw_apart(&nodes, "c_id_seq", &mut BTreeSet::new()).await;
    }
}

#[tokio::test]
async fn a_sequence_that_is_set_alike_everywhere_goes_back_to_its_own_values() {
    let sql = "CREATE TABLE t (id bigserial PRIMARY KEY); CREATE SEQUENCE s; CREATE SEQUENCE cached CACHE 20";
    for server in Server::each(FIT) {
        let mut nodes = three(&server, sql).await;
        for sequence in ["t_id_seq", "s", "cached"] {
            let mut seen = BTreeSet::new();
            draw_apart(&nodes, sequence, &mut seen).await;
            for (at, client) in nodes.iter_mut().enumerate() {
                let set = format!("SELECT setval('{sequence}', 200)");
                client.batch_execute(&set).await.unwrap();
                let changes = align_sequences(client).await.unwrap();
                assert_eq!(changes.len(), usize::from(at > 0), "{changes:?}");
                assert_eq!(align_sequences(client).await.unwrap(), []);
            }
            draw_apart(&nodes, sequence, &mut seen).await;
            assert!(seen.contains(&201), "the first node's own window holds what was set");
        }
    }
}

#[tokio::test]
async fn a_long_transaction_that_uses_a_sequence_does_not_keep_it_in_another_nodes_window() {
    for server in Server::each(FIT) {
        let mut client = server.database("app").await;
        client.batch_execute("CREATE SEQUENCE s").await.unwrap();
        install(&mut client, &wanted_as("n2", 1)).await.unwrap();
        let import = server.connect("app").await;
        import.batch_execute("BEGIN; SELECT setval('s', 200)").await.unwrap();
        let changes = align_sequences(&mut client).await.unwrap();
        assert_eq!(changes[0].outcome, Outcome::Disjoint);
        assert!(draw(&import, "s", 1).await[0] > 10_000_000);
    }
}

#[tokio::test]
async fn a_transaction_that_reads_a_sequence_finds_its_row_while_it_is_moved() {
    const READ: &str = "SELECT coalesce((SELECT last_value FROM s), -1)";
    for server in Server::each(FIT) {
        let mut client = server.database("app").await;
        client.batch_execute("CREATE SEQUENCE s").await.unwrap();
        install(&mut client, &wanted_as("n2", 1)).await.unwrap();
        let reader = server.connect("app").await;
        // A prepared statement takes no new lock, so its session would not hear of a new file.
        let read = reader.prepare(READ).await.unwrap();
        reader.batch_execute("SELECT setval('s', 200)").await.unwrap();
        reader.batch_execute("BEGIN").await.unwrap();
        assert_eq!(reader.query_one(&read, &[]).await.unwrap().get::<_, i64>(0), 200);
        let changes = align_sequences(&mut client).await.unwrap();
        assert_eq!(changes[0].outcome, Outcome::Disjoint);
        assert!(reader.query_one(&read, &[]).await.unwrap().get::<_, i64>(0) >= 10_000_000);

        // The owner's own statement does not wait for that reader, as on one server.
        client.batch_execute("ALTER SEQUENCE s RESTART").await.unwrap();
        assert!(draw(&client, "s", 1).await[0] > 10_000_000);
    }
}

#[tokio::test]
async fn a_truncate_that_restarts_goes_back_to_the_start_of_the_nodes_own_values() {
    for server in Server::each(FIT) {
        let mut nodes = three(&server, "CREATE TABLE t (id serial PRIMARY KEY, v text)").await;
        for (client, start) in nodes.iter_mut().zip([1, 10_000_001, 20_000_001]) {
            client
                .batch_execute("INSERT INTO t (v) VALUES ('a'), ('b'); TRUNCATE t RESTART IDENTITY")
                .await
                .unwrap();
            align_sequences(client).await.unwrap();
            let drawn: i32 = value(client, "INSERT INTO t (v) VALUES ('c') RETURNING id").await;
            assert_eq!(drawn, start);
        }
    }
}

/// Checks the sequences of a table, as the daemon does after rows came.
async fn look(client: &Client, table: &str) {
    let table: u32 = value(client, &format!("SELECT '{table}'::regclass::oid")).await;
    for sequence in stray_sequences_of(client, table).await.unwrap() {
        bring_back(client, sequence).await.unwrap();
    }
}

#[tokio::test]
async fn ids_that_others_brought_do_not_stand_in_the_way() {
    let sql = "CREATE TABLE t (id serial PRIMARY KEY, v text); CREATE TABLE down (id int PRIMARY KEY); \
        CREATE SEQUENCE down_seq INCREMENT BY -1 OWNED BY down.id; ALTER TABLE down ALTER id SET DEFAULT nextval('down_seq'); \
        CREATE TABLE p (id int GENERATED BY DEFAULT AS IDENTITY, k int, PRIMARY KEY (id, k)) PARTITION BY LIST (k); \
        CREATE TABLE p_1 PARTITION OF p FOR VALUES IN (1)";
    for server in Server::each(FIT) {
        for (client, start) in three(&server, sql).await.iter().zip([0_i32, 10_000_000, 20_000_000]) {
            // A single row far away changes nothing, and neither do this node's own rows.
            client
                .batch_execute(&format!(
                    "INSERT INTO t SELECT {start} + i FROM generate_series(1, 50000) i; INSERT INTO t VALUES ({start} + 8000000); \
                     INSERT INTO down SELECT -{start} - i FROM generate_series(1, 1000) i; \
                     INSERT INTO p SELECT {start} + i, 1 FROM generate_series(1, 10) i"
                ))
                .await
                .unwrap();
            for (table, held, next) in [
                ("t", "t", start + 50_001),
                ("down", "down", -start - 1_001),
                ("p", "p_1", start + 11),
            ] {
                look(client, held).await;
                let columns = if table == "p" {
                    "(k) VALUES (1)"
                } else {
                    "DEFAULT VALUES"
                };
                for next in [next, next + i32::signum(next)] {
                    let drawn: i32 = value(client, &format!("INSERT INTO {table} {columns} RETURNING id")).await;
                    assert_eq!(drawn, next, "{table}");
                    look(client, held).await;
                }
            }
        }
    }
}

#[tokio::test]
async fn a_node_of_another_place_counts_in_another_window() {
    for server in Server::each(FIT) {
        let mut client = server.database("app").await;
        let sql = "CREATE TABLE t (id bigserial PRIMARY KEY); CREATE SEQUENCE s INCREMENT BY 2 START WITH 10";
        client.batch_execute(sql).await.unwrap();
        for (ordinal, next) in [(3, 30_000_002), (4, 40_000_002), (0, 160_000_002)] {
            install(&mut client, &wanted_as("n1", ordinal)).await.unwrap();
            assert_eq!(value::<i64>(&client, "SELECT nextval('s')").await, next);
            let id: i64 = value(&client, "INSERT INTO t DEFAULT VALUES RETURNING id").await;
            assert_eq!(id, i64::from(ordinal) * 1_000_000_000_000 + 1);
        }
    }
}

#[tokio::test]
async fn a_sequence_before_the_end_of_its_window_goes_on_in_the_next() {
    for server in Server::each(FIT) {
        let mut nodes = three(&server, "CREATE SEQUENCE s").await;
        let mut seen = BTreeSet::new();
        for (at, client) in nodes.iter_mut().enumerate() {
            let end = (at + 1) * 10_000_000 - 500_000;
            client
                .batch_execute(&format!("SELECT setval('s', {end})"))
                .await
                .unwrap();
            align_sequences(client).await.unwrap();
        }
        draw_apart(&nodes, "s", &mut seen).await;
        assert_eq!(seen.first(), Some(&160_000_001));
    }
}

#[tokio::test]
async fn a_sequence_with_too_few_values_is_shared_and_goes_on_working() {
    for server in Server::each(FIT) {
        let mut client = server.database("app").await;
        client
            .batch_execute("CREATE SEQUENCE short AS smallint; SELECT setval('short', 32750); CREATE SEQUENCE tiny MAXVALUE 3 CYCLE")
            .await
            .unwrap();
        for _ in 0..2 {
            let installed = install(&mut client, &wanted_as("n1", 12)).await.unwrap();
            let outcomes: Vec<_> = installed
                .changes
                .iter()
                .map(|c| (c.object.as_str(), c.outcome))
                .collect();
            let expected = [
                ("public.short", Outcome::Exhausted),
                ("public.tiny", Outcome::TooNarrow),
            ];
            assert_eq!(outcomes, expected);
        }
        assert_eq!(draw(&client, "short", 1).await, [32_751]);
        assert_eq!(draw(&client, "tiny", 4).await, [1, 2, 3, 1]);
        assert_eq!(align_sequences(&mut client).await.unwrap().len(), 2);
    }
}

/// Puts every sequence into the state that version 0.1.0 left on a node with a given place among sixteen.
const RELEASED: &str = "
    DROP TABLE synapse.reserved CASCADE; ALTER TABLE synapse.node DROP COLUMN strided CASCADE;
    DO $$ DECLARE s pg_sequence; place int := (SELECT ordinal FROM synapse.node); BEGIN
        FOR s IN SELECT q.* FROM pg_sequence q JOIN pg_class c ON c.oid = q.seqrelid WHERE c.relnamespace = 'public'::regnamespace LOOP
            INSERT INTO synapse.sequences VALUES (s.seqrelid, s.seqincrement, s.seqstart, s.seqmin, s.seqmax,
                s.seqincrement * 16, s.seqstart + s.seqincrement * place, s.seqmin, s.seqmax);
            EXECUTE format('ALTER SEQUENCE %s INCREMENT BY %s START WITH %s RESTART', s.seqrelid::regclass, s.seqincrement * 16,
                           s.seqstart + s.seqincrement * place);
        END LOOP;
    END $$;";

#[tokio::test]
async fn what_the_released_version_strided_is_given_back_and_no_value_is_drawn_twice() {
    let sql = "CREATE TABLE t (id serial PRIMARY KEY); CREATE TABLE b (id bigserial PRIMARY KEY); \
        CREATE SEQUENCE down INCREMENT BY -3; CREATE SEQUENCE altered";
    for server in Server::each(FIT) {
        let mut nodes = three(&server, sql).await;
        let definitions: String = value(&nodes[0], DEFINITIONS).await;
        let sequences = ["t_id_seq", "b_id_seq", "down", "altered"];
        let mut seen = [const { BTreeSet::new() }; 4];
        for client in &nodes {
            client.batch_execute("SET synapse.adopting = 'on'").await.unwrap();
            client.batch_execute(RELEASED).await.unwrap();
        }
        // One node after the other is upgraded, while the others go on.
        for at in 0..3 {
            for (sequence, seen) in sequences.iter().zip(&mut seen) {
                draw_apart(&nodes, sequence, seen).await;
            }
            let wanted = wanted_as(&format!("n{}", at + 1), u16::try_from(at).unwrap());
            install(&mut nodes[at], &wanted).await.unwrap();
            assert_eq!(value::<String>(&nodes[at], DEFINITIONS).await, definitions);
            assert_eq!(install(&mut nodes[at], &wanted).await.unwrap().changes, []);
        }
        for (sequence, seen) in sequences.iter().zip(&mut seen) {
            draw_apart(&nodes, sequence, seen).await;
        }
        // The window in which others may still count in steps stays free, for new sequences too.
        nodes[0]
            .batch_execute("RESET synapse.adopting; CREATE SEQUENCE later")
            .await
            .unwrap();
        assert_eq!(draw(&nodes[0], "later", 1).await, [160_000_001]);
        assert_eq!(draw(&nodes[0], "b_id_seq", 1).await, [16_000_000_000_031]);
    }
}

/// A way in which a sequence may count, as `synapse.counting` has it, for two nodes.
fn ways() -> impl Strategy<Value = (i64, i64, i64, i64, [u16; 3], [u64; 3])> {
    let bounds = prop_oneof![
        Just((1, i64::MAX - 1)),
        Just((1, 2_147_483_647)),
        Just((i64::from(i32::MIN), 4_294_967_294)),
        (-50_i64..50, 0_i64..200_000),
        (any::<i32>().prop_map(i64::from), 0..i64::MAX / 4),
    ];
    let step = prop_oneof![Just(1_i64), 1_i64..100, 1_i64..1_000_000_000];
    let fit = prop_oneof![Just(i64::MAX), Just(2_147_483_647), Just(32_767)];
    (bounds, step, fit, any::<[u16; 3]>(), any::<[u64; 3]>())
        .prop_map(|((low, width), step, fit, nodes, picks)| (low, low + width, step, fit, nodes, picks))
}

#[tokio::test]
async fn no_number_lies_in_the_windows_of_two_nodes() {
    let mut runner = TestRunner::deterministic();
    let sql = "WITH way AS (SELECT k, ROW(0, 1, $3::int8, $1::int8, $1::int8, $2::int8, $4::int8, false, false, k, $5::int4, false, false, NULL, false, true)::synapse.counting AS way \
                              FROM unnest($6::int4[]) k) \
        SELECT k, low::int8, high::int8, low = (synapse.own_window(way, low)).low AND low = (synapse.own_window(way, high)).low \
          FROM way, unnest($7::int8[]) AS place, synapse.own_window(way, place) WHERE low IS NOT NULL AND high >= place";
    for server in Server::each(FIT) {
        let mut client = server.database("app").await;
        install(&mut client, &wanted_as("n1", 0)).await.unwrap();
        let statement = client.prepare(sql).await.unwrap();
        let mut windows = 0;
        for _ in 0..2_000 {
            let (low, high, step, fit, [a, b, nodes], picks) = ways().new_tree(&mut runner).unwrap().current();
            let nodes = i32::from(nodes % 40) + 2;
            let ordinals = [i32::from(a) % nodes, i32::from(b) % nodes];
            let within =
                |pick: u64| low + i64::try_from(u128::from(pick) % (u128::from(high.abs_diff(low)) + 1)).unwrap();
            let places = picks.map(within);
            let rows = client
                .query(
                    &statement,
                    &[&low, &high, &step, &fit, &nodes, &&ordinals[..], &&places[..]],
                )
                .await
                .unwrap();
            let found: Vec<(i32, i64, i64, bool)> =
                rows.iter().map(|r| (r.get(0), r.get(1), r.get(2), r.get(3))).collect();
            windows += found.len();
            for (of, from, to, fixed) in &found {
                assert!(*fixed && low <= *from && *to <= high && from < to, "{found:?}");
                assert!(to - from >= 99 * step, "{found:?} with step {step}");
                let apart = |(other, start, end, _): &(i32, i64, i64, bool)| of == other || end < from || to < start;
                assert!(found.iter().all(apart), "{found:?}");
            }
        }
        assert!(windows > 1_000, "{windows}");
    }
}

#[tokio::test]
async fn a_text_that_is_made_of_a_number_keeps_no_sequence_from_being_looked_after() {
    for server in Server::each(FIT) {
        let mut client = server.database("app").await;
        install(&mut client, &wanted_as("n1", 0)).await.unwrap();
        client
            .batch_execute(
                "CREATE SEQUENCE inv; CREATE TABLE doc (no text PRIMARY KEY DEFAULT 'INV-' || nextval('inv')); \
                 INSERT INTO doc DEFAULT VALUES; CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 9)",
            )
            .await
            .unwrap();
        look(&client, "doc").await;
        look(&client, "t").await;
        assert_eq!(
            value::<i32>(&client, "INSERT INTO t DEFAULT VALUES RETURNING id").await,
            10
        );
        assert_eq!(
            value::<String>(&client, "INSERT INTO doc DEFAULT VALUES RETURNING no").await,
            "INV-2"
        );
    }
}

/// Beside some of these commits a plain `SELECT` finds no row, or fails.
#[tokio::test]
async fn a_position_is_read_while_the_sequence_gets_new_files() {
    const READ: &str = "SELECT count(*) FROM generate_series(1, 200) AS n \
        WHERE (synapse.position_of(($1::oid::bigint + 0 * n)::oid)).at IS DISTINCT FROM 7";
    for server in Server::each(FIT) {
        let mut reader = server.database("app").await;
        install(&mut reader, &wanted_as("n1", 0)).await.unwrap();
        let owner = server.connect("app").await;
        let create = "CREATE SEQUENCE s; SELECT setval('s', 7)";
        owner.batch_execute(create).await.unwrap();
        let sequence: u32 = value(&owner, "SELECT 's'::regclass::oid").await;
        let altering = tokio::spawn(async move {
            for _ in 0..200 {
                owner.batch_execute("ALTER SEQUENCE s INCREMENT BY 1").await.unwrap();
            }
        });
        while !altering.is_finished() {
            let wrong: i64 = reader.query_one(READ, &[&sequence]).await.unwrap().get(0);
            assert_eq!(wrong, 0);
        }
        altering.await.unwrap();
    }
}
