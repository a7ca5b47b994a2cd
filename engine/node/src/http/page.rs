//! The page at `/`. It is one document, and asks for nothing but `/v1/status`.

use std::sync::Arc;

use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY};
use axum::response::{Html, IntoResponse, Response};
use schemars::SchemaGenerator;
use serde_json::{Value, json};

use super::routes::Answer;
use crate::daemon::Daemon;

pub(crate) struct Page;

pub(crate) async fn page(_: Arc<Daemon>) -> Page {
    Page
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        let nonce = format!("{:032x}", rand::random::<u128>());
        let policy = format!(
            "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; img-src data:; base-uri 'none'"
        );
        let document = format!(
            include_str!("../../page/page.html"),
            nonce = nonce,
            style = include_str!("../../page/page.css"),
            script = include_str!("../../page/page.js"),
        );
        (
            [(CONTENT_SECURITY_POLICY, policy.as_str()), (CACHE_CONTROL, "no-store")],
            Html(document),
        )
            .into_response()
    }
}

impl Answer for Page {
    fn describe(_: &mut SchemaGenerator) -> Value {
        json!({ "text/html": {} })
    }
}
