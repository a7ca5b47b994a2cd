//! Routes, and the document in OpenAPI that is made from them. What a handler takes and gives is read off its type.

use std::sync::Arc;

use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{self, MethodRouter};
use axum::{Extension, Json};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::failure::{Body, Failure};
use crate::daemon::Daemon;

/// What is served under one path.
pub(super) struct Route {
    pub(super) path: &'static str,
    /// Whether it changes something. Then it is a POST, and needs the token.
    pub(super) changes: bool,
    pub(super) serves: MethodRouter<Arc<Daemon>>,
    what: &'static str,
    /// Each with its type and what it means.
    parameters: Vec<(&'static str, &'static str, &'static str)>,
    takes: Option<Describe>,
    gives: Describe,
    fails: Describe,
    lines: bool,
}

/// Describes a body, by its media type.
type Describe = fn(&mut SchemaGenerator) -> Value;

fn as_json<T: JsonSchema>(schemas: &mut SchemaGenerator) -> Value {
    json!({ "application/json": { "schema": schemas.subschema_for::<T>() } })
}

/// What a handler gives.
pub(super) trait Answer: IntoResponse {
    fn describe(schemas: &mut SchemaGenerator) -> Value;

    /// With any status but 200.
    fn describe_others(schemas: &mut SchemaGenerator) -> Value {
        as_json::<Body>(schemas)
    }
}

impl<T: JsonSchema> Answer for Json<T>
where
    Json<T>: IntoResponse,
{
    fn describe(schemas: &mut SchemaGenerator) -> Value {
        as_json::<T>(schemas)
    }
}

/// It says the same in other words, whatever the status.
impl<T: Answer> Answer for (StatusCode, T) {
    fn describe(schemas: &mut SchemaGenerator) -> Value {
        T::describe(schemas)
    }

    fn describe_others(schemas: &mut SchemaGenerator) -> Value {
        T::describe(schemas)
    }
}

impl<T: Answer> Answer for Result<T, Failure> {
    fn describe(schemas: &mut SchemaGenerator) -> Value {
        T::describe(schemas)
    }
}

impl Answer for &'static str {
    fn describe(_: &mut SchemaGenerator) -> Value {
        json!({ "text/plain": {} })
    }
}

/// The type does not say what it is. [`Route::gives`] does.
impl Answer for Response {
    fn describe(schemas: &mut SchemaGenerator) -> Value {
        <&'static str>::describe(schemas)
    }
}

/// A question without parameters.
pub(super) fn get<H, F, A>(path: &'static str, what: &'static str, handler: H) -> Route
where
    H: Fn(Arc<Daemon>) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = A> + Send + 'static,
    A: Answer + 'static,
{
    let serves = routing::get(async move |State(daemon)| handler(daemon).await);
    Route::new(path, false, what, serves, (A::describe, A::describe_others))
}

/// A question for what has been found out on the request's way.
pub(super) fn given<T: JsonSchema + Serialize + Clone + Send + Sync + 'static>(
    path: &'static str,
    what: &'static str,
) -> Route {
    let serves = routing::get(async |Extension(found): Extension<T>| Json(found));
    Route::new(path, false, what, serves, (as_json::<T>, as_json::<Body>))
}

/// A question with parameters.
pub(super) fn ask<H, Q, F, A>(path: &'static str, what: &'static str, handler: H) -> Route
where
    H: Fn(Arc<Daemon>, Q) -> F + Clone + Send + Sync + 'static,
    Q: DeserializeOwned + Send + 'static,
    F: Future<Output = A> + Send + 'static,
    A: Answer + 'static,
{
    let serves = routing::get(async move |State(daemon), query: Result<Query<Q>, QueryRejection>| {
        let Query(query) = query.map_err(Failure::usage)?;
        Ok::<_, Failure>(handler(daemon, query).await)
    });
    Route::new(path, false, what, serves, (A::describe, A::describe_others))
}

/// A change.
pub(super) fn change<H, Q, F, A>(path: &'static str, what: &'static str, handler: H) -> Route
where
    H: Fn(Arc<Daemon>, Q) -> F + Clone + Send + Sync + 'static,
    Q: DeserializeOwned + JsonSchema + Send + 'static,
    F: Future<Output = A> + Send + 'static,
    A: Answer + 'static,
{
    let serves = routing::post(async move |State(daemon), body: Result<Json<Q>, JsonRejection>| {
        let Json(body) = body.map_err(|error| Failure::usage(error.body_text()))?;
        Ok::<_, Failure>(handler(daemon, body).await)
    });
    Route {
        takes: Some(as_json::<Q>),
        ..Route::new(path, true, what, serves, (A::describe, A::describe_others))
    }
}

impl Route {
    fn new(
        path: &'static str,
        changes: bool,
        what: &'static str,
        serves: MethodRouter<Arc<Daemon>>,
        (gives, fails): (Describe, Describe),
    ) -> Self {
        Route {
            path,
            changes,
            serves,
            what,
            parameters: Vec::new(),
            takes: None,
            gives,
            fails,
            lines: false,
        }
    }

    /// Names a parameter.
    pub(super) fn with(mut self, name: &'static str, what: &'static str) -> Self {
        self.parameters.push((name, "string", what));
        self
    }

    /// Names a parameter that is a number.
    pub(super) fn with_number(mut self, name: &'static str, what: &'static str) -> Self {
        self.parameters.push((name, "integer", what));
        self
    }

    /// Says what the answer is, where the type of the handler does not.
    pub(super) fn gives<T: JsonSchema>(self) -> Self {
        Route {
            gives: as_json::<T>,
            ..self
        }
    }

    /// The answer can come line by line, too.
    pub(super) fn or_lines(self) -> Self {
        Route { lines: true, ..self }
    }

    fn describe(&self, schemas: &mut SchemaGenerator) -> Value {
        let parameter = |(name, kind, what): &(&str, &str, &str)| json!({ "name": name, "in": "query", "description": what, "schema": { "type": kind } });
        let parameters: Vec<Value> = self.parameters.iter().map(parameter).collect();
        let mut operation = json!({
            "summary": self.what,
            "responses": {
                "200": { "description": "done", "content": (self.gives)(schemas) },
                "default": { "description": "why not", "content": (self.fails)(schemas) },
            },
        });
        if self.lines {
            operation["responses"]["200"]["content"]["application/x-ndjson"] = json!({});
        }
        if !parameters.is_empty() {
            operation["parameters"] = parameters.into();
        }
        if let Some(takes) = self.takes {
            operation["requestBody"] = json!({ "required": true, "content": takes(schemas) });
        }
        if let Some(scope) = super::access::needed(self.path, self.changes) {
            operation["security"] = json!([{ "token": [] }]);
            operation["x-scope"] = json!(scope);
        }
        operation
    }
}

/// The document in OpenAPI 3.1.
pub(super) fn document(routes: &[Route]) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut schemas = settings.into_generator();
    let mut paths = json!({});
    for route in routes {
        paths[route.path][if route.changes { "post" } else { "get" }] = route.describe(&mut schemas);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "synapsed",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The HTTP API of the daemon, on a loopback address. Changes need a token, and so does all that can show rows, statements or secrets.",
        },
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer", "description": "the content of [api] token-file, or a named token with the route's x-scope" } },
        },
    })
}

#[cfg(test)]
mod tests;
