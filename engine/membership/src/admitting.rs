//! How a new node gets its certificate with a one-time token, on both sides.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::{Command, Refusal, State, Token};
use synapse_engine_context::computing::Computing;
use synapse_engine_context::error::Error;
use synapse_engine_context::outline::Outline;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_engine_transport::cert::{Issued, Request};
use synapse_engine_transport::{PeerName, Trust, apply};
use synapse_wal_retry::{Failures, Schedule};
use tokio::time::timeout;

use crate::authorities::{NO_KEY, signer};
use crate::certificates::seconds;
use crate::founding::founding;
use crate::membership::{LOG_TIMEOUT, Membership, addresses, own_address};
use crate::messages::{decode, encode};
use crate::removing::NotChanged;
use crate::token::{JoinToken, digest};

/// How long a member may take to answer an application. It asks the others first.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(15);
/// The pause before all addresses are tried again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// What a new node says to a member.
#[derive(Serialize, Deserialize)]
struct Application {
    secret: [u8; 16],
    node: Origin,
    /// How many nodes the cluster can ever have, by its configuration. With 0 it only asks for [`Admission::Outline`], which
    /// version 0.1.0 refuses without using the token up.
    places: u16,
    /// For the certificate.
    request: Vec<u8>,
}

/// What the member answers.
#[derive(Serialize, Deserialize)]
enum Admission {
    Admitted {
        certificate: String,
        authorities: String,
        /// Where the members are reached.
        peers: Vec<String>,
    },
    Refused {
        why: String,
        /// Whether the same may be accepted later, or by another member.
        for_now: bool,
    },
    /// An [`Outline`], and the name that the token is for.
    Outline(String, Option<NodeId>),
}

/// A new node.
#[derive(Clone, Copy, Debug)]
pub struct Newcomer {
    /// Its name and incarnation.
    pub node: Origin,
    /// How many nodes the cluster can ever have, by its configuration.
    pub places: u16,
}

