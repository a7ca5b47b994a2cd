//! Reads a carrier as the prepared transaction whose changes it has, and skips that one's own commit (decision 38).

use synapse_engine_context::error::Error;
use synapse_engine_context::parts;
use synapse_wal_pgoutput::{Assembler, Begin, InStream, Message, Step, decode};
use synapse_wal_types::Xid;

use super::Capture;
use super::stream::Streams;

/// What is known of a carrier that is being read.
#[derive(Debug)]
pub(super) struct Carrier {
    /// The prepared transaction. The journal has the carrier under this id, because the rows have it.
    pub(super) xid: Xid,
    assembler: Assembler,
}

impl Capture {
    /// Takes one message of the carrier with this key in [`Streams`].
    pub(super) async fn unpack(&mut self, key: u32, content: &[u8]) -> Result<(), Error> {
        let mut carrier = self.streams.of(key).carrier.take();
        for message in parts::messages(content) {
            match (decode(message?, InStream::No)?, &mut carrier) {
                (Message::BeginPrepare(it), None) => {
                    let (mut assembler, xid) = (Assembler::new(), it.xid);
                    assembler.push(Message::Begin(Begin {
                        final_lsn: it.prepare_lsn,
                        commit_ts: it.prepare_ts,
                        xid,
                    }))?;
                    carrier = Some(Box::new(Carrier { xid, assembler }));
                }
                (message, Some(carrier)) => {
                    let Step::Change(change) = carrier.assembler.push(message)? else {
                        continue;
                    };
                    let (xid, subxid) = (Xid(key), Xid(key));
                    let step = match key {
                        Streams::COMMITTED => Step::Change(change),
                        _ => Step::ChunkChange { xid, subxid, change },
                    };
                    Box::pin(self.step(step, &carrier.assembler)).await?;
                }
                (_, None) => return Err(Error::Refused("a carrier does not name its transaction".to_owned())),
            }
        }
        self.streams.of(key).carrier = carrier;
        Ok(())
    }

    /// Anybody can say that a transaction has a carrier. Only the daemon can note that it has.
    pub(super) async fn was_carried(&self, xid: Xid) -> Result<bool, Error> {
        Ok(parts::carried(&self.relations.sql).await?.values().any(|it| *it == xid))
    }
}
