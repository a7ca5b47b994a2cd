//! Carries messages of the metadata log over the links.

use std::io;
use std::sync::Weak;

use futures_util::future::BoxFuture;
use synapse_engine_identity::Origin;
use synapse_engine_metadata::Carrier;

use crate::membership::{LOG_TIMEOUT, Membership};
use crate::messages::{Question, Reply};

#[derive(Debug)]
pub(crate) struct LogCarrier(pub(crate) Weak<Membership>);

impl Carrier for LogCarrier {
    fn carry(&self, to: Origin, message: Vec<u8>) -> BoxFuture<'_, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let membership = self.0.upgrade().ok_or_else(|| io::Error::other("the daemon stops"))?;
            let reply = membership.ask(to, &Question::Log(message), 2 * LOG_TIMEOUT).await;
            match reply.map_err(io::Error::other)? {
                Reply::Log(answer) => Ok(answer),
                Reply::NotNow(why) => Err(io::Error::other(why)),
                reply @ (Reply::Standing(_) | Reply::Entered | Reply::Unknown) => {
                    Err(io::Error::other(format!("{to} gave an unexpected answer: {reply:?}")))
                }
            }
        })
    }
}
