//! How a new node gets its certificate with a one-time token, on both sides.

use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::{Command, Refusal, State, Token, TokenDigest};
use synapse_engine_context::computing::Computing;
use synapse_engine_context::error::Error;
use synapse_engine_context::outline::Outline;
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
use crate::oids::common_oids;
use crate::removing::{NotChanged, stopping};
use crate::token::{JoinToken, digest};
use crate::vacating;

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
    /// The same for the token that restores a cell, and what that cell has to fit into.
    Vacancy(String, Option<NodeId>, String),
}

/// What a member tells the owner of a token.
#[derive(Clone, Debug)]
pub struct Introduction {
    /// What the cluster's nodes look like.
    pub outline: Outline,
    /// The name that the token is for.
    pub name: Option<NodeId>,
    /// If the token restores a cell: what [`Vacancies`](crate::Vacancies) says.
    pub vacancy: Option<String>,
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
        Admission::Refused { .. } | Admission::Outline(..) | Admission::Vacancy(..) => None,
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

/// Asks a member, and does not use the token up. `None` from members of version 0.1.0.
///
/// # Errors
/// [`NotAdmitted`].
pub async fn fetch_outline(token: &JoinToken, patience: Duration) -> Result<Option<Introduction>, NotAdmitted> {
    let application = Application {
        secret: token.secret(),
        node: "anyone:0".parse().expect("a name and an incarnation"),
        places: 0,
        request: Vec::new(),
    };
    let read = |text: &str, name, vacancy| {
        serde_json::from_str(text).map(|outline| Some(Introduction { outline, name, vacancy }))
    };
    let outline = |answer: Option<&Admission>| match answer {
        Some(Admission::Outline(text, name)) => Some(read(text, *name, None)),
        Some(Admission::Vacancy(text, name, vacancy)) => Some(read(text, *name, Some(vacancy.clone()))),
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

async fn outline(membership: &Membership, state: &State) -> Result<Outline, Error> {
    let shared = &membership.shared;
    let client = sql::connect(shared, "join").await?;
    let is_installed = "SELECT WHERE to_regproc('synapse.job_settings') IS NOT NULL";
    let job_settings = match client.query_opt(is_installed, &[]).await? {
        Some(_) => client.query_one("SELECT synapse.job_settings()", &[]).await?.get(0),
        None => Vec::new(),
    };
    Ok(Outline {
        job_settings,
        low_oids: common_oids(membership).await?.low(),
        has_cells: state.cells().count() > 1,
        computing: Some(Computing::read(&shared.config.postgres.dsn).await?),
        ..Outline::of(&shared.config, &client).await?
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
             run `synapsectl cell restore {own}`, or give up the cell and its shards with `synapsectl node remove {node}`"
            )))
        }
        (None, Some(named)) if has_ended(named) => Err(NotChanged::Refused(format!(
            "the last node of cell {named} was removed, and no cell has that name again; hint: choose another. If it was lost with its shards, bring it back with `synapsectl cell restore {named}`"
        ))),
        (own, named) => Ok(named.or(own.map(|(_, cell)| cell).filter(|cell| !cell.is_main()))),
    }
}

/// A new token, when it expires, and the commands that make it valid.
pub(crate) fn offer(
    membership: &Membership,
    state: &State,
    node: Option<NodeId>,
    valid: Duration,
) -> Result<(JoinToken, SystemTime, Vec<Command>), NotChanged> {
    let issuing = state.issuing().ok_or_else(|| NotChanged::Refused(NO_KEY.to_owned()))?;
    let (now, config) = (SystemTime::now(), &membership.shared.config);
    let mut authorities: Vec<_> = membership.keys.current().authorities().collect();
    authorities.retain(|authority| *authority != issuing.id);
    authorities.insert(0, issuing.id);
    // A lost node may be among the members, so this one is asked first.
    let mut addresses: Vec<String> = addresses(state).into_values().collect();
    let own = own_address(config);
    addresses.sort_by_key(|address| Some(address) != own.as_ref());
    let token = JoinToken::new(config.cluster.name.clone(), addresses, &authorities);
    // The node that restores a cell may enter long after it has used its token.
    let is_over = |(old, token): &(&TokenDigest, &Token)| {
        token.expires_at <= seconds(now) && vacating::cell_of(state, old).is_none()
    };
    let expired = state.tokens().filter(is_over);
    let dropped = expired.map(|(old, _)| Command::DropToken { digest: old.clone() });
    let added = add_token(digest(token.secret()), node, now + valid);
    Ok((token, now + valid, dropped.chain([added]).collect()))
}

fn add_token(digest: TokenDigest, node: Option<NodeId>, expires: SystemTime) -> Command {
    let token = Token {
        node,
        expires_at: seconds(expires),
        used_by: None,
    };
    Command::AddToken { digest, token }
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
            let (mut token, expires, commands) = offer(&self, &state, node, valid)?;
            token.cell = cell;
            self.decide_all(commands).await?;
            Ok((token, expires))
        })
    }

    /// Lets the nodes in that have chosen [secrets](crate::Secret) with these digests, within `valid`.
    ///
    /// # Errors
    /// [`NotChanged`].
    pub fn invite(
        self: Arc<Self>,
        digests: Vec<String>,
        valid: Duration,
    ) -> BoxFuture<'static, Result<(), NotChanged>> {
        Box::pin(async move {
            self.found_alone().await?;
            self.trusting().await?;
            let expires = SystemTime::now() + valid;
            let commands = digests.into_iter().map(|it| add_token(TokenDigest(it), None, expires));
            self.decide_all(commands.collect()).await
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
            let outline = outline(self, &state).await;
            let outline = outline.map_err(|error| NotChanged::NotNow(error.to_string()))?;
            let outline = serde_json::to_string(&outline).expect("plain data");
            let Some(cell) = vacating::cell_of(&state, &digest) else {
                return Ok(Admission::Outline(outline, token.node));
            };
            let vacancies = self.respondents.vacancies.get().and_then(Weak::upgrade);
            let vacancy = vacancies.ok_or_else(stopping)?.describe(cell).await?;
            return Ok(Admission::Vacancy(outline, token.node, vacancy));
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
