//! Whose `pg_hba.conf` has to admit a client: that of the writer of each cell, since a session reaches the rows of all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_context::config::endpoint::EndpointSection;
use synapse_engine_identity::CellName;
use synapse_shard_control::{Admission, Answer, Applicant, HbaReport, NodeRequest, Report};
use synapse_shard_map::ShardSet;

use crate::cells::Cells;
use crate::contact::Contact;
use crate::directory::Directory;

/// The nodes to ask, beginning with one of the cell that takes the login. `named` is the cell that the client asks for,
/// which may have no shards. Of the nodes with the same rules, one is enough.
pub(crate) fn nodes_to_ask(cells: &mut Cells, first: CellName, named: Option<CellName>) -> Vec<Arc<Contact>> {
    let placements = cells.map.iter().flat_map(|map| map.placements());
    let with_rows = placements.filter(|it| it.serves != ShardSet::EMPTY).map(|it| it.cell);
    let mut others = BTreeSet::from_iter(with_rows.chain([CellName::MAIN]).chain(named));
    others.remove(&first);
    let mut digests = BTreeSet::new();
    let nodes = [first]
        .into_iter()
        .chain(others)
        .filter_map(|cell| node_of(cells.of(cell)));
    let is_new = |(_, report): &(_, Arc<Report>)| digest(report).is_none_or(|it| digests.insert(it));
    nodes.filter(is_new).map(|(contact, _)| contact).collect()
}

/// Another node stands in for a writer that reports no rules.
fn node_of(cell: &Directory) -> Option<(Arc<Contact>, Arc<Report>)> {
    cell.informant().filter(|(_, it)| it.hba.0.is_some()).or_else(|| {
        let mut nodes = cell.nodes.values();
        let known = nodes.find(|it| it.report.hba.0.is_some() && it.general().is_some())?;
        Some((Arc::clone(&known.contact), Arc::clone(&known.report)))
    })
}

fn digest(report: &Report) -> Option<u64> {
    report.hba.0.as_ref()?.digest
}

/// The strictest verdict. `None` if there is no node, or one has not answered.
pub(crate) async fn ask(nodes: &[Arc<Contact>], applicant: &Applicant, limit: Duration) -> Option<Admission> {
    let question = || NodeRequest::Admit(Box::new(applicant.clone()));
    let mut strictest = None;
    for answer in join_all(nodes.iter().map(|node| node.ask_within(limit, question()))).await {
        let Answer::Admission(admission) = answer? else {
            return None;
        };
        strictest = strictest.max(Some(admission));
    }
    strictest
}

/// What keeps clients out now, or would after a failover.
pub(crate) fn warnings(cells: &Cells, config: &EndpointSection) -> Vec<String> {
    let (mut warnings, mut local_only, mut alike) = (Vec::new(), Vec::new(), BTreeMap::<u64, Vec<&str>>::new());
    for report in cells.all().flat_map(|cell| cell.nodes.values()).map(|it| &it.report) {
        let (node, Some(hba)) = (report.origin.node.as_str(), &report.hba.0) else {
            continue;
        };
        let effect = hba.digest.map_or("logins can fail, because ", |_| "");
        warnings.extend(
            hba.trouble
                .iter()
                .map(|why| format!("{effect}pg_hba.conf of {node} {why}")),
        );
        local_only.extend(hba.is_local_only.then_some(node));
        if let Some(digest) = hba.digest {
            alike.entry(digest).or_default().push(node);
        }
    }
    if !local_only.is_empty() && config.needs_remote_hba() {
        warnings.push(format!(
            "pg_hba.conf of {} {}",
            local_only.join(", "),
            HbaReport::LOCAL_ONLY
        ));
    }
    if alike.len() > 1 {
        let groups = BTreeSet::from_iter(alike.values().map(|nodes| nodes.join(", ")));
        warnings.push(format!(
            "the host lines of pg_hba.conf differ between {}, so a new writer changes who may connect; hint: give all nodes the same, and reload them",
            Vec::from_iter(groups).join(" and ")
        ));
    }
    warnings
}
