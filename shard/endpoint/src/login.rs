//! Signs a client in, by the server's `pg_hba.conf` and with the secret that the server has.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::json;
use synapse_engine_audit::{Act, Outcome};
use synapse_engine_context::config::access::{CONSOLE, Hba, Login as Proof, Rule};
use synapse_engine_context::config::endpoint::Auth;
use synapse_engine_identity::CellName;
use synapse_shard_control::{Admission, Answer, Applicant, Channel, NodeRequest, Report, Role};
use synapse_shard_relay::Problem;
use synapse_shard_relay::wire::{FromClient, FromServer, text};
use synapse_wal_retry::poll;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::clients::{Client, Who};
use crate::node_pools::Access;
use crate::pool::scram::{BOUND, Key, MECHANISM, Secret, Verifying};
use crate::pool::{Error, read_message, write_all, write_message};
use crate::session::Session;
use crate::startup::{Arrival, Startup, arrive};
use crate::user::User;
use crate::{Endpoint, agent, console, hba, lock, other_database, proxy};

/// How long a client may take for each half of its login.
const LOGIN_MAX: Duration = Duration::from_secs(15);
/// A failover is over within so many times `failover-after`. After that a new client had better try its next host.
const FAILOVER: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_millis(100);

struct Login<'a> {
    endpoint: &'a Arc<Endpoint>,
    arrival: Arrival,
    address: SocketAddr,
}

/// Where a client goes that has proven who it is.
enum Admitted {
    /// The endpoint has answered it by itself, and it has left.
    Console,
    Cluster(Arc<User>),
    /// To another database, or to a change feed.
    OtherDatabase(Option<Key>),
}

/// Returns the session of a client that has signed in to the cluster's database.
pub(crate) async fn admit(
    endpoint: Arc<Endpoint>,
    mut socket: TcpStream,
    mut address: SocketAddr,
    port: Access,
    max: usize,
) -> io::Result<Option<Box<Session>>> {
    if endpoint
        .config()
        .proxy_from
        .iter()
        .any(|network| network.contains(address.ip()))
    {
        let client = timeout(LOGIN_MAX, proxy::client_of(&mut socket)).await?.inspect_err(|error| {
            if error.kind() == io::ErrorKind::InvalidData {
                endpoint.note_refusal(format!("the endpoint has refused {address}: {error}; hint: turn that on in the load balancer, or see [endpoint] proxy-from"));
            }
        });
        address = client?.unwrap_or(address);
    }
    let Some((arrival, startup)) = timeout(LOGIN_MAX, arrive(&endpoint, socket)).await?? else {
        return Ok(None);
    };
    let mut login = Login {
        endpoint: &endpoint,
        arrival,
        address,
    };
    let attempt = startup.as_ref().ok().map(|startup| login.attempt(startup));
    match login.enter(startup, port, max).await {
        Ok(None) => Ok(None),
        Ok(Some((client, user, startup))) => {
            let mut key = Vec::new();
            client.put_key(&mut key);
            let mut session = Session::new(Arc::clone(&endpoint), login.arrival.socket, client, user, startup);
            write_all(&mut session.socket, &key).await.map(|()| Some(session))
        }
        Err(Error::Io(error)) => Err(error),
        Err(Error::Refused(problem)) => {
            tracing::info!(%address, why = problem.message, "the endpoint has refused a client");
            endpoint.metrics.refused.add(1);
            if let Some(mut attempt) = attempt {
                attempt.detail["why"] = problem.message.as_str().into();
                endpoint.cluster.audit.note_refusal(attempt);
            }
            login
                .say(FromServer::Error, &[&problem.body("FATAL")])
                .await
                .map(|()| None)
        }
    }
}

