//! An application that keeps writing through whichever endpoint answers.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_postgres::{Client, NoTls};

use crate::cluster::Cluster;

pub(crate) const TABLE: &str = "CREATE TABLE paid (id int PRIMARY KEY)";
const PACE: Duration = Duration::from_millis(20);

pub(crate) struct Load {
    stop: watch::Sender<bool>,
    /// The statements from 1 to this one were acknowledged.
    written: watch::Receiver<i64>,
    task: JoinHandle<Vec<String>>,
}

pub(crate) async fn connect(ports: &[u16]) -> Result<Client, tokio_postgres::Error> {
    let hosts = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}"))).join(",");
    let (client, connection) = tokio_postgres::connect(&format!("postgresql://postgres@{hosts}/app"), NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

impl Load {
    /// Each statement has a number, and inserts the `rows` of that number.
    pub(crate) fn start(cluster: &Cluster, rows: fn(i64) -> String) -> Self {
        let ports = Vec::from_iter(cluster.names().iter().map(|it| cluster.node(it).endpoint_ports()[0]));
        let ((stop, stopped), (count, written)) = (watch::channel(false), watch::channel(0));
        let task = tokio::spawn(async move {
            let (mut errors, mut pace) = (Vec::new(), tokio::time::interval(PACE));
            while !*stopped.borrow() {
                pace.tick().await;
                let Ok(client) = connect(&ports).await else { continue };
                while !*stopped.borrow() {
                    pace.tick().await;
                    let rows = rows(*count.borrow() + 1);
                    let insert = format!("INSERT INTO paid VALUES {rows} ON CONFLICT DO NOTHING");
                    if let Err(error) = client.batch_execute(&insert).await {
                        // A client of the daemon that stops has to connect again.
                        let refusal = error.as_db_error().filter(|it| it.severity() != "FATAL");
                        errors.extend(refusal.map(ToString::to_string));
                        break;
                    }
                    count.send_modify(|it| *it += 1);
                }
            }
            errors
        });
        Load { stop, written, task }
    }

    pub(crate) async fn goes_on(&self, cluster: &Cluster) {
        let wanted = *self.written.borrow() + 20;
        let has_written = async || (*self.written.borrow() >= wanted).then_some(());
        cluster.until("the application writes", has_written).await;
    }

    /// Returns how many statements were acknowledged.
    pub(crate) async fn stop(self) -> i64 {
        self.stop.send_replace(true);
        assert_eq!(self.task.await.unwrap(), [""; 0]);
        *self.written.borrow()
    }
}
