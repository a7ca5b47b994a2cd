//! Three regions that are 80 ms apart, and the loss of each in turn.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use synapse_engine_sandbox::Wire;

use crate::cells::Cell;
use crate::settings::Settings;
use crate::stage::{Diary, Stage, patiently};
use crate::workloads::session::{Endpoint, Port, Session};

const NAMES: [&str; 3] = ["us", "eu", "ap"];
pub(super) const WIRE: Wire = Wire {
    round_trip: Duration::from_millis(80),
    bytes_per_second: None,
};

/// The nodes of each cell get the regions in turn.
pub(crate) fn of_nodes(settings: &Settings) -> BTreeMap<String, &'static str> {
    let cells = Cell::all(settings).into_iter().filter(|_| settings.regions > 1);
    let of_cell = |cell: Cell| cell.nodes.into_iter().zip(NAMES.into_iter().cycle());
    cells.flat_map(of_cell).collect()
}

/// Further keys of `[endpoint]`. The manual asks for 20 round trips.
pub(crate) fn keys(settings: &Settings) -> &'static str {
    if settings.regions > 1 {
        ", failover-after = '1600ms'"
    } else {
        ""
    }
}

/// Cuts off the region of this turn, and notes when a new client of another region has committed in `main`. Returns the links
/// that are cut.
pub(super) async fn cut_off(stage: &Stage, turn: u32, diary: Diary) -> Result<Vec<[String; 2]>, String> {
    let (region, regions) = (NAMES[(turn as usize - 1) % NAMES.len()], &stage.links.regions);
    let (inside, outside): (Vec<_>, Vec<_>) = regions.keys().partition(|node| regions[*node] == region);
    let pairs = inside
        .iter()
        .flat_map(|own| outside.iter().map(|other| [(*own).clone(), (*other).clone()]));
    let (pairs, writer) = (Vec::from_iter(pairs), stage.writer(&stage.cells[0]).await);
    let has_writer = writer.map(|writer| inside.contains(&&writer));
    diary.note(&format!("region {region} is cut off (with the writer: {has_writer:?})"));
    pairs.iter().for_each(|[own, other]| stage.links.cut(own, other));
    let (began, endpoint) = (
        Instant::now(),
        Endpoint(stage.cluster.node(outside[0]).endpoint_ports()),
    );
    patiently(async || {
        let mut session = Session::open(endpoint, Port::Writer).await?;
        let committed = session.commit("INSERT INTO probes DEFAULT VALUES").await;
        committed.map_err(|error| format!("nothing commits without region {region}: {error:?}"))
    })
    .await?;
    diary.note(&format!("  writes resume after {:.1?}", began.elapsed()));
    Ok(pairs)
}
