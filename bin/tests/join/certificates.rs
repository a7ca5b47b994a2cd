//! The certificates of a running cluster.

use std::os::unix::fs::PermissionsExt;

use serde_json::Value;

use crate::cluster::{Cluster, Server, What};
use crate::load::Load;
use crate::{NAMES, TABLES};

const ALL: [&str; 3] = ["n1", "n2", "n3"];

async fn certificates(cluster: &Cluster, node: &str) -> Value {
    cluster.get(node, "/v1/certificates").await.unwrap().json()
}

/// The fingerprint of a member's certificate, and that of its authority, as n1 knows them.
async fn shown(cluster: &Cluster, node: &str) -> (String, String) {
    let all = certificates(cluster, "n1").await;
    let nodes = all["nodes"].as_array().unwrap();
    let one = nodes.iter().find(|one| one["node"] == node).unwrap();
    let text = |key: &str| one[key].as_str().unwrap_or_default().to_owned();
    (text("certificate"), text("authority"))
}

/// Waits until all nodes have said which certificate they have.
pub(crate) async fn until_shown(cluster: &Cluster) {
    let look = async || {
        let all = cluster.get("n1", "/v1/certificates").await.ok()?.json();
        let nodes = all["nodes"].as_array()?;
        (nodes.len() == 3 && nodes.iter().all(|node| node["certificate"].is_string())).then_some(())
    };
    cluster.until("all nodes have told their certificates", look).await;
}

fn done(cluster: &Cluster, arguments: &[&str]) {
    let output = cluster.synapsectl("n1", arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
}

pub(crate) fn adopt(cluster: &Cluster) {
    let authority = cluster.dir().join("c/ca");
    done(cluster, &["cert", "adopt", "--ca-dir", authority.to_str().unwrap()]);
}

/// How many links the nodes have made so far.
fn links(cluster: &Cluster) -> usize {
    let made = |node: &&str| {
        std::fs::read_to_string(&cluster.node(node).log)
            .unwrap()
            .matches(" linked")
            .count()
    };
    ALL.iter().map(made).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_authority_is_replaced_under_load_and_no_link_ends() {
    let cluster = Cluster::start(&[Server::Own, Server::Own, Server::Own]).await;
    cluster.ddl(TABLES).await;
    until_shown(&cluster).await;
    let refused = cluster.synapsectl("n1", &["node", "add", "n4"]);
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(5), "{said}");
    assert!(said.contains("cert adopt"), "{said}");
    adopt(&cluster);

    let load = Load::start(&cluster, &ALL);
    let (made, (_, before)) = (links(&cluster), shown(&cluster, "n2").await);
    done(&cluster, &["cert", "rotate"]);
    for node in ALL {
        let look = async || {
            let all = certificates(&cluster, node).await;
            let [last] = all["authorities"].as_array()?.as_slice() else {
                return None;
            };
            let is_done = last["id"] != before.as_str() && last["waits_for"] == serde_json::json!([]);
            is_done.then_some(())
        };
        cluster
            .until(&format!("{node} trusts the new authority alone"), look)
            .await;
    }
    assert_ne!(shown(&cluster, "n2").await.1, before);
    cluster.settle().await;
    assert_eq!(links(&cluster), made, "a link has ended");

    let (old, _) = shown(&cluster, "n3").await;
    done(&cluster, &["cert", "revoke", "n3"]);
    assert_ne!(shown(&cluster, "n3").await.0, old);
    let linked_again = async || (links(&cluster) > made).then_some(());
    cluster.until("n3 links with its new certificate", linked_again).await;
    load.stop().await;
    cluster.until_ready().await;
    cluster.equal(&NAMES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_certificate_was_revoked_while_it_was_down_comes_back_with_another() {
    let mut cluster = Cluster::start(&[Server::Own, Server::Own, Server::Own]).await;
    until_shown(&cluster).await;
    adopt(&cluster);
    let has_the_key = async || {
        let all = certificates(&cluster, "n3").await;
        (all["authorities"].as_array()?.len() == 1).then_some(())
    };
    cluster.until("n3 has the key of the authority", has_the_key).await;
    for log in std::fs::read_dir(cluster.data_dir("n3").join("metadata")).unwrap() {
        let mode = log.unwrap().metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "others could read the key");
    }
    let (old, _) = shown(&cluster, "n3").await;
    cluster.stop("n3", What::Engine).await;
    let down = async || (cluster.peer("n1", "n3").await["state"] == "connecting").then_some(());
    cluster.until("n1 has lost its link to n3", down).await;
    done(&cluster, &["cert", "revoke", &old]);
    cluster.start_again("n3", What::Engine).await;
    cluster.until_ready().await;
    let another = async || (shown(&cluster, "n3").await.0 != old).then_some(());
    cluster.until("n3 has told its new certificate", another).await;
}
