//! Waits for states that a cluster must reach.

use std::fmt::Write as _;
use std::time::Duration;

use synapse_wal_testing::out_of_time;
use tokio::time::Instant;
use tokio_postgres::SimpleQueryMessage;

use super::Cluster;

/// The longest time that any wait may take. It is generous because machines that run tests are busy.
const PATIENCE: Duration = Duration::from_secs(90);
/// The pause between two checks of a condition.
const LOOK_EVERY: Duration = Duration::from_millis(25);
/// After this time a wait is a long one, and checks less often: a check may open sessions or start a program.
const LONG: Duration = Duration::from_secs(3);
const LOOK_EVERY_LATER: Duration = Duration::from_millis(100);
/// How many checks of a value share a session. A new one costs more than these, and has the newest settings of its role.
const LOOKS_PER_SESSION: u32 = 20;
/// Log lines shown of each server when a test fails.
const LOG_LINES: usize = 15;

impl Cluster {
    /// Waits until every node has applied what every node had committed at the call.
    #[track_caller]
    pub(crate) fn settle(&self) -> impl Future<Output = ()> {
        let caller = std::panic::Location::caller();
        async move {
            if let Err(answer) = self.settle_within(PATIENCE).await {
                let report = self.report().await;
                out_of_time(format!("{caller}: the cluster does not settle: {answer}\n{report}"));
            }
        }
    }

    async fn settle_within(&self, limit: Duration) -> Result<(), String> {
        let path = format!("/v1/wait?timeout_ms={}", limit.as_millis());
        match self.get(&self.names()[0], &path).await? {
            answer if answer.status == 200 && answer.json()["done"] == true => Ok(()),
            answer => Err(format!("{answer:?}")),
        }
    }

    /// Waits until `look` returns a value.
    pub(crate) async fn until<T>(&self, what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
        let began = Instant::now();
        loop {
            if let Some(found) = look().await {
                return found;
            }
            if began.elapsed() >= PATIENCE {
                let report = self.report().await;
                out_of_time(format!("not within {} s: {what}\n{report}", PATIENCE.as_secs()));
            }
            let is_long = began.elapsed() > LONG;
            tokio::time::sleep(if is_long { LOOK_EVERY_LATER } else { LOOK_EVERY }).await;
        }
    }

    /// Waits until a query returns this single value.
    pub(crate) async fn until_value(&self, node: &str, sql: &str, wanted: &str) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let value = self.value(node, sql).await;
            if value.as_deref() == Some(wanted) {
                return;
            }
            if Instant::now() >= deadline {
                let members = self.get(node, "/v1/members").await.map(|answer| answer.json());
                let report = self.report().await;
                let failure = format!("{node}: {sql} is {value:?}, not {wanted}\n{members:?}\n{report}");
                // Nothing more will arrive in a cluster that has settled, so there the value is wrong.
                assert!(self.settle_within(LONG).await.is_err(), "{failure}");
                out_of_time(failure);
            }
            if self.watch_value(node, sql, wanted, deadline).await {
                return;
            }
        }
    }

    /// Checks a value several times in one session. After an error the caller's next check finds out whether it lasts.
    async fn watch_value(&self, node: &str, sql: &str, wanted: &str, deadline: Instant) -> bool {
        tokio::time::sleep(LOOK_EVERY).await;
        let Ok(client) = self.try_session(node).await else {
            return false;
        };
        for _ in 0..LOOKS_PER_SESSION {
            let Ok(answer) = client.simple_query(sql).await else {
                break;
            };
            // The last statement must have returned one row. The last message is its end.
            if matches!(&answer[..], [.., SimpleQueryMessage::RowDescription(_), SimpleQueryMessage::Row(row), _] if row.get(0) == Some(wanted))
            {
                return true;
            }
            if Instant::now() >= deadline {
                break;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        false
    }

    /// Waits until a field of the status has this text, and returns the field. The status follows the server's tables a
    /// moment later, so a test that has seen a row there waits here too.
    pub(crate) async fn until_status(&self, node: &str, field: &str, wanted: &str) -> String {
        let look = async || Some(self.status(node).await[field].to_string()).filter(|said| said.contains(wanted));
        self.until(&format!("{node} has {wanted:?} in {field}"), look).await
    }

    /// Waits until a node's view of a peer satisfies the condition, and returns that view.
    pub(crate) async fn until_peer(
        &self,
        node: &str,
        peer: &str,
        what: &str,
        holds: impl Fn(&serde_json::Value) -> bool,
    ) -> serde_json::Value {
        let look = async || Some(self.peer(node, peer).await).filter(&holds);
        self.until(&format!("{node} says of {peer}: {what}"), look).await
    }

    /// Waits until every daemon is ready.
    pub(crate) async fn until_ready(&self) {
        for name in self.names() {
            let look = async || {
                self.get(&name, "/readyz")
                    .await
                    .ok()
                    .filter(|answer| answer.status == 200)
            };
            self.until(&format!("{name} is ready"), look).await;
        }
    }

    /// Waits until every node has this mode of schema changes.
    pub(crate) async fn until_mode(&self, mode: &str) {
        for name in self.names() {
            let look = async || (self.status(&name).await["schema_changes"] == mode).then_some(());
            self.until(&format!("{name} has the mode {mode}"), look).await;
        }
    }

    /// Every node's status and the ends of its logs.
    pub(crate) async fn report(&self) -> String {
        let mut report = String::new();
        for name in self.names() {
            let status = match self.get(&name, "/v1/status").await {
                Ok(answer) => answer.text,
                Err(error) => error,
            };
            writeln!(report, "--- {name}: {status}").unwrap();
            let node = self.node(&name);
            for log in [&node.log, &node.postgres_log] {
                let text = std::fs::read_to_string(log).unwrap_or_else(|error| error.to_string());
                let lines: Vec<&str> = text.lines().collect();
                let from = lines.len().saturating_sub(LOG_LINES);
                writeln!(report, "... {}\n{}", log.display(), lines[from..].join("\n")).unwrap();
            }
        }
        report
    }
}
