//! How a node gets its first certificate: with files of the operator, from the members of its cluster, or by beginning a
//! cluster.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use synapse_engine_context::config::{Config, TlsSection};
use synapse_engine_context::error::Error;
use synapse_engine_context::outline::Database;
use synapse_engine_context::sql;
use synapse_engine_context::state::State;
use synapse_engine_membership::{Introduction, JoinToken, Newcomer, fetch_certificate, fetch_outline, own_address};
use synapse_engine_setup::Finding;
use synapse_engine_transport::cert::{Authority, Issued};
use synapse_engine_transport::{Keys, PeerName, TlsFiles};

/// How long a new node looks for a member that answers.
pub(crate) const MEMBER_TIMEOUT: Duration = Duration::from_secs(60);
/// Why a token is not for `synapsed join`.
pub const ONLY_RESTORES: &str = "this token brings a lost cell back; hint: give it to `synapsed restore`";
const IS_RESTORED: &str = "SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'synapse_restored'";

/// Where the certificate is that the cluster has issued.
pub(crate) fn issued(config: &Config) -> Issued {
    Issued::at(config.node.data_dir.join("certificates"))
}

fn name(config: &Config) -> PeerName {
    PeerName {
        cluster: config.cluster.name.clone(),
        node: config.node.name,
    }
}

/// Reads this node's certificate, and checks that it is of this node. If the configuration names no peers, those are added
/// that the node has got with its certificate.
pub(crate) fn load(config: &mut Config) -> Result<Keys, Error> {
    let issued = issued(config);
    if config.cluster.join.is_empty() {
        let own = own_address(config);
        config.cluster.join = issued.peers()?;
        // A node that takes the place of a lost one may have its address.
        config.cluster.join.retain(|peer| Some(peer) != own.as_ref());
    }
    load_keys(config.tls.clone(), issued, &name(config))
}

/// What keeps a node from starting with the certificate that it has. One that has none yet is not asked for it.
#[must_use]
pub fn certificate_finding(config: &Config) -> Option<Finding> {
    let is_there = (config.tls.as_ref()).map_or_else(|| issued(config).exists(), |tls| tls.certificate.exists());
    let error = is_there.then(|| load_keys(config.tls.clone(), issued(config), &name(config)).err())??;
    // This may run as another user than the daemon does.
    let is_unread = matches!(error, Error::Link(synapse_engine_transport::Error::File { .. }));
    let finding = if is_unread { Finding::warning } else { Finding::unmet };
    Some(finding(format!("this node's certificate cannot be loaded: {error}")))
}

/// Those of `[tls]`, or else the issued ones. They have to be of `name`.
pub(crate) fn load_keys(tls: Option<TlsSection>, issued: Issued, name: &PeerName) -> Result<Keys, Error> {
    let files = tls.map(|tls| TlsFiles {
        ca: tls.ca,
        certificate: tls.certificate,
        key: tls.key,
    });
    let keys = Keys::load(files, issued)?;
    keys.speak_for(name)?;
    Ok(keys)
}

/// Begins a cluster of which this node is the only member.
///
/// # Errors
/// [`Error::Refused`] if the node belongs to a cluster already.
pub fn begin_cluster(config: &Config) -> Result<(), Error> {
    refuse_known(config)?;
    if !config.node.cell.is_main() {
        return Err(Error::Refused(
            "a cluster begins with the cell main; hint: leave [node] cell out".to_owned(),
        ));
    }
    if let Some(peer) = config.cluster.join.first() {
        return Err(Error::Refused(format!(
            "[cluster] join names {peer}, and a new cluster has no other members; hint: leave it out, and add the others with `synapsectl node add`"
        )));
    }
    let authority = Authority::new(&config.cluster.name, config.cluster.authority_validity)?;
    Ok(issued(config).begin(&name(config), &authority, config.cluster.certificate_validity)?)
}

/// Issues this node's certificate by the authority in `ca_dir`. The members keep that authority, and renew their
/// certificates with it.
///
/// # Errors
/// [`Error::Refused`] if the authority is another cluster's, or if the node belongs to a cluster already.
pub fn issue_identity(config: &Config, ca_dir: &Path) -> Result<(), Error> {
    let authority = Authority::read(ca_dir)?;
    let (_, cluster) = authority.identify()?;
    if cluster != config.cluster.name {
        return Err(Error::Refused(format!(
            "{} holds the authority of the cluster {cluster}; hint: set [cluster] name = \"{cluster}\"",
            ca_dir.display()
        )));
    }
    refuse_known(config)?;
    Ok(issued(config).begin(&name(config), &authority, config.cluster.certificate_validity)?)
}