/// Why a node has got no certificate.
#[derive(Debug, thiserror::Error)]
pub enum NotAdmitted {
    /// A member has refused it.
    #[error("{0}")]
    Refused(String),
    /// No member has answered.
    #[error("no member of the cluster has answered within {} s: {why}", patience.as_secs())]
    NoAnswer {
        /// How long it was tried.
        patience: Duration,
        /// What the last one said.
        why: String,
    },
    /// The certificate cannot be stored or used.
    #[error(transparent)]
    Certificate(#[from] synapse_engine_transport::Error),
}

/// Fetches a certificate for a new node, and stores it in `issued`. The same node may repeat it with the same token.
///
/// # Errors
/// [`NotAdmitted`].
pub async fn fetch_certificate(
    token: &JoinToken,
    newcomer: Newcomer,
    issued: &Issued,
    patience: Duration,
) -> Result<(), NotAdmitted> {
    let request = Request::new()?;
    let application = Application {
        secret: token.secret(),
        node: newcomer.node,
        places: newcomer.places,
        request: request.der.clone(),
    };
    let admitted = |answer: Option<&Admission>| match answer? {
        Admission::Admitted {
            certificate,
            authorities,
            peers,
        } => Some((certificate.clone(), authorities.clone(), peers.clone())),
        Admission::Refused { .. } | Admission::Outline(..) => None,
    };
    let failures = Failures::to("get a certificate yet");
    let (certificate, authorities, peers) = ask_members(token, &application, patience, failures, admitted).await?;
    // The certificate comes last: with it the node is complete.
    issued.trust(&Trust {
        authorities: vec![authorities],
        ..Trust::default()
    })?;
    issued.store_peers(&peers)?;
    Ok(issued.store(&request, &certificate)?)
}

/// What the cluster's nodes look like, and the name that the token is for. `None` from members of version 0.1.0.
///
/// # Errors
/// [`NotAdmitted`].
pub async fn fetch_outline(
    token: &JoinToken,
    patience: Duration,
) -> Result<Option<(Outline, Option<NodeId>)>, NotAdmitted> {
    let application = Application {
        secret: token.secret(),
        node: "anyone:0".parse().expect("a name and an incarnation"),
        places: 0,
        request: Vec::new(),
    };
    let outline = |answer: Option<&Admission>| match answer {
        Some(Admission::Outline(text, name)) => Some(serde_json::from_str(text).map(|outline| Some((outline, *name)))),
        Some(Admission::Refused { why, .. }) if !why.contains("max-nodes is 0") => None,
        Some(Admission::Refused { .. } | Admission::Admitted { .. }) | None => Some(Ok(None)),
    };
    let failures = Failures::to("ask a member how the cluster is set up").if_lasting();
    let outline = ask_members(token, &application, patience, failures, outline).await?;
    outline.map_err(|error| NotAdmitted::Refused(error.to_string()))
}

/// Asks the token's members in turn, until `accept` takes an answer or one of them refuses for good. `accept` gets `None`
/// for an answer that this version cannot read.
async fn ask_members<T>(
    token: &JoinToken,
    application: &Application,
    patience: Duration,
    mut failures: Failures,
    accept: impl Fn(Option<&Admission>) -> Option<T>,
) -> Result<T, NotAdmitted> {
    let mut schedule = Schedule::every(RETRY_DELAY).within(patience);
    let mut why = "the token names no address".to_owned();
    loop {
        for address in &token.addresses {
            let (cluster, application) = (token.cluster.clone(), encode(application).into());
            let answer = apply(address, cluster, token.authorities(), application, ANSWER_MAX).await;
            let answer = answer.map(|answer| decode::<Admission>(&answer));
            if let Ok(answer) = &answer
                && let Some(accepted) = accept(answer.as_ref())
            {
                return Ok(accepted);
            }
            why = match answer {
                Ok(Some(Admission::Refused { why, for_now: false })) => return Err(NotAdmitted::Refused(why)),
                Ok(Some(Admission::Refused { why, for_now: true })) => format!("{address}: {why}"),
                Ok(_) => format!("{address} gave an answer that this version does not know"),
                Err(error) => format!("{address}: {error}"),
            };
        }
        if !schedule.wait().await {
            return Err(NotAdmitted::NoAnswer { patience, why });
        }
        failures.add(&why);
    }
}

async fn outline(shared: &Shared, state: &State) -> Result<Outline, Error> {
    Ok(Outline {
        has_cells: state.cells().count() > 1,
        computing: Some(Computing::read(&shared.config.postgres.dsn).await?),
        ..Outline::of(&shared.config, &sql::connect(shared, "join").await?).await?
    })
}

/// A node that takes the place of a member belongs to its cell.
fn cell_for(state: &State, node: Option<NodeId>, named: Option<CellName>) -> Result<Option<CellName>, NotChanged> {
    let own = node.and_then(|node| Some((node, state.cell_of(node)?)));
    let has_ended = |cell| {
        state
            .cells()
            .any(|(name, members)| name == cell && members.count() == 0)
    };
    match (own, named) {
        (Some((node, own)), Some(named)) if own != named => Err(NotChanged::Refused(format!(
            "{node} is a member of cell {own}; hint: choose another name, or remove that member first"
        ))),
        // Its earlier incarnation would be removed first, and the cell would end with it.
        (Some((node, own)), _) if !own.is_main() && state.members(own).count() == 1 => {
            Err(NotChanged::Refused(format!(
                "{node} is the only node of cell {own}, so no other can take its place; hint: start it again. If it is lost, \
             restore the cluster, or give up the cell and its shards with `synapsectl node remove {node}`"
            )))
        }
        (None, Some(named)) if has_ended(named) => Err(NotChanged::Refused(format!(
            "the last node of cell {named} was removed, and no cell has that name again; hint: choose another"
        ))),
        (own, named) => Ok(named.or(own.map(|(_, cell)| cell).filter(|cell| !cell.is_main()))),
    }
}

impl Membership {
    /// Makes a token with which one node can join, within `valid`. Its name and its cell may be given. If a member has this
    /// name, the new node takes its place.
    ///
    /// # Errors
    /// [`NotChanged`], also if the member runs, or if nobody has the key of the authority.
    pub fn add_node(
        self: Arc<Self>,
        node: Option<NodeId>,
        cell: Option<CellName>,
        valid: Duration,
    ) -> BoxFuture<'static, Result<(JoinToken, SystemTime), NotChanged>> {
        Box::pin(async move {
            self.found_alone().await?;
            self.until_handed_over().await;
            let state = self.trusting().await.map_err(|error| match error {
                NotChanged::NotNow(why) => NotChanged::NotNow(format!(
                    "{why}; hint: if nodes have failed permanently, remove them first: synapsectl node remove NODE \
                     --confirm"
                )),
                refused @ (NotChanged::Refused(_) | NotChanged::Unknown(_)) => refused,
            })?;
            let me = self.shared.me.node;
            if let Some(node) = node.filter(|node| *node == me || self.is_alive(*node))
                && state.cell_of(node).is_some()
            {
                return Err(NotChanged::Refused(format!(
                    "{node} is a member, and runs; hint: choose another name, or stop it first if the new node takes its place"
                )));
            }
            let cell = cell_for(&state, node, cell)?;
            let issuing = state.issuing().ok_or_else(|| NotChanged::Refused(NO_KEY.to_owned()))?;
            let (now, cluster) = (SystemTime::now(), self.shared.config.cluster.name.clone());
            let mut authorities: Vec<_> = self.keys.current().authorities().collect();
            authorities.retain(|authority| *authority != issuing.id);
            authorities.insert(0, issuing.id);
            // A lost node may be among the members, so this one is asked first.
            let mut addresses: Vec<String> = addresses(&state).into_values().collect();
            let own = own_address(&self.shared.config);
            addresses.sort_by_key(|address| Some(address) != own.as_ref());
            let mut token = JoinToken::new(cluster, addresses, &authorities);
            token.cell = cell;
            for (old, _) in state.tokens().filter(|(_, token)| token.expires_at <= seconds(now)) {
                self.decide(Command::DropToken { digest: old.clone() }).await?;
            }
            let expires = now + valid;
            self.decide(Command::AddToken {
                digest: digest(token.secret()),
                token: Token {
                    node,
                    expires_at: seconds(expires),
                    used_by: None,
                },
            })
            .await?;
            Ok((token, expires))
        })
    }

