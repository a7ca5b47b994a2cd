//! The location of a store.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use derive_more::Display;
use url::Url;

use crate::{Error, path};

#[cfg(test)]
mod tests;

/// The location of a store: `/abs/dir`, `file:///abs/dir`,
/// `s3://bucket/prefix?region=eu-central-1&endpoint=https://host:9000&path-style=true`, `gs://bucket/prefix` or
/// `az://container/prefix?account=name`, where the prefix and the parameters are optional. It never contains a
/// secret: credentials come from the environment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Display)]
pub struct StoreUrl(Place);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Display)]
pub(crate) enum Place {
    #[display("{}", _0.display())]
    Directory(PathBuf),
    Bucket(Bucket),
}

/// The protocol of a bucket's server. As text it is the scheme of the URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::Display, strum::EnumString)]
pub(crate) enum Cloud {
    /// S3, which many other servers support as well.
    #[strum(serialize = "s3")]
    Amazon,
    #[strum(serialize = "gs")]
    Google,
    /// Azure Blob Storage, where a bucket is called a container.
    #[strum(serialize = "az")]
    Azure,
}

/// A bucket, or the part of one whose keys begin with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Bucket {
    pub(crate) cloud: Cloud,
    pub(crate) name: String,
    /// The prefix of all keys, without a `/` at its end; may be empty.
    pub(crate) prefix: String,
    pub(crate) region: Option<String>,
    /// The Azure storage account that has the container.
    pub(crate) account: Option<String>,
    /// The address of a server that is not the cloud's own: `http://` or `https://`, without a `/` at its end.
    pub(crate) endpoint: Option<String>,
    /// Whether the bucket's name is part of the URL's path and not of the host name.
    pub(crate) path_style: Option<bool>,
}

impl StoreUrl {
    pub(crate) fn place(&self) -> &Place {
        &self.0
    }

    /// The store in a folder of this one.
    #[must_use]
    pub fn below(&self, folder: &str) -> StoreUrl {
        StoreUrl(match &self.0 {
            Place::Directory(root) => Place::Directory(root.join(folder)),
            Place::Bucket(bucket) => Place::Bucket(Bucket {
                prefix: format!("{}/{folder}", bucket.prefix).trim_start_matches('/').to_owned(),
                ..bucket.clone()
            }),
        })
    }

    /// The directory, if the store is one.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        match &self.0 {
            Place::Directory(root) => Some(root),
            Place::Bucket(_) => None,
        }
    }
}

impl FromStr for StoreUrl {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        if text.starts_with('/') {
            return Ok(StoreUrl(Place::Directory(PathBuf::from(text))));
        }
        let url = Url::parse(text).map_err(|_| {
            refused("write /abs/dir, file:///abs/dir, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix")
        })?;
        if url.scheme() == "file" {
            let root = url.to_file_path();
            return root
                .map(|root| StoreUrl(Place::Directory(root)))
                .map_err(|()| refused("file: takes an absolute path and no host: file:///abs/dir"));
        }
        let cloud = Cloud::from_str(url.scheme()).map_err(|_| refused("only file:, s3:, gs: and az: are known"))?;
        Bucket::of(cloud, &url).map(|bucket| StoreUrl(Place::Bucket(bucket)))
    }
}

impl Bucket {
    fn of(cloud: Cloud, url: &Url) -> Result<Self, Error> {
        if !url.username().is_empty() || url.password().is_some() {
            return Err(refused(
                "credentials do not belong there; they come from the environment",
            ));
        }
        if url.port().is_some() || url.fragment().is_some() {
            return Err(refused(
                "after :// stands a bucket; another server is named by ?endpoint=https://host:port",
            ));
        }
        let name = url.host_str().unwrap_or_default();
        if path::name_fault(name).is_some() {
            return Err(refused("after :// stands the name of a bucket"));
        }
        let prefix = url.path().trim_matches('/');
        if !prefix.is_empty() && path::fault(prefix).is_some() {
            return Err(refused(
                "the prefix may have letters, digits, '.', '_', '-' and '/' alone",
            ));
        }
        let mut bucket = Bucket {
            cloud,
            name: name.to_owned(),
            prefix: prefix.to_owned(),
            region: None,
            account: None,
            endpoint: None,
            path_style: None,
        };
        for (parameter, value) in url.query_pairs() {
            match (cloud, &*parameter) {
                (_, "endpoint") => bucket.endpoint = Some(endpoint(&value)?),
                (Cloud::Amazon, "region") => bucket.region = Some(name_of(&value, "region")?),
                (Cloud::Amazon, "path-style") => {
                    bucket.path_style = Some(value.parse().map_err(|_| refused("path-style is true or false"))?);
                }
                (Cloud::Azure, "account") => bucket.account = Some(name_of(&value, "account")?),
                (Cloud::Amazon, _) => return Err(refused("the parameters are region, endpoint and path-style")),
                (Cloud::Google, _) => return Err(refused("the parameter is endpoint")),
                (Cloud::Azure, _) => return Err(refused("the parameters are account and endpoint")),
            }
        }
        Ok(bucket)
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.cloud, self.name)?;
        if !self.prefix.is_empty() {
            write!(f, "/{}", self.prefix)?;
        }
        let parameters = [
            ("region", self.region.clone()),
            ("account", self.account.clone()),
            ("endpoint", self.endpoint.clone()),
            ("path-style", self.path_style.map(|on| on.to_string())),
        ];
        let given = parameters
            .iter()
            .filter_map(|(name, value)| Some((name, value.as_ref()?)));
        for (mark, (name, value)) in std::iter::once('?').chain(std::iter::repeat('&')).zip(given) {
            write!(f, "{mark}{name}={value}")?;
        }
        Ok(())
    }
}

fn name_of(text: &str, what: &str) -> Result<String, Error> {
    let is_name = !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    is_name.then(|| text.to_owned()).ok_or(refused(match what {
        "region" => "region has letters, digits and '-' alone",
        _ => "account has letters, digits and '-' alone",
    }))
}

fn endpoint(text: &str) -> Result<String, Error> {
    const EXPECTED: &str = "endpoint is http://host:port or https://host:port";
    let url = Url::parse(text).map_err(|_| refused(EXPECTED))?;
    let is_plain = url.username().is_empty() && url.password().is_none() && !text.contains(['?', '#', '&', '+', '%']);
    let is_http = ["http", "https"].contains(&url.scheme()) && url.has_host();
    (is_plain && is_http)
        .then(|| text.trim_end_matches('/').to_owned())
        .ok_or(refused(EXPECTED))
}

fn refused(reason: &'static str) -> Error {
    Error::Url { reason }
}
