//! SCRAM-SHA-256 (RFC 5802) without the password. A client's proof gives away its key, and that key signs in to the server.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::{digest, hmac};

/// The mechanism's name.
pub(crate) const MECHANISM: &str = "SCRAM-SHA-256";
/// The mechanism's name when it is bound to the TLS channel.
pub(crate) const BOUND: &str = "SCRAM-SHA-256-PLUS";

/// What the server stores of a password.
pub(crate) struct Secret {
    iterations: u32,
    salt: String,
    stored: Vec<u8>,
    server: Vec<u8>,
}

/// `ClientKey` and `ServerKey`. They fit one secret.
#[derive(Clone)]
pub(crate) struct Key {
    client: Vec<u8>,
    server: Vec<u8>,
}

impl Key {
    /// Whether it signs in where this secret is stored.
    #[must_use]
    pub(crate) fn fits(&self, secret: &Secret) -> bool {
        self.server == secret.server
    }
}

fn sign(key: &[u8], text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
}

fn xor(one: &[u8], other: hmac::Tag) -> Vec<u8> {
    one.iter().zip(other.as_ref()).map(|(one, other)| one ^ other).collect()
}

fn nonce() -> String {
    BASE64.encode(rand::random::<[u8; 18]>())
}

impl Secret {
    /// Reads `rolpassword`. `None` for MD5.
    #[must_use]
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (parameters, keys) = text.strip_prefix("SCRAM-SHA-256$")?.split_once('$')?;
        let ((iterations, salt), (stored, server)) = (parameters.split_once(':')?, keys.split_once(':')?);
        Some(Secret {
            iterations: iterations.parse().ok()?,
            salt: salt.to_owned(),
            stored: BASE64.decode(stored).ok()?,
            server: BASE64.decode(server).ok()?,
        })
    }

    /// One that no proof fits. Its salt is the same at each attempt, as that of a real role is.
    #[must_use]
    pub(crate) fn mock(seed: &[u8], role: &str) -> Self {
        Secret {
            iterations: 4096,
            salt: BASE64.encode(&sign(seed, role).as_ref()[..16]),
            stored: rand::random::<[u8; 32]>().into(),
            server: Vec::new(),
        }
    }
}

/// The server's half.
pub(crate) struct Verifying {
    /// What the client is sent.
    pub(crate) challenge: String,
    secret: Secret,
    first: String,
    /// The client's last message, without its proof.
    last: String,
}

impl Verifying {
    /// Takes the client's first message. `end_point` is that of our certificate, if binding was offered.
    #[must_use]
    pub(crate) fn new(secret: Secret, mechanism: &str, first: &str, end_point: Option<&[u8]>) -> Option<Self> {
        let (flag, first) = first.split_once(",,")?;
        let bound = match (mechanism, flag, end_point) {
            (BOUND, "p=tls-server-end-point", Some(end_point)) => end_point,
            // "y" after an offer means that somebody in between has removed the offer.
            (MECHANISM, "n", _) | (MECHANISM, "y", None) => &[],
            _ => return None,
        };
        let nonce = first
            .strip_prefix("n=")?
            .split(',')
            .nth(1)?
            .strip_prefix("r=")?
            .to_owned()
            + &nonce();
        Some(Verifying {
            challenge: format!("r={nonce},s={},i={}", secret.salt, secret.iterations),
            last: format!(
                "c={},r={nonce}",
                BASE64.encode([flag.as_bytes(), b",,", bound].concat())
            ),
            first: first.to_owned(),
            secret,
        })
    }

    /// Checks the client's proof. Returns its key, and our own proof.
    #[must_use]
    pub(crate) fn verify(self, last: &str) -> Option<(Key, String)> {
        let proof = BASE64
            .decode(last.strip_prefix(&self.last)?.strip_prefix(",p=")?)
            .ok()?;
        let (said, Secret { stored, server, .. }) = ([self.first, self.challenge, self.last].join(","), self.secret);
        let signature = sign(&stored, &said);
        let client = xor(&proof, signature);
        // Equal keys give equal signatures, and those are compared in constant time.
        let claimed = hmac::Key::new(hmac::HMAC_SHA256, digest::digest(&digest::SHA256, &client).as_ref());
        hmac::verify(&claimed, said.as_bytes(), signature.as_ref()).ok()?;
        let own = format!("v={}", BASE64.encode(sign(&server, &said)));
        Some((Key { client, server }, own))
    }
}

/// The client's half.
pub(crate) struct Proving {
    pub(crate) first: String,
}

impl Proving {
    pub(crate) fn new() -> Self {
        Proving {
            first: format!("n,,n=,r={}", nonce()),
        }
    }

    /// Our proof, and the one that the server has to give.
    pub(crate) fn answer(&self, key: &Key, challenge: &str) -> Option<(String, String)> {
        let (first, own) = (self.first.strip_prefix("n,,")?, self.first.rsplit(',').next()?);
        let last = format!(
            "c=biws,{}",
            challenge.split(',').next().filter(|nonce| nonce.starts_with(own))?
        );
        let said = [first, challenge, &last].join(",");
        let proof = xor(
            &key.client,
            sign(digest::digest(&digest::SHA256, &key.client).as_ref(), &said),
        );
        Some((
            format!("{last},p={}", BASE64.encode(proof)),
            format!("v={}", BASE64.encode(sign(&key.server, &said))),
        ))
    }
}

#[cfg(test)]
mod tests;
