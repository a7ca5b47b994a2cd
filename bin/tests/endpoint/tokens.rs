//! The law **rows need a token**.

use crate::cluster::Server;
use crate::{has, start};

const KEY: &str = "4111111111111111";

#[tokio::test]
async fn no_route_of_any_node_shows_a_row_or_a_statement_without_a_token() {
    let cluster = start(&[Server::Own; 2], "").await;
    let [writer, other] = &cluster.by_role().await;
    // The other node stops at this row, and has a definition of its own.
    cluster
        .sql_alone(other, &format!("ALTER TABLE t ADD CHECK (id <> {KEY})"))
        .await;
    cluster.sql(writer, &format!("INSERT INTO t VALUES ({KEY})")).await;
    cluster.until_status(other, "peers", KEY).await;

    let document = cluster.get(other, "/v1/openapi.json").await.unwrap().json();
    let mut guarded = Vec::new();
    let paths = document["paths"].as_object().unwrap();
    for (path, methods) in paths.iter().filter(|it| it.1["get"].is_object()) {
        let is_guarded = methods["get"]["security"].is_array();
        guarded.extend(is_guarded.then_some(path.as_str()));
        for (node, query) in [(other, String::new()), (writer, format!("&via={other}"))] {
            let path = format!(
                "{path}?{}{query}",
                if path == "/v1/wait" {
                    "timeout_ms=1"
                } else {
                    "values=true"
                }
            );
            let answer = cluster.get_as_stranger(node, &path).await.unwrap();
            assert!(!answer.text.contains(KEY), "{path}: {answer:?}");
            assert_eq!(answer.status == 401, is_guarded, "{path}: {answer:?}");
        }
    }
    for path in ["/v1/conflicts", "/v1/verify", "/v1/cells/verify"] {
        assert!(guarded.contains(&path), "{path}");
    }

    for command in ["status --output json", "apply list", "schema diff"] {
        let command = Vec::from_iter(command.split(' '));
        has(&cluster.ctl(other, &command).await, KEY);
        has(
            &cluster.ctl(writer, &[&command[..], &["--via", other]].concat()).await,
            KEY,
        );
    }
    // A token that does not count is as good as none.
    for token in ["wrong", "synapse_token_revoked"] {
        let file = cluster.dir().join("token");
        std::fs::write(&file, token).unwrap();
        let said = cluster
            .ctl(other, &["status", "--token-file", file.to_str().unwrap()])
            .await;
        has(&said, "cannot apply");
        assert!(!said.contains(KEY), "{said}");
    }
}