impl Login<'_> {
    async fn say(&mut self, tag: FromServer, parts: &[&[u8]]) -> io::Result<()> {
        write_message(&mut self.arrival.socket, tag, parts).await
    }

    /// The audit entry of this login, if it is refused.
    fn attempt(&self, startup: &Startup) -> Act {
        Act {
            who: format!("role:{}", startup.role),
            from: Some(self.address.to_string()),
            what: "login".to_owned(),
            detail: json!({ "database": startup.database }),
            outcome: Outcome::Refused,
        }
    }

    async fn enter(
        &mut self,
        startup: Result<Startup, Problem>,
        port: Access,
        max: usize,
    ) -> Result<Option<(Arc<Client>, Arc<User>, Startup)>, Error> {
        let (endpoint, startup) = (self.endpoint, startup?);
        let application = startup.settings.get("application_name").unwrap_or_default();
        let who = Who {
            role: startup.role.as_str().into(),
            application: String::from_utf8_lossy(application).into_owned(),
            address: self.address,
            port,
        };
        let add = |who| {
            let full = Problem::new("53300", format!("the endpoint has {max} clients already"));
            endpoint
                .clients
                .add(who, max)
                .ok_or_else(|| full.hint("Raise [endpoint] max-clients."))
        };
        match self.check(&startup, &who).await? {
            Admitted::Console => Ok(None),
            Admitted::Cluster(user) => Ok(Some((add(who)?, user, startup))),
            Admitted::OtherDatabase(key) => {
                let client = add(who)?;
                let ended = Box::pin(other_database::run(
                    endpoint,
                    &mut self.arrival.socket,
                    &client,
                    (startup, key),
                ))
                .await;
                endpoint.clients.remove(&client);
                ended.map(|()| None)
            }
        }
    }

    /// What the rules ask of this client, once it has shown all but a password, and what `pg_hba.conf` is to be asked.
    fn rule(&self, startup: &Startup) -> Result<(Proof, Option<Applicant>), Problem> {
        let (config, Startup { role, database, .. }) = (self.endpoint.config(), startup);
        if config.require_tls && self.arrival.tls.is_none() {
            return Err(Problem::new("28000", "the endpoint requires TLS").hint("Connect with sslmode=verify-full."));
        }
        let (address, hint) = (
            self.address.ip().to_canonical(),
            "See [[endpoint.rules]] in the configuration of this endpoint.",
        );
        let (proof, hba) = Rule::of(&config.rules, address, role, database);
        let applicant = (hba == Hba::Applies).then(|| Applicant {
            role: role.clone(),
            database: Some(database.clone()).filter(|it| !CONSOLE.contains(&it.as_str())),
            address: Some(address).filter(|it| !it.is_loopback() || self.endpoint.cluster.own.is_some()),
            channel: self.arrival.channel.clone(),
        });
        match proof {
            Proof::Reject => {
                let what = format!(
                    "no rule of the endpoint admits host \"{address}\", user \"{role}\", database \"{database}\""
                );
                Err(Problem::new("28000", what).hint(hint))
            }
            Proof::Certificate | Proof::Both if self.arrival.channel != Channel::Certified(Some(role.clone())) => {
                let what = format!("certificate authentication failed for user \"{role}\"");
                Err(Problem::new("28000", what)
                    .hint("Connect with sslcert and sslkey of a certificate whose common name is the role."))
            }
            Proof::Password | Proof::Certificate | Proof::Both => Ok((proof, applicant)),
        }
    }

    async fn check(&mut self, startup: &Startup, who: &Who) -> Result<Admitted, Error> {
        let (endpoint, name, port) = (self.endpoint, &startup.role, who.port);
        let (config, is_console) = (endpoint.config(), CONSOLE.contains(&startup.database.as_str()));
        let records = startup.settings.get("synapse.audit").is_some();
        write_all(&mut self.arrival.socket, &startup.negotiation).await?;
        let (proof, applicant) = self.rule(startup)?;
        // With this SQLSTATE, before the password, libpq goes on to its next host.
        let not_now = |why: &str| {
            Problem::new("57P03", why)
                .hint("Use another endpoint. /readyz of this one and `synapsectl writer show` say more.")
        };
        if endpoint.leaving.load(Ordering::Relaxed) && !is_console {
            return Err(not_now("this endpoint is drained, or stops").into());
        }
        let cell = startup.cell.unwrap_or_default();
        if !cell.is_main() && !lock(&endpoint.cells).has(cell) {
            return Err(not_now(&format!("this endpoint knows no cell {cell}")).into());
        }
        let port = (!is_console && !records).then_some(port);
        let look = || look_up(endpoint, startup.cell, (name, applicant.as_ref()), port);
        let limit = config.wait_timeout.min(config.failover_after * FAILOVER);
        let found = timeout(limit, poll("a node that takes logins", RETRY_DELAY, look)).await;
        let (report, role, admission) = found
            .ok()
            .flatten()
            .ok_or_else(|| not_now("this endpoint reaches no node that can serve it"))?;
        if report.imports.0 && !is_console {
            let closed = Problem::new("57P03", "the database is being imported");
            return Err(closed
                .hint("Use the old server until `synapsectl import switch`.")
                .into());
        }
        let database = &report.database;
        let key = match needs_password(admission, config.auth, proof)? {
            true => Some(self.verify_in_time(name, role.as_ref()).await?),
            false => None,
        };
        // The server knows who may use its other databases.
        let is_other = !is_console && startup.database != *database;
        startup.require_feed_of(database)?;
        let role = role.map(|role| Role {
            may_connect: role.may_connect || is_other,
            ..role
        });
        let role = permitted(name, role, database)?;
        if role.superuser && !config.superusers && !self.address.ip().to_canonical().is_loopback() {
            return Err(
                Problem::new("28000", "superusers cannot use the endpoint from another machine")
                    .hint("Use another role, or set [endpoint] superusers = true.")
                    .into(),
            );
        }
        self.say(FromServer::Authentication, &[&[0; 4]]).await?;
        let client = self.attempt(startup);
        match (is_other || startup.replicates, is_console, records) {
            (true, ..) => return Ok(Admitted::OtherDatabase(key)),
            (false, true, _) => {
                console::run(endpoint, &mut self.arrival.socket, (who, &role), client, database).await?
            }
            (false, false, true) => agent::run(&endpoint.cluster.audit, &mut self.arrival.socket, client).await?,
            (false, false, false) => return Ok(Admitted::Cluster(endpoint.signed_in(name, role, report.origin, key))),
        }
        Ok(Admitted::Console)
    }

    async fn verify_in_time(&mut self, name: &str, role: Option<&Role>) -> Result<Key, Error> {
        let verified = timeout(LOGIN_MAX, self.verify(name, role)).await;
        verified.map_err(io::Error::from)?
    }

    async fn verify(&mut self, name: &str, role: Option<&Role>) -> Result<Key, Error> {
        let secret = role
            .and_then(|role| Secret::parse(role.secret.as_ref()?))
            .unwrap_or_else(|| {
                let why = match role.map(|role| &role.secret) {
                    None => "it does not exist",
                    Some(None) => "it has no password, or one that has expired",
                    Some(Some(_)) => {
                        "its password is stored as MD5; hint: set it again, with password_encryption = scram-sha-256"
                    }
                };
                tracing::info!(role = name, why, "a role cannot sign in");
                Secret::mock(&self.endpoint.seed, name)
            });
        let end_point = self.arrival.tls.as_ref().and_then(|tls| tls.end_point.clone());
        let offer = if end_point.is_some() {
            format!("{BOUND}\0{MECHANISM}\0\0")
        } else {
            format!("{MECHANISM}\0\0")
        };
        let failed = || Problem::new("28P01", format!("password authentication failed for user \"{name}\""));
        self.say(FromServer::Authentication, &[&[0, 0, 0, 10], offer.as_bytes()])
            .await?;
        let (_, first) = read_message::<FromClient>(&mut self.arrival.socket).await?;
        let (mechanism, first) = text(&first);
        let [mechanism, first] = [mechanism, first.get(4..).unwrap_or_default()].map(String::from_utf8_lossy);
        let verifying = Verifying::new(secret, &mechanism, &first, end_point.as_deref()).ok_or_else(failed)?;
        self.say(
            FromServer::Authentication,
            &[&[0, 0, 0, 11], verifying.challenge.as_bytes()],
        )
        .await?;
        let (_, last) = read_message::<FromClient>(&mut self.arrival.socket).await?;
        let (key, proof) = verifying.verify(&String::from_utf8_lossy(&last)).ok_or_else(failed)?;
        self.say(FromServer::Authentication, &[&[0, 0, 0, 12], proof.as_bytes()])
            .await?;
        Ok(key)
    }
}

