//! Takes the requests of other nodes, and those of endpoints, to the task that answers them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use synapse_engine_context::messages::decode;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_membership::{Malformed, Respondent};
use synapse_engine_writer::BranchKeeper;
use synapse_shard_control::{Answer, WriterRequest};

use crate::error::Error;
use crate::messages::{Question, Response};
use crate::points::archive;
use crate::writers::Writers;
use crate::{commits, members};

/// A question in chunks has a row of PostgreSQL's largest size at most, and little else.
const QUESTION_BYTES_MAX: usize = 5 << 28;

/// The long question that each node is asking, with its number.
#[derive(Debug, Default)]
pub(crate) struct Chunks(Mutex<BTreeMap<NodeId, (u64, Vec<u8>)>>);

impl Chunks {
    fn collect(&self, from: NodeId, number: u64, chunk: &[u8]) -> Result<(), Error> {
        let mut unfinished = self.0.lock().expect(UNPOISONED);
        let (known, bytes) = unfinished.entry(from).or_default();
        if std::mem::replace(known, number) != number {
            bytes.clear();
        }
        if bytes.len() + chunk.len() > QUESTION_BYTES_MAX {
            *bytes = Vec::new();
            return Err(Error::RowTooLarge);
        }
        bytes.extend_from_slice(chunk);
        Ok(())
    }
}

impl Writers {
    /// Answers on every node. A request for the writer fails unless this node writes.
    async fn answer_node(&self, from: Origin, question: Result<Question, Malformed>) -> Result<Response, Error> {
        let agreed = self.node.membership.state().unwrap_or_default();
        let cell = agreed
            .cell_of(from.node)
            .filter(|cell| agreed.members(*cell).contains(from));
        let cell = cell.ok_or(Error::Stranger(from))?;
        let mut question = question.map_err(Error::Malformed)?;
        loop {
            question = match question {
                Question::Round(round) => return Ok(Response::of(&members::answer(&self.node, &round).await?)),
                Question::Open(ids) => return Ok(Response::of(&commits::open_here(&self.node, &ids).await?)),
                Question::Admit(digests) if cell == self.node.shared.cell() => {
                    return Ok(Response::of(&commits::admit_here(&self.node, &digests, 0).await?));
                }
                Question::Admit(_) => return Err(Error::OtherCell(from)),
                Question::OfPoint(step) => return archive::step(&self.node, step).await,
                Question::Writer(question) => return self.answer_as_writer(cell, question).await,
                Question::Chunk(number, chunk) => {
                    self.chunks.collect(from.node, number, &chunk)?;
                    return Ok(Response::of(&()));
                }
                Question::LastChunk(number, chunk) => {
                    self.chunks.collect(from.node, number, &chunk)?;
                    let whole = self.chunks.0.lock().expect(UNPOISONED).remove(&from.node);
                    decode(&whole.unwrap_or_default().1)?
                }
            };
        }
    }
}

impl Respondent for Writers {
    type Request = Question;
    type Error = Error;

    fn answer(
        self: Arc<Self>,
        from: Origin,
        question: Result<Question, Malformed>,
    ) -> BoxFuture<'static, Result<Response, Error>> {
        Box::pin(async move { self.answer_node(from, question).await })
    }
}

impl BranchKeeper for Writers {
    fn answer(
        self: Arc<Self>,
        request: WriterRequest,
    ) -> BoxFuture<'static, Result<Answer, Box<dyn std::error::Error + Send + Sync>>> {
        Box::pin(async move {
            let writing = self.own()?;
            let answer = async {
                if matches!(request, WriterRequest::Even) && self.node.shared.cell().is_main() {
                    return writing.point_maker(&self).even_digests().await.map(Answer::Whether);
                }
                writing.branches.answer(request).await
            };
            Ok(writing.tenure.during(answer).await??)
        })
    }
}
