//! Makes the client for each cloud. Settings in the URL take precedence over those in the environment.

use std::sync::Arc;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum, S3ConditionalPut};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ObjectStore, RetryConfig};

use super::profile;
use super::wire::{Signer, Wire};
use crate::location::{Bucket, Cloud};
use crate::{Failure, Options};

type Environment = [(String, String)];

pub(super) fn open(
    location: &Bucket,
    options: &Options,
    environment: &Environment,
) -> Result<Arc<dyn ObjectStore>, Failure> {
    Ok(match location.cloud {
        Cloud::Amazon => Arc::new(amazon(location, options, environment)?),
        Cloud::Google => google(location, options, environment)?,
        Cloud::Azure => azure(location, options, environment)?,
    })
}

pub(super) fn amazon(location: &Bucket, options: &Options, environment: &Environment) -> Result<AmazonS3, Failure> {
    let mut builder = AmazonS3Builder::new();
    let of_profile = profile::variables(environment);
    // The environment comes last, and so takes precedence over the profile.
    for (key, value) in settings("AWS_", of_profile.iter().chain(environment)) {
        builder = builder.with_config(key, value);
    }
    if let Some(region) = &location.region {
        builder = builder.with_region(region);
    }
    let of_environment = |key| builder.get_config_value(&key);
    let endpoint = (location.endpoint.clone())
        .or_else(|| of_environment(AmazonS3ConfigKey::S3Endpoint))
        .or_else(|| of_environment(AmazonS3ConfigKey::Endpoint));
    // Amazon's certificates do not cover host names with a bucket that has dots in its name.
    let in_path = location.path_style;
    let in_path = in_path.unwrap_or(endpoint.is_some() || location.name.contains('.'));
    if let Some(mut endpoint) = endpoint {
        if !in_path {
            endpoint = endpoint.replacen("://", &format!("://{}.", location.name), 1);
        }
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
    }
    builder
        .with_bucket_name(&location.name)
        .with_virtual_hosted_style_request(!in_path)
        .with_conditional_put(S3ConditionalPut::ETagMatch)
        // A bucket with Object Lock accepts no object without a checksum.
        .with_checksum_algorithm(Checksum::SHA256)
        .with_http_connector(Wire::new(location.cloud, options, environment)?)
        .with_retry(once())
        .build()
        .map_err(unusable)
}

fn google(location: &Bucket, options: &Options, environment: &Environment) -> Result<Arc<dyn ObjectStore>, Failure> {
    let mut builder = GoogleCloudStorageBuilder::new();
    for (key, value) in settings("GOOGLE_", environment) {
        builder = builder.with_config(key, value);
    }
    if let Some(endpoint) = &location.endpoint {
        builder = builder.with_base_url(endpoint);
    }
    let client = builder
        .with_bucket_name(&location.name)
        // A batch goes to another API, which an endpoint may lack. Its 404 would pass for objects that are gone.
        .with_disable_bulk_delete(true)
        .with_http_connector(Wire::new(location.cloud, options, environment)?)
        .with_retry(once())
        .build();
    Ok(Arc::new(client.map_err(unusable)?))
}

fn azure(location: &Bucket, options: &Options, environment: &Environment) -> Result<Arc<dyn ObjectStore>, Failure> {
    let mut builder = MicrosoftAzureBuilder::new();
    for (key, value) in settings("AZURE_", environment) {
        builder = builder.with_config(key, value);
    }
    // The variables of Azure's own tools.
    let own = [
        ("AZURE_STORAGE_ACCOUNT", AzureConfigKey::AccountName),
        ("AZURE_STORAGE_KEY", AzureConfigKey::AccessKey),
    ];
    for (name, key) in own {
        if let Some(value) = super::variable(environment, name) {
            builder = builder.with_config(key, value);
        }
    }
    if let Some(account) = &location.account {
        builder = builder.with_account(account);
    }
    if let Some(endpoint) = &location.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    let Some(account) = builder.get_config_value(&AzureConfigKey::AccountName) else {
        return Err(Failure::Settings {
            reason: "no account is named\nhint: say ?account=NAME in the URL, or set AZURE_STORAGE_ACCOUNT".to_owned(),
        });
    };
    let wire = Wire::new(location.cloud, options, environment)?;
    let client = builder
        .with_container_name(&location.name)
        .with_http_connector(wire.clone())
        .with_retry(once())
        .build()
        .map_err(unusable)?;
    let credentials = Arc::clone(client.credentials());
    wire.sign_with(Signer { credentials, account });
    Ok(Arc::new(client))
}

/// The variables with this prefix that a client knows. Others are ignored, because
/// other programs use the same prefix.
fn settings<'a, K: std::str::FromStr>(
    prefix: &'static str,
    environment: impl IntoIterator<Item = &'a (String, String)>,
) -> impl Iterator<Item = (K, &'a str)> {
    let ours = environment
        .into_iter()
        .filter(move |(name, _)| name.starts_with(prefix));
    ours.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value.as_str())))
}

/// Turns off the retries of `object_store`, because [`Wire`] does them.
fn once() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn unusable(error: object_store::Error) -> Failure {
    Failure::Settings {
        reason: error.to_string(),
    }
}
