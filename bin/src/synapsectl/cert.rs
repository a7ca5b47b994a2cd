//! `cert`: the cluster's own certificate authority, and its nodes' certificates.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde::Deserialize;
use serde_json::{Value, json};
use synapse_engine_identity::NodeId;
use synapse_engine_transport::cert::{self, Authority, ClusterName, ValidFor};

use crate::api::Reach;
use crate::exit::{Exit, Failure};
use synapse_bin_console::columns::{aligned, row};
use synapse_bin_console::{Output, narrate};

/// How many digits of a fingerprint are shown. That is enough to tell the certificates of a cluster apart.
const DIGITS: usize = 16;

/// Create, list, renew and revoke the certificates for links between nodes
#[derive(Subcommand)]
pub(crate) enum Cert {
    /// Create a cluster's certificate authority (CA): ca.crt, which every node needs, and ca.key, which must stay
    /// secret
    Init {
        /// The output directory; created if it does not exist
        #[arg(long)]
        dir: PathBuf,
        /// The cluster's name
        #[arg(long)]
        cluster: ClusterName,
        /// How long the CA is valid
        #[arg(long, value_name = "TIME", default_value = "3650d")]
        valid: ValidFor,
    },
    /// Issue a node's certificate: node.crt and node.key
    Issue {
        /// The directory of the CA
        #[arg(long)]
        ca_dir: PathBuf,
        /// The output directory; created if it does not exist
        #[arg(long)]
        out_dir: PathBuf,
        /// The node's name
        #[arg(long)]
        node: NodeId,
        /// A further DNS name or IP address; may be repeated
        #[arg(long)]
        san: Vec<String>,
        /// How long the certificate is valid
        #[arg(long, value_name = "TIME", default_value = "730d")]
        valid: ValidFor,
    },
    /// List the cluster's CAs and the certificates of its nodes and endpoints
    List,
    /// Print the CA's certificate, with which applications verify an endpoint: the file for sslrootcert
    Ca,
    /// Give the nodes the key of their CA, so that they renew their certificates and issue those of new nodes
    Adopt {
        /// The directory that `cert init` created
        #[arg(long)]
        ca_dir: PathBuf,
    },
    /// Renew a node's certificate now
    Renew {
        /// The node
        node: String,
    },
    /// Replace the CA without interrupting links. The old CA is trusted until every node and endpoint has a certificate
    /// from the new one
    Rotate,
    /// Revoke a certificate, and close the links that use it. A running node gets a new certificate first. An
    /// endpoint without a server gets none
    Revoke {
        /// A node, an endpoint without a server, or the fingerprint of a certificate: 64 hexadecimal digits
        #[arg(value_name = "NODE|FINGERPRINT")]
        what: String,
    },
}

#[derive(Deserialize)]
struct Certificates {
    authorities: Vec<AuthorityRow>,
    nodes: Vec<NodeRow>,
    /// 0.1.0 lists none.
    #[serde(default)]
    endpoints: Vec<NodeRow>,
    revoked: Vec<String>,
}

#[derive(Deserialize)]
struct Authorities {
    certificates: String,
}

#[derive(Deserialize)]
struct AuthorityRow {
    id: String,
    expires: String,
    waits_for: Vec<String>,
}

#[derive(Deserialize)]
struct NodeRow {
    node: String,
    certificate: Option<String>,
    authority: Option<String>,
    expires: Option<String>,
}

impl Cert {
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        match self {
            Cert::Init { dir, cluster, valid } => {
                cert::init_ca(&dir, &cluster, valid).map_err(|error| failed(&error))?;
                narrate(&format!(
                    "created the certificate authority of {cluster} in {}",
                    dir.display()
                ));
            }
            Cert::Issue {
                ca_dir,
                out_dir,
                node,
                san,
                valid,
            } => {
                cert::issue(&ca_dir, &out_dir, node, &san, valid).map_err(|error| failed(&error))?;
                narrate(&format!("issued the certificate of {node} in {}", out_dir.display()));
            }
            Cert::List => {
                let (certificates, body) = reach.ask::<Option<Certificates>>("/v1/certificates")?;
                output.pass(&body, || match certificates {
                    Some(certificates) => certificates.text(),
                    None => "the members are not agreed yet: each node shows the certificate of its [tls]\n".to_owned(),
                })?;
            }
            Cert::Ca => {
                let (Authorities { certificates }, body) = reach.ask("/v1/certificates/ca")?;
                output.pass(&body, || certificates)?;
            }
            Cert::Adopt { ca_dir } => return change(reach, output, "adopt", &adoption(&ca_dir)?),
            Cert::Renew { node } => return change(reach, output, "renew", &json!({ "node": node })),
            Cert::Rotate => return change(reach, output, "rotate", &json!({})),
            Cert::Revoke { what } => {
                let kind = if what.parse::<NodeId>().is_ok() {
                    "node"
                } else {
                    "certificate"
                };
                return change(reach, output, "revoke", &json!({ kind: what }));
            }
        }
        Ok(Exit::Done)
    }
}

fn adoption(ca_dir: &Path) -> Result<Value, Failure> {
    let Authority { certificate, key } = Authority::read(ca_dir).map_err(|error| failed(&error))?;
    Ok(json!({ "certificate": certificate, "key": key }))
}

/// Changes something, and shows how it is then.
fn change(reach: &Reach, output: Output, what: &str, wanted: &Value) -> anyhow::Result<Exit> {
    let (now, body) = reach.change::<Certificates>(&format!("/v1/certificates/{what}"), wanted)?;
    output.pass(&body, || now.text())?;
    Ok(Exit::Done)
}

impl Certificates {
    fn text(&self) -> String {
        let short = |id: &str| id.get(..DIGITS).unwrap_or(id).to_owned();
        let mut rows = vec![row(["NODE", "CERTIFICATE", "AUTHORITY", "EXPIRES"])];
        let nodes = self.nodes.iter().map(|node| (node.node.clone(), node));
        let endpoints = self.endpoints.iter().map(|it| (format!("{} (endpoint)", it.node), it));
        rows.extend(nodes.chain(endpoints).map(|(name, node)| {
            let id = |id: &Option<String>| id.as_deref().map_or_else(|| "-".to_owned(), short);
            let expires = node.expires.as_deref().unwrap_or("-");
            row([&name, &id(&node.certificate), &id(&node.authority), expires])
        }));
        let mut text = aligned(&rows);
        for authority in &self.authorities {
            let (id, expires) = (short(&authority.id), &authority.expires);
            text += &match authority.waits_for.as_slice() {
                [] => format!("the nodes have the key of authority {id}, which expires on {expires}\n"),
                names => format!(
                    "authority {id} takes over as soon as {} has a certificate signed by it\n",
                    names.join(" and ")
                ),
            };
        }
        if self.authorities.is_empty() {
            text +=
                "the nodes do not have the key of their authority: their certificates expire unless you renew them\n";
        }
        for certificate in &self.revoked {
            text += &format!("{} is revoked\n", short(certificate));
        }
        text
    }
}

/// Existing files are never overwritten: that is refused. All other errors come from the arguments.
fn failed(error: &synapse_engine_transport::Error) -> Failure {
    let exists = matches!(error, synapse_engine_transport::Error::Exists { .. });
    Failure::new(if exists { Exit::Refused } else { Exit::Usage }, error.to_string())
}
