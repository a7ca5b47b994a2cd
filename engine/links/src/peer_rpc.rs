//! Requests to a node of the cluster, this one included, and answers to the requests of peers.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use synapse_engine_context::error::{AskError, Error};
use synapse_engine_context::messages::{self, Answer, Request};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_transport::{Receiver, Responder, ResponseStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// How many parts of an answer may wait to be sent.
const PARTS_AHEAD: usize = 4;

/// An answer that is coming.
#[derive(Debug)]
pub struct Asked {
    node: NodeId,
    way: Way,
}

#[derive(Debug)]
enum Way {
    Local {
        parts: mpsc::Receiver<Answer>,
        work: Option<JoinHandle<Result<(), Error>>>,
    },
    Link(ResponseStream),
}

/// Sends a request to `node`. The future is boxed because the code that answers may itself send requests to other
/// nodes.
pub fn ask(shared: &Arc<Shared>, node: NodeId, request: Request) -> BoxFuture<'_, Result<Asked, AskError>> {
    Box::pin(put(shared, node, request))
}

async fn put(shared: &Arc<Shared>, node: NodeId, request: Request) -> Result<Asked, AskError> {
    if node == shared.me.node {
        let answers = shared.answers().map_err(|error| AskError::unreachable(node, error))?;
        let (sender, parts) = mpsc::channel(PARTS_AHEAD);
        let work = tokio::spawn(async move { answers.answer(request, &sender).await });
        return Ok(Asked {
            node,
            way: Way::Local {
                parts,
                work: Some(work),
            },
        });
    }
    let link = shared.peers().get(&node).and_then(|peer| peer.link.clone());
    let link = link.ok_or_else(|| AskError::unreachable(node, "there is no link to it"))?;
    ask_over(&link, node, &request).await
}

/// Sends a request over a link to `node` that the caller has.
pub async fn ask_over(link: &Receiver, node: NodeId, request: &Request) -> Result<Asked, AskError> {
    let stream = link.request(messages::encode(request)).await;
    let stream = stream.map_err(|error| AskError::unreachable(node, error))?;
    Ok(Asked {
        node,
        way: Way::Link(stream),
    })
}

/// Sends a request whose answer has one part.
pub fn ask_one<'a>(shared: &'a Arc<Shared>, node: NodeId, request: Request) -> BoxFuture<'a, Result<Answer, AskError>> {
    Box::pin(async move {
        let answer = ask(shared, node, request).await?.next().await?;
        answer.ok_or_else(|| AskError::failed(node, "it gave an empty answer"))
    })
}

impl Asked {
    /// The next part, or `None` when the answer is complete.
    pub async fn next(&mut self) -> Result<Option<Answer>, AskError> {
        let node = self.node;
        match &mut self.way {
            Way::Local { parts, work } => {
                if let Some(part) = parts.recv().await {
                    return Ok(Some(part));
                }
                let Some(work) = work.take() else { return Ok(None) };
                let ended = work.await.expect("answering oneself does not panic and is not aborted");
                ended.map(|()| None).map_err(|error| AskError::failed(node, error))
            }
            Way::Link(stream) => match stream.next().await {
                Ok(Some(bytes)) => match messages::decode(&bytes) {
                    Ok(answer) => Ok(Some(answer)),
                    Err(error) => Err(AskError::failed(node, format!("its answer cannot be read: {error}"))),
                },
                Ok(None) => Ok(None),
                Err(synapse_engine_transport::Error::RequestFailed(why)) => Err(AskError::Failed { node, why }),
                Err(error) => Err(AskError::unreachable(node, error)),
            },
        }
    }
}

/// Answers one request of a peer.
pub fn serve(shared: Arc<Shared>, payload: Bytes, mut responder: Responder) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let request = match messages::decode::<Request>(&payload) {
            Ok(request) => request,
            Err(error) => {
                // If the peer is gone, it needs no answer.
                let _ = responder.fail(&format!("{}: {error}", messages::UNKNOWN_REQUEST)).await;
                return;
            }
        };
        let answers = match shared.answers() {
            Ok(answers) => answers,
            Err(error) => {
                // As above.
                let _ = responder.fail(&error.to_string()).await;
                return;
            }
        };
        let (parts, mut coming) = mpsc::channel(PARTS_AHEAD);
        let mut work = answers.answer(request, &parts);
        let ended = loop {
            tokio::select! {
                () = responder.unwanted() => return,
                ended = &mut work => break ended,
                Some(part) = coming.recv() => {
                    if responder.send(messages::encode(&part)).await.is_err() {
                        return;
                    }
                }
            }
        };
        while let Ok(part) = coming.try_recv() {
            if responder.send(messages::encode(&part)).await.is_err() {
                return;
            }
        }
        // If the link has ended, the task that serves it notices that itself.
        let _ = match ended {
            Ok(()) => responder.finish().await,
            Err(error) => responder.fail(&error.to_string()).await,
        };
    })
}
