//! The law **at home**: a shard with a home is stored only in cells whose nodes are all there (decision 53).
//!
//! Plans keep it, and the target of a move checks it again. For new nodes and for `status`, each writer says in the metadata
//! log which shards its cell holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::{Homes, State};
use synapse_engine_context::idle::next_tick;
use synapse_engine_identity::{CellName, Region};
use synapse_shard_map::{Shard, ShardSet};
use synapse_wal_retry::Failures;

use crate::error::Error;
use crate::node::Node;
use crate::placement;
use crate::service::RECOVER_INTERVAL;

/// The shards that have one home.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Home {
    /// That region.
    pub region: Region,
    /// The shards, like `0-15,32`.
    pub shards: String,
    /// Those of them that may be stored elsewhere. It is empty when all are at home.
    pub away: String,
}

/// Says which shards this writer's cell holds, as long as there are homes.
#[derive(Debug)]
pub(crate) struct Holdings {
    node: Arc<Node>,
    /// Keeps an earlier placement from being said after a later one.
    saying: tokio::sync::Mutex<()>,
}

impl Holdings {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        let saying = tokio::sync::Mutex::default();
        Holdings { node, saying }
    }

    pub(crate) async fn run(&self) {
        let mut failures = Failures::to("say which shards this cell holds").if_lasting();
        loop {
            failures.note(self.say().await);
            next_tick(RECOVER_INTERVAL).await;
        }
    }

    /// A move to this cell has begun, and has brought no row yet. A node that joins later is checked against its shards.
    pub(crate) async fn admit(&self, shards: ShardSet) -> Result<(), Error> {
        if self
            .node
            .membership
            .state()
            .is_none_or(|it| it.residency().homes().is_empty())
        {
            return Ok(());
        }
        self.say().await?;
        let agreed = self.node.membership.latest().await?;
        obstacle(&agreed, shards, self.node.shared.cell()).map_or(Ok(()), |why| Err(Error::Obstacle(why)))
    }

    async fn say(&self) -> Result<(), Error> {
        let (node, _alone) = (&self.node, self.saying.lock().await);
        let (agreed, mut held) = (node.membership.state().unwrap_or_default(), BTreeSet::new());
        if !agreed.residency().homes().is_empty() {
            held.extend(placement::read(node).await?.holds().iter().map(|shard| shard.0));
        }
        if let Some((name, value)) = agreed.residency().change_to_held(node.shared.cell(), &held) {
            node.membership.put(&name, value.as_deref()).await?;
        }
        Ok(())
    }
}

/// Why these shards may not move to a cell.
pub(crate) fn obstacle(agreed: &State, shards: ShardSet, target: CellName) -> Option<String> {
    let region = agreed.residency().region_of(target);
    let mut homes = agreed.residency().homes();
    homes.retain(|shard, home| shards.contains(Shard(*shard)) && !home.has(region.as_ref()));
    let (home, shards) = by_region(homes).pop_first()?;
    Some(format!(
        "the shards {shards} have their home in {home}, and not all nodes of cell {target} are there; hint: choose a cell \
         in {home}, or run `synapsectl shard home {shards} --clear`"
    ))
}

/// Gives shards a home, or takes it away. Tenants rely on the one that they have, so it can only become narrower.
pub(crate) fn change(homes: &mut Homes, shards: ShardSet, region: Option<&Region>) -> Result<(), Error> {
    let mut replaced = homes.clone();
    replaced.retain(|shard, home| shards.contains(Shard(*shard)) && region.is_some_and(|it| !home.contains(it)));
    if let Some((home, shards)) = by_region(replaced).pop_first() {
        return Err(Error::Obstacle(format!(
            "the shards {shards} have their home in {home}; hint: if their tenants may leave it, first run \
             `synapsectl shard home {shards} --clear`"
        )));
    }
    homes.retain(|shard, _| !shards.contains(Shard(*shard)));
    homes.extend(shards.iter().filter_map(|shard| Some((shard.0, region?.clone()))));
    Ok(())
}

pub(crate) fn list(agreed: &State) -> Vec<Home> {
    let at_home = ShardSet::from_iter(agreed.residency().at_home().into_keys().map(Shard));
    let home = |(region, shards): (Region, ShardSet)| Home {
        region,
        shards: shards.to_string(),
        away: (shards - at_home).to_string(),
    };
    by_region(agreed.residency().homes()).into_iter().map(home).collect()
}

pub(crate) fn warnings(agreed: &State) -> Vec<String> {
    let (homes, locations) = (list(agreed), agreed.locations());
    let old = agreed.residency().member_without_homes().filter(|_| !homes.is_empty());
    let away = homes.iter().filter(|it| !it.away.is_empty()).map(|Home { region, away, .. }| {
        let cells = agreed.cells().filter(|(cell, _)| agreed.residency().homes_in(*cell).contains(region));
        let nodes = cells.flat_map(|(_, members)| members.iter().map(|(node, _)| node));
        let outside = nodes.filter(|node| !region.has(locations.get(node).map(|it| &it.region)));
        let outside = Vec::from_iter(outside.map(|node| node.to_string())).join(", ");
        let cause = if outside.is_empty() { outside } else { format!(", because they are on {outside}") };
        format!(
            "the shards {away} are not at home in {region}{cause}; hint: `synapsectl shard rebalance` shows the moves that \
             bring them there, and `synapsectl status` the regions of the nodes"
        )
    });
    away.chain(old.map(|it| Error::WithoutHomes(it).to_string())).collect()
}

fn by_region(homes: Homes) -> BTreeMap<Region, ShardSet> {
    let mut all = BTreeMap::<_, ShardSet>::new();
    for (shard, home) in homes {
        let shards = all.entry(home).or_default();
        *shards = *shards | ShardSet::from_iter([Shard(shard)]);
    }
    all
}