/// A client has to show all that `pg_hba.conf` and the endpoint ask for.
fn needs_password(admission: Admission, auth: Auth, proof: Proof) -> Result<bool, Problem> {
    match admission {
        Admission::Refused { why, hint } => Err(Problem::new("28000", why).hint(&hint)),
        Admission::WithPassword => Ok(true),
        Admission::Granted => Ok(auth == Auth::Scram && proof != Proof::Certificate),
    }
}

/// The role, if it may use the database.
pub(crate) fn permitted(name: &str, role: Option<Role>, database: &str) -> Result<Role, Problem> {
    match role.filter(|role| role.may_log_in) {
        None => Err(Problem::new(
            "28000",
            format!("role \"{name}\" is not permitted to log in"),
        )),
        Some(role) if role.may_connect => Ok(role),
        Some(_) => Err(
            Problem::new("42501", format!("permission denied for database \"{database}\""))
                .detail("User does not have CONNECT privilege."),
        ),
    }
}

/// The role, the node that has told of it, and the verdict of `pg_hba.conf`, if `port` has a node.
/// Nothing is cached, so a changed password counts at once.
/// All clients of an endpoint ask the same cell, so a role is the same for them. Only while that has no node does a client's own
/// cell answer.
async fn look_up(
    endpoint: &Endpoint,
    own: Option<CellName>,
    (name, applicant): (&str, Option<&Applicant>),
    port: Option<Access>,
) -> Option<(Arc<Report>, Option<Role>, Admission)> {
    let (contact, report, with_rules) = {
        let mut cells = lock(&endpoint.cells);
        let (any, own_answers) = (cells.near.unwrap_or(cells.any), cells.is_main_away());
        let is_ready = cells.paused || port.is_none_or(|port| cells.serves(own.unwrap_or(any), port));
        let is_ready = is_ready || cells.of(any).hands_over();
        let informant = cells.of(any).informant();
        let informant = informant.or_else(|| cells.of(own.filter(|_| own_answers)?).informant());
        let (contact, report) = informant.filter(|_| is_ready)?;
        let with_rules = hba::nodes_to_ask(&mut cells, report.cell.0, own);
        (contact, report, with_rules)
    };
    let (limit, question) = (endpoint.config().failover_after * 2, NodeRequest::Role(name.to_owned()));
    let admission = async {
        match applicant {
            Some(applicant) => hba::ask(&with_rules, applicant, limit).await,
            None => Some(Admission::Granted),
        }
    };
    let (Some(Answer::Role(role)), admission) = tokio::join!(contact.ask_within(limit, question), admission) else {
        return None;
    };
    Some((report, role, admission?))
}
