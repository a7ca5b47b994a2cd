//! Asks all nodes for their facts, and merges the answers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use synapse_engine_context::error::AskError;
use synapse_engine_context::messages::{Answer, Fact, Request};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::{Asked, ask};

use crate::compare::{Comparison, Diff};

/// Compares the nodes that answer. Only objects count whose kind and name contain `filter`.
///
/// # Errors
/// When an answer breaks off.
pub fn diff<'a>(shared: &'a Arc<Shared>, filter: &'a str) -> BoxFuture<'a, Result<Diff, AskError>> {
    Box::pin(async move {
        let nodes = shared.nodes();
        let opened = join_all(nodes.iter().map(|node| Facts::open(shared, *node))).await;
        let (mut streams, mut unanswered) = (Vec::new(), Vec::new());
        for stream in opened {
            match stream {
                Ok(stream) => streams.push(stream),
                Err(error) => unanswered.push(with_hint(&error)),
            }
        }
        if nodes.len() <= shared.peers_expected() {
            unanswered.push("a peer of the configuration has never linked".to_owned());
        }
        let mut comparison = Comparison::new(streams.iter().map(|stream| (stream.node, stream.major)).collect());
        while let Some((object, part)) = least(&streams) {
            let mut said = BTreeMap::new();
            for stream in &mut streams {
                if let Some(fact) = stream
                    .ready
                    .pop_front_if(|fact| fact.object == object && fact.part == part)
                {
                    said.insert(stream.node, fact);
                    stream.fill().await?;
                }
            }
            if object.contains(filter) {
                comparison.add(&said);
            }
        }
        Ok(comparison.finish(unanswered))
    })
}

/// The object and the part that come next.
fn least(streams: &[Facts]) -> Option<(String, String)> {
    let heads = streams.iter().filter_map(|stream| stream.ready.front());
    let (object, part) = heads.map(|fact| (&fact.object, &fact.part)).min()?;
    Some((object.clone(), part.clone()))
}

/// A peer's error comes as text.
fn with_hint(error: &AskError) -> String {
    let text = error.to_string();
    let hint = if text.contains("(55P03)") {
        "a migration holds a lock there; retry when it has ended"
    } else if text.contains("unreadable request") {
        "upgrade its daemon"
    } else {
        AskError::HINT
    };
    format!("{text}; hint: {hint}")
}

/// The answer of one node. `ready` is empty only at its end.
struct Facts {
    node: NodeId,
    major: u16,
    asked: Asked,
    ready: VecDeque<Fact>,
}

impl Facts {
    async fn open(shared: &Arc<Shared>, node: NodeId) -> Result<Facts, AskError> {
        let asked = ask(shared, node, Request::Schema).await?;
        let mut facts = Facts {
            node,
            major: 0,
            asked,
            ready: VecDeque::new(),
        };
        facts.fill().await?;
        Ok(facts)
    }

    async fn fill(&mut self) -> Result<(), AskError> {
        while self.ready.is_empty()
            && let Some(answer) = self.asked.next().await?
        {
            let Answer::Schema { major, facts } = answer else {
                return Err(AskError::unexpected_answer(self.node));
            };
            (self.major, self.ready) = (major, facts.into());
        }
        Ok(())
    }
}
