//! A writer answers the other cell of a move. A request may come long after its sender has given up.

use crate::host::step;
use crate::{Error, Host, Placement, Reply, Request, Stage};

/// Answers one request. Several may run at once, beside the cell's own [`Mover`](crate::Mover).
///
/// # Errors
/// When the request does not fit the placement, or the host fails.
pub async fn answer<H: Host>(host: &H, request: Request<H::Rows>) -> Result<Reply, H::Error> {
    let now = host.placement().await?;
    let receiving = |id| match now.moving {
        Some((shard_move, Stage::Receiving)) if shard_move.id == id => Ok(shard_move.shards),
        Some(_) | None => Err(Error::Over(now.cell)),
    };
    match request {
        Request::Begin(new) => {
            host.await_inherited_branches().await?;
            host.replace(now.version, &now.begin(new)?).await?;
            host.await_readers().await?;
        }
        Request::Write(id, rows) => {
            receiving(id)?;
            host.write(now.version, rows).await?;
        }
        Request::Verify(id, digest) => {
            if host.digest(receiving(id)?).await? != digest {
                return Err(Error::Differs(now.cell).into());
            }
            // A prepared branch that cannot end would hold up `take`, when the move can no longer be undone.
            host.await_open_branches().await?;
        }
        Request::Take(id) if receiving(id).is_ok() => return take(host, &now).await.map(|()| None),
        Request::Take(id) | Request::Stage(id) => {
            // A plain read could show a void commit, or be that of a former writer.
            host.replace(now.version, &now).await?;
            return Ok(now.stage_of(id));
        }
    }
    Ok(Some(Stage::Receiving))
}

/// Serves the shards that the source has given. Their rows may have half of a transaction whose other half is a
/// prepared branch here.
pub(crate) async fn take<H: Host>(host: &H, now: &Placement) -> Result<(), H::Error> {
    host.await_open_branches().await?;
    host.renew_ids().await?;
    step(host, now, None).await.map(drop)
}
