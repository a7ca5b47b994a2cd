//! The list of tools, and which code serves each.

use rmcp::model::{JsonObject, Tool, ToolAnnotations};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::catalog::{Describe, Description, List, Tables};
use crate::cluster::{Nothing, Report};
use crate::database::{Database, retried};
use crate::insert::{Insert, Inserted};
use crate::nearest::Nearest;
use crate::query::{Answer, Explain, Query};
use crate::{Api, Error};

/// The only tool that writes.
pub(crate) const INSERT: &str = "insert";

/// Name, description, route, and the fields of its answer that are shown.
const OF_CLUSTER: [(&str, &str, &str, &[&str]); 5] = [
    (
        "cluster_status",
        "The state of a node and the current writer, with each problem and warning and its remedy",
        "/v1/status",
        &[
            "node",
            "cluster",
            "state",
            "version",
            "pg_version",
            "writer",
            "problems",
            "warnings",
        ],
    ),
    (
        "replication_lag",
        "How far a node is behind each peer, and how much WAL its slots retain",
        "/v1/status",
        &["node", "peers", "slot", "archive"],
    ),
    (
        "conflicts",
        "Counts of the write conflicts that a node has resolved",
        "/v1/conflicts/stats",
        &[],
    ),
    (
        "shards",
        "The cells, with their nodes, writers, shards and moves",
        "/v1/cells",
        &[],
    ),
    (
        "backups",
        "The backups in a node's archive, and the times that can be restored",
        "/v1/backups",
        &[],
    ),
];

pub(crate) fn list(api: Option<&Api>) -> Vec<Tool> {
    let insert = tool::<Insert, Inserted>(
        INSERT,
        "Inserts rows into a table that has may_insert, all or none, and commits",
    );
    let mut tools = vec![
        tool::<List, Tables>(
            "list_tables",
            "Lists the tables and views that may be used, with comments and shard keys",
        ),
        tool::<Describe, Description>(
            "describe_table",
            "A table's columns, comments, keys, indexes and shard key",
        ),
        tool::<Query, Answer>(
            "query",
            "Runs one PostgreSQL query in a read-only transaction. Long answers are cut, and say so",
        ),
        tool::<Explain, Answer>("explain", "The plan of a query, and its route over the shards"),
        tool::<Nearest, Answer>(
            "nearest_vectors",
            "The rows whose vectors are nearest to a given one, with their distance. With an index the search is approximate",
        ),
        insert.annotate(annotations().read_only(false).idempotent(false)),
    ];
    let of_cluster = OF_CLUSTER.iter().filter(|_| api.is_some());
    tools.extend(of_cluster.map(|(name, description, ..)| tool::<Nothing, Report>(name, description)));
    tools
}

fn tool<I: JsonSchema + 'static, O: JsonSchema + 'static>(name: &'static str, description: &'static str) -> Tool {
    let tool = Tool::new(name, description, JsonObject::new()).with_input_schema::<I>();
    tool.with_output_schema::<O>().annotate(annotations())
}

fn annotations() -> ToolAnnotations {
    let reads = ToolAnnotations::new().read_only(true).idempotent(true);
    reads.destructive(false).open_world(false)
}

/// An insert is repeated only if its commit was not sent.
pub(crate) async fn call(
    name: &str,
    arguments: &Value,
    database: &Database,
    api: Option<&Api>,
) -> Result<Value, Error> {
    let attempt = || async {
        match name {
            "list_tables" => document(read::<List>(arguments)?.run(database).await),
            "describe_table" => document(read::<Describe>(arguments)?.run(database).await),
            "query" => document(read::<Query>(arguments)?.run(database).await),
            "explain" => document(read::<Explain>(arguments)?.run(database).await),
            "nearest_vectors" => document(read::<Nearest>(arguments)?.run(database).await),
            INSERT => document(read::<Insert>(arguments)?.run(database).await),
            _ => {
                let found = api.zip(OF_CLUSTER.iter().find(|it| it.0 == name));
                let (api, (.., path, fields)) =
                    found.ok_or_else(|| Error::Refused(format!("there is no tool {name}")))?;
                read::<Nothing>(arguments)?;
                document(api.report(path, fields).await)
            }
        }
    };
    retried(attempt).await
}

fn read<T: DeserializeOwned>(arguments: &Value) -> Result<T, Error> {
    T::deserialize(arguments).map_err(|error| Error::Refused(format!("the arguments are wrong: {error}")))
}

fn document(answer: Result<impl Serialize, Error>) -> Result<Value, Error> {
    answer.map(|it| json!(it))
}
