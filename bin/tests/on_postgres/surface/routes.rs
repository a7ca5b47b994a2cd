//! The routes with their parameters and JSON fields, from the daemon's document in OpenAPI. A field is known by its path
//! in the body. The name of its schema counts too, because generated clients make it the name of a type.

use serde_json::Value;
use synapse_wal_testing::Surface;

pub(super) fn add(surface: &mut Surface, document: &Value) {
    let mut walk = Walk {
        surface,
        document,
        within: Vec::new(),
    };
    for (path, methods) in entries(&document["paths"]) {
        for (method, operation) in entries(methods) {
            let route = format!("{} {path}", method.to_uppercase());
            let is_open = operation["security"].is_null();
            walk.surface
                .add(&route, if is_open { "open" } else { "needs the token" });
            for parameter in items(&operation["parameters"]) {
                walk.surface
                    .add(&route, format!("?{}", parameter["name"].as_str().unwrap()));
            }
            for (verb, body) in [
                ("takes", &operation["requestBody"]),
                ("gives", &operation["responses"]["200"]),
            ] {
                for (media_type, content) in entries(&body["content"]) {
                    walk.surface.add(&route, format!("{verb} {media_type}"));
                    walk.value(&format!("{route} {verb} "), "$", &content["schema"]);
                }
            }
        }
    }
    // Every route fails with the same body.
    let failure = &document["paths"]["/v1/apply/retry"]["post"]["responses"]["default"]["content"];
    walk.value("a failure gives ", "$", &failure["application/json"]["schema"]);
}

struct Walk<'a> {
    surface: &'a mut Surface,
    document: &'a Value,
    /// The references that led here. A type may contain itself.
    within: Vec<&'a str>,
}

impl<'a> Walk<'a> {
    /// Notes what the field `name` of the object `parent` may hold, and so on for its own fields.
    fn value(&mut self, parent: &str, name: &str, schema: &'a Value) {
        let subject = parent.trim_end_matches([' ', '.']);
        if let Some((_, schema_name)) = schema["$ref"].as_str().and_then(|to| to.rsplit_once('/')) {
            self.surface.add(subject, format!("{name} is {schema_name}"));
        }
        if let Some(reference) = schema["$ref"].as_str().filter(|to| !self.within.contains(to)) {
            self.within.push(reference);
            self.value(parent, name, self.document.pointer(&reference[1..]).unwrap());
            self.within.pop();
        }
        for variant in ["oneOf", "anyOf", "allOf"].iter().flat_map(|key| items(&schema[*key])) {
            self.value(parent, name, variant);
        }
        // A field that is never null any more breaks no reader.
        let types = items(&schema["type"])
            .chain([&schema["type"]])
            .filter_map(Value::as_str);
        for kind in types.filter(|kind| *kind != "null") {
            self.surface.add(subject, format!("{name} {kind}"));
        }
        for word in items(&schema["enum"]).chain(schema.get("const")) {
            self.surface.add(subject, format!("{name}={word}"));
        }
        for (field, inner) in entries(&schema["properties"]) {
            if inner["type"].is_null()
                && !["$ref", "oneOf", "anyOf", "allOf"]
                    .iter()
                    .any(|key| inner.get(key).is_some())
            {
                self.surface.add(&format!("{parent}{name}"), format!("{field} any"));
            }
            self.value(&format!("{parent}{name}."), field, inner);
        }
        for (_, inner) in entries(&schema["patternProperties"]) {
            self.value(parent, &format!("{name}{{}}"), inner);
        }
        for (key, suffix) in [("items", "[]"), ("additionalProperties", "{}")] {
            if schema[key].is_object() {
                self.value(parent, &format!("{name}{suffix}"), &schema[key]);
            }
        }
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
