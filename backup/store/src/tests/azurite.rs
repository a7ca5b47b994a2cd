//! Runs Azurite, Microsoft's emulator of Azure Blob Storage, as a process of its own.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};

use crate::{Options, Store};

const ACCOUNT: &str = "tester";
const KEY: &str = "aHVudGVyMg==";

/// The running emulator. It is stopped when this value is dropped.
pub(super) struct Azurite {
    process: Child,
    url: String,
}

impl Azurite {
    pub(super) async fn start() -> Azurite {
        let program =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.servers/azurite/node_modules/.bin/azurite-blob");
        let mut process = Command::new(program)
            .args([
                "--inMemoryPersistence",
                "--disableTelemetry",
                "--skipApiVersionCheck",
                "--silent",
            ])
            .args(["--blobHost", "127.0.0.1", "--blobPort", "0"])
            .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{KEY}"))
            .stdout(Stdio::piped())
            .spawn()
            .expect("`.ci/prerequisites test` installs Azurite");
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let address = lines.find_map(|line| Some(line.ok()?.split_once("listens on ")?.1.to_owned()));
        let url = format!("{}/{ACCOUNT}", address.expect("it says where it listens"));
        // Azurite exits when its output is not read.
        std::thread::spawn(move || lines.for_each(drop));
        let azurite = Azurite { process, url };
        azurite.make_container().await;
        azurite
    }

    async fn make_container(&self) {
        let url = format!("{}/archive?restype=container", self.url);
        let mut request = http::Request::put(&url).header("content-length", "0").body(()).unwrap();
        let credential = AzureCredential::AccessKey(AzureAccessKey::try_new(KEY).unwrap());
        let (parts, ()) = std::mem::replace(&mut request, http::Request::new(())).into_parts();
        let mut request = http::Request::from_parts(parts, object_store::client::HttpRequestBody::empty());
        AzureAuthorizer::new(&credential, ACCOUNT)
            .try_authorize(&mut request)
            .unwrap();
        // `reqwest` needs a crypto provider for the whole process.
        #[expect(deprecated, reason = "as the store")]
        drop(rustls::crypto::ring::default_provider().install_default());
        let response = reqwest::Client::new()
            .put(&url)
            .headers(request.headers().clone())
            .send()
            .await;
        assert!(response.unwrap().status().is_success());
    }

    /// Opens a store in an empty part of the container.
    pub(super) async fn open(&self, prefix: &str) -> Store {
        let url = format!("az://archive/{prefix}?account={ACCOUNT}&endpoint={}", self.url);
        let environment = [("AZURE_STORAGE_KEY".to_owned(), KEY.to_owned())];
        Store::open_in(&url.parse().unwrap(), Options::default(), &environment)
            .await
            .unwrap()
    }
}

impl Drop for Azurite {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}
