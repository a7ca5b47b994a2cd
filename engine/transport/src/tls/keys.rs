use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use synapse_engine_identity::Fingerprint;
use tokio::sync::watch;

use super::material::{Credentials, TlsMaterial, unusable};
use crate::cert::{Issued, PeerName};
use crate::{Error, Result};

/// The PEM files that an operator gives a node.
#[derive(Clone, Debug)]
pub struct TlsFiles {
    /// The cluster's authority. Of several, each is trusted.
    pub ca: PathBuf,
    /// This node's certificate, followed by any intermediate ones.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
}

/// What the members of a cluster have agreed on about certificates.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Trust {
    /// Authorities that are trusted besides those of the files, as PEM.
    pub authorities: Vec<String>,
    /// The authorities that are not trusted any more, whatever the files say.
    pub retired: BTreeSet<Fingerprint>,
    /// The certificates that are not accepted any more.
    pub revoked: BTreeSet<Fingerprint>,
    /// The certificates that members show, or have shown before. Links that were made with them go on when their authority
    /// is retired.
    pub known: BTreeSet<Fingerprint>,
    /// The certificates that were renewed lately, each with the one that has taken its place.
    pub renewed: BTreeMap<Fingerprint, Fingerprint>,
}

/// A node's keys, which can change while it runs. New links use the new ones. Existing links go on, unless the certificate
/// of the peer is not accepted any more.
#[derive(Debug)]
pub struct Keys {
    files: Option<TlsFiles>,
    issued: Issued,
    trust: Mutex<Arc<Trust>>,
    current: watch::Sender<Arc<TlsMaterial>>,
    /// Why the files could not be read the last time.
    failure: Mutex<Option<String>>,
    /// The certificate of this node that a peer has called revoked.
    called_revoked: watch::Sender<Option<Fingerprint>>,
}

impl Keys {
    /// Reads the files for the first time. The certificate that the cluster has issued goes before that of `files`.
    ///
    /// # Errors
    /// Those of [`TlsMaterial::load`].
    pub fn load(files: Option<TlsFiles>, issued: Issued) -> Result<Self> {
        let trust = Arc::new(Trust::default());
        let current = watch::Sender::new(Arc::new(TlsMaterial::load(files.as_ref(), &issued, &trust)?));
        Ok(Keys {
            files,
            issued,
            trust: Mutex::new(trust),
            current,
            failure: Mutex::new(None),
            called_revoked: watch::Sender::new(None),
        })
    }

    /// Where the certificate is kept that the cluster issues.
    #[must_use]
    pub const fn issued(&self) -> &Issued {
        &self.issued
    }

    /// Fails unless this node's certificate has the name `name`.
    ///
    /// # Errors
    /// [`Error::Certificate`] with the name that it has.
    pub fn speak_for(&self, name: &PeerName) -> Result<()> {
        let current = self.current();
        if current.name() == name {
            return Ok(());
        }
        let reason = format!("it is of {}, but this node is {name}", current.name());
        Err(unusable(current.source(), reason))
    }

    /// Reloads the files.
    ///
    /// # Errors
    /// Those of [`TlsMaterial::load`], and [`Error::Certificate`] when the new certificate has another name. The old
    /// keys stay in use then.
    pub fn reload(&self) -> Result<()> {
        let trust = self.trust.lock().unwrap_or_else(PoisonError::into_inner);
        let reloaded = self.rebuild(&trust);
        *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = reloaded.as_ref().err().map(Error::to_string);
        reloaded
    }

    /// For the status: the last [`reload`](Keys::reload) has failed, and so would the next start.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        let failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        let hint = "hint: mend the files, and send the daemon SIGHUP";
        Some(format!(
            "the node goes on with its old certificate, and cannot start again: {}; {hint}",
            failure.as_ref()?
        ))
    }

    /// Follows what the members have agreed on.
    ///
    /// # Errors
    /// Those of [`reload`](Keys::reload).
    pub fn follow(&self, trust: Trust) -> Result<()> {
        let mut before = self.trust.lock().unwrap_or_else(PoisonError::into_inner);
        if **before == trust {
            return Ok(());
        }
        self.issued.trust(&trust)?;
        let trust = Arc::new(trust);
        self.rebuild(&trust)?;
        *before = trust;
        Ok(())
    }

    fn rebuild(&self, trust: &Arc<Trust>) -> Result<()> {
        let new = TlsMaterial::load(self.files.as_ref(), &self.issued, trust)?;
        let current = self.current();
        if new.name() != current.name() {
            let reason = format!("it is {}, not {}", new.name(), current.name());
            return Err(unusable(new.source(), reason));
        }
        self.current.send_replace(Arc::new(new));
        Ok(())
    }

    /// The keys for the next connection.
    #[must_use]
    pub fn current(&self) -> Arc<TlsMaterial> {
        Arc::clone(&self.current.borrow())
    }

    /// The keys, now and whenever they change.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<TlsMaterial>> {
        self.current.subscribe()
    }

    /// Ends when a connection that was made with these credentials has to end. A connection can outlast many renewals,
    /// and the members remember only the last ones. So it remembers them itself, and shares their fate.
    pub(crate) fn until_rejected(&self, shown: Credentials) -> impl Future<Output = ()> + use<> {
        let (mut keys, mut lineage) = (self.watch(), BTreeSet::from([shown.certificate]));
        async move {
            let is_rejected = |keys: &Arc<TlsMaterial>| {
                keys.add_renewals(&mut lineage);
                keys.rejects(shown.authority, &lineage)
            };
            drop(keys.wait_for(is_rejected).await);
        }
    }

    /// The certificate of this node that a peer has called revoked.
    #[must_use]
    pub fn called_revoked(&self) -> watch::Receiver<Option<Fingerprint>> {
        self.called_revoked.subscribe()
    }

    /// Notes whether a peer has refused this node because its certificate is revoked.
    pub(crate) fn note(&self, error: &Error) {
        let revoked = rustls::AlertDescription::CertificateRevoked;
        if matches!(error, Error::Tls(rustls::Error::AlertReceived(alert)) if *alert == revoked) {
            let shown = self.current().shown().certificate;
            self.called_revoked.send_replace(Some(shown));
        }
    }
}