    /// A node that knows no other agrees with itself, so that others can join it.
    pub(crate) async fn found_alone(&self) -> Result<(), NotChanged> {
        let is_alone = self.shared.config.cluster.join.is_empty() && self.shared.peers().is_empty();
        let may_found = is_alone && self.shared.cell().is_main() && self.state().is_none();
        let Some(log) = self.open_log().filter(|_| may_found) else {
            return Ok(());
        };
        let founding = founding(&[self.standing(self.shared.me)]).map_err(|why| NotChanged::NotNow(why.to_string()))?;
        log.found(founding, LOG_TIMEOUT).await?;
        Ok(())
    }

    /// The node that has begun the cluster gives the others its authority soon after its start.
    async fn until_handed_over(&self) {
        if let Some(log) = self.open_log().filter(|_| self.keeps_authority()) {
            let mut states = log.watch();
            let is_done = states.wait_for(|state| state.issuing().is_some());
            // If it takes longer, the caller says what is missing.
            let _ = timeout(LOG_TIMEOUT, is_done).await;
        }
    }

    /// Answers a node that has no certificate yet. Anybody may have sent this.
    pub(crate) async fn admit_applicant(&self, application: &[u8]) -> Vec<u8> {
        let admission = match decode::<Application>(application) {
            Some(application) => self.examine(application).await,
            None => Err(NotChanged::Refused(
                "this member cannot read the application; hint: run the same version on all nodes".to_owned(),
            )),
        };
        encode(&admission.unwrap_or_else(|error| Admission::Refused {
            why: error.to_string(),
            for_now: matches!(error, NotChanged::NotNow(_)),
        }))
    }

    async fn examine(&self, application: Application) -> Result<Admission, NotChanged> {
        let Application {
            secret,
            node,
            places,
            request,
        } = application;
        let state = self.trusting().await?;
        let ours = self.shared.config.replication.max_nodes;
        let digest = digest(secret);
        // Anybody can ask, so nothing is proposed for those who have no token.
        let token = state.tokens().find(|(known, _)| **known == digest);
        let is_valid = |(_, token): &(_, &Token)| places > 0 || token.expires_at > seconds(SystemTime::now());
        let Some((_, token)) = token.filter(is_valid) else {
            return Err(Refusal::NoToken.into());
        };
        if places == 0 {
            let outline = outline(&self.shared, &state).await;
            let outline = outline.map_err(|error| NotChanged::NotNow(error.to_string()))?;
            return Ok(Admission::Outline(
                serde_json::to_string(&outline).expect("plain data"),
                token.node,
            ));
        }
        if places != ours {
            return Err(NotChanged::Refused(format!(
                "[replication] max-nodes is {places} there, and {ours} in the cluster; hint: set it to {ours}"
            )));
        }
        self.decide(Command::Enroll {
            digest,
            node,
            at: seconds(SystemTime::now()),
        })
        .await?;
        let issuing = state.issuing().ok_or_else(|| NotChanged::NotNow(NO_KEY.to_owned()))?;
        let name = PeerName {
            cluster: self.shared.config.cluster.name.clone(),
            node: node.node,
        };
        let certificate = signer(issuing).certify(&name, &request, self.shared.config.cluster.certificate_validity)?;
        tracing::info!(%node, "a new node has got its certificate");
        Ok(Admission::Admitted {
            certificate,
            authorities: self.keys.current().authorities_pem(),
            peers: addresses(&state).into_values().collect(),
        })
    }
}