/// Fetches the certificate of a new node from a member of the cluster. It may be repeated after an interruption.
///
/// # Errors
/// [`Error::Refused`] if the token is not for this node, or if the node belongs to a cluster already.
pub async fn fetch_identity(config: &Config, token: &JoinToken) -> Result<(), Error> {
    if token.cluster != config.cluster.name {
        return Err(Error::Refused(format!(
            "the token is for the cluster {}; hint: set [cluster] name = \"{}\"",
            token.cluster, token.cluster
        )));
    }
    if config.tls.is_none() && issued(config).exists() {
        let keys = Keys::load(None, issued(config))?;
        let pins = token.authorities();
        if keys.current().authorities().any(|trusted| pins.contains(&trusted)) {
            tracing::info!("this node has its certificate already");
            return Ok(());
        }
    }
    refuse_known(config)?;
    if let Some(cell) = token.cell.filter(|cell| *cell != config.node.cell) {
        return Err(Error::Refused(format!(
            "the token is for the cell {cell}; hint: set [node] cell = \"{cell}\""
        )));
    }
    refuse_server(config, token).await?;
    let state = State::load_or_begin(config)?;
    let newcomer = Newcomer {
        node: state.origin(),
        places: config.replication.max_nodes,
    };
    let fetched = fetch_certificate(token, newcomer, &issued(config), MEMBER_TIMEOUT).await;
    fetched.map_err(|error| Error::Refused(error.to_string()))
}

/// What a member tells the owner of this token. `None` from one of version 0.1.0.
///
/// # Errors
/// [`Error::Refused`] if no member takes the token.
pub async fn outline(token: &JoinToken) -> Result<Option<Introduction>, Error> {
    let fetched = fetch_outline(token, MEMBER_TIMEOUT).await;
    fetched.map_err(|error| Error::Refused(error.to_string()))
}

async fn refuse_server(config: &Config, token: &JoinToken) -> Result<(), Error> {
    let (dsn, Some(Introduction { outline, vacancy, .. })) = (&config.postgres.dsn, outline(token).await?) else {
        return Ok(());
    };
    if vacancy.is_some()
        && sql::open(dsn, "join")
            .await?
            .query_opt(IS_RESTORED, &[])
            .await?
            .is_none()
    {
        return Err(Error::Refused(ONLY_RESTORES.to_owned()));
    }
    // A service manager may start the server later.
    match async { Database::read(&sql::open(dsn, "join").await?, dsn.database()).await }.await {
        Ok(own) => own
            .and_then(|it| it.misfit(&outline.database))
            .map_or(Ok(()), |why| Err(Error::Refused(why))),
        Err(error) => {
            tracing::warn!(%error, "cannot compare the collation of the database with that of the cluster");
            Ok(())
        }
    }
}

/// Whether the cluster has given this node its certificate.
#[must_use]
pub fn has_identity(config: &Config) -> bool {
    issued(config).exists()
}

/// A node that has a certificate belongs to a cluster.
fn refuse_known(config: &Config) -> Result<(), Error> {
    let dir: &Path = &config.node.data_dir;
    if config.tls.is_some() {
        return Err(Error::Refused(
            "the configuration names a certificate in [tls]; hint: leave [tls] out, and the cluster issues one"
                .to_owned(),
        ));
    }
    if issued(config).exists() {
        return Err(Error::Refused(format!(
            "{} belongs to a cluster already; hint: start the node with `synapsed --config FILE`. If it is to leave that cluster, give it a new data directory",
            dir.display()
        )));
    }
    let owned = dir
        .ancestors()
        .find_map(|path| Some((path, path.metadata().ok()?.uid())));
    if let Some((path, _)) = owned.filter(|(_, owner)| *owner != 0 && rustix::process::geteuid().is_root()) {
        return Err(Error::Refused(format!(
            "{} belongs to another user, who could not read what root writes there; hint: run this as the daemon's user: runuser -u synapse -- synapsed … --no-start",
            path.display()
        )));
    }
    std::fs::create_dir_all(dir).map_err(Error::file("create", dir))
}
